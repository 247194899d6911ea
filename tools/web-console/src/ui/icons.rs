//! Line icons on a grid of 24 by 24.

use maud::{Output, ToHtml, html};

/// An inline SVG icon in the color of its text. Screen readers skip it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Icon(&'static str);

impl Icon {
    pub(crate) const OVERVIEW: Icon = Icon("M4 4h7v9H4zM15 4h5v5h-5zM15 13h5v7h-5zM4 17h7v3H4z");
    pub(crate) const GROUPS: Icon = Icon(
        "M9 11a3.5 3.5 0 1 0 0-7 3.5 3.5 0 0 0 0 7zM2.5 20c0-3.5 2.9-5.5 6.5-5.5s6.5 2 6.5 5.5\
         M16 4.3a3.5 3.5 0 0 1 0 6.4M18.5 15c1.9.8 3 2.5 3 5",
    );
    pub(crate) const TOPICS: Icon = Icon("M12 3l9 4.5-9 4.5-9-4.5zM3 12l9 4.5 9-4.5M3 16.5l9 4.5 9-4.5");
    pub(crate) const MESSAGES: Icon = Icon("M3 5.5h18v13H3zM3.5 6.5l8.5 6.5 8.5-6.5");
    pub(crate) const DEAD_LETTERS: Icon = Icon("M3 4h18v4H3zM5 8v12h14V8M10 12l4 4M14 12l-4 4");
    pub(crate) const BROKERS: Icon = Icon("M3 4h18v6H3zM3 14h18v6H3zM7 7h.01M7 17h.01M11 7h6M11 17h6");
    pub(crate) const CLIENTS: Icon = Icon("M9 3v4M15 3v4M6 7h12v4a6 6 0 0 1-12 0zM12 17v4");
    pub(crate) const ACCESS: Icon = Icon("M12 3l8 3v6c0 4.5-3.3 7.7-8 9-4.7-1.3-8-4.5-8-9V6zM9 12l2 2 4-4");
    pub(crate) const SEARCH: Icon = Icon("M10.5 17a6.5 6.5 0 1 0 0-13 6.5 6.5 0 0 0 0 13zM15.5 15.5L20 20");
    pub(crate) const CHECK: Icon = Icon("M12 21a9 9 0 1 0 0-18 9 9 0 0 0 0 18zM8 12.5l2.7 2.7L16 9.5");
    pub(crate) const INFO: Icon = Icon("M12 21a9 9 0 1 0 0-18 9 9 0 0 0 0 18zM12 11v5M12 8h.01");
    pub(crate) const WARNING: Icon = Icon("M12 4l9.5 16h-19zM12 10v4M12 17h.01");
    pub(crate) const ERROR: Icon = Icon("M8.3 3h7.4L21 8.3v7.4L15.7 21H8.3L3 15.7V8.3zM12 8v5M12 16h.01");
    pub(crate) const CHEVRON: Icon = Icon("M9.5 6l6 6-6 6");
    pub(crate) const COPY: Icon = Icon("M9 9h11v11H9zM5 15H4V4h11v1");
    pub(crate) const SEND: Icon = Icon("M21 3L10.5 13.5M21 3l-6.5 18-4-7.5L3 9.5z");
    pub(crate) const THEME: Icon = Icon("M20 14.5A8.5 8.5 0 0 1 9.5 4 8.5 8.5 0 1 0 20 14.5z");
    pub(crate) const PAUSE: Icon = Icon("M9 5v14M15 5v14");
    pub(crate) const LOG_OUT: Icon = Icon("M10 4H4v16h6M15 8l4 4-4 4M19 12H9");
}

impl ToHtml for Icon {
    fn append_html_to(&self, output: &mut Output) {
        output.push(html! { svg.icon viewBox="0 0 24 24" aria-hidden="true" { path d=(self.0) {} } });
    }
}
