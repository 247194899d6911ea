//! Small components: cards, tiles, badges, notices, tabs and the states of missing data.

use std::fmt::Display;

use admin::snapshot::Count;
use maud::{Html, Output, ToHtml, html};

use super::{Icon, Url};
use crate::request::Request;

/// What a color means. Text or an icon always says it, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tone {
    Neutral,
    Good,
    Info,
    Warning,
    Critical,
}

impl Tone {
    pub(crate) fn class(self) -> &'static str {
        match self {
            Tone::Neutral => "neutral",
            Tone::Good => "good",
            Tone::Info => "info",
            Tone::Warning => "warning",
            Tone::Critical => "critical",
        }
    }

    pub(crate) fn icon(self) -> Icon {
        match self {
            Tone::Neutral | Tone::Info => Icon::INFO,
            Tone::Good => Icon::CHECK,
            Tone::Warning => Icon::WARNING,
            Tone::Critical => Icon::ERROR,
        }
    }
}

/// A box with a heading. A table or a list of class `rows` in it reaches its edges.
pub(crate) fn card(title: impl ToHtml, body: impl ToHtml) -> Html {
    card_with(title, "", body)
}

/// A card with links or buttons beside its heading.
pub(crate) fn card_with(title: impl ToHtml, aside: impl ToHtml, body: impl ToHtml) -> Html {
    html! {
        section.card {
            header { h2 { (title) } div.aside { (aside) } }
            div.card-body { (body) }
        }
    }
}

/// A large figure. Put several into a `div.stats`.
pub(crate) fn stat(label: &str, value: impl ToHtml, note: impl ToHtml) -> Html {
    stat_with(Tone::Neutral, label, value, note)
}

/// A figure whose color says whether it is a problem.
pub(crate) fn stat_with(tone: Tone, label: &str, value: impl ToHtml, note: impl ToHtml) -> Html {
    html! {
        div.stat.(tone.class()) {
            div.stat-label { (label) }
            div.stat-value { (value) }
            div.stat-note { (note) }
        }
    }
}

pub(crate) fn badge(tone: Tone, text: impl ToHtml) -> Html {
    html! { span.badge.(tone.class()) { (text) } }
}

/// A message across the page.
pub(crate) fn notice(tone: Tone, body: impl ToHtml) -> Html {
    html! { div.notice.(tone.class()) { (tone.icon()) div { (body) } } }
}

/// Says that there is nothing to show, and what to do about it.
pub(crate) fn empty(icon: Icon, title: &str, body: impl ToHtml) -> Html {
    html! { div.empty { (icon) h3 { (title) } div { (body) } } }
}

/// Stands for a value that could not be read. Never show zero in its place.
pub(crate) fn unknown() -> Html {
    html! { span.unknown { "unknown" } }
}

/// A value, or [`unknown`].
pub(crate) fn or_unknown(value: Option<impl ToHtml>) -> Html {
    value.map_or_else(unknown, |value| value.to_html())
}

/// A sum over brokers, which may be a lower bound or [`unknown`].
pub(crate) fn sum(count: Count) -> Html {
    if count == Count::Unknown {
        unknown()
    } else {
        html! { (count) }
    }
}

/// Stands for a value that does not apply.
pub(crate) fn none() -> Html {
    html! { span.muted { "–" } }
}

/// Says why a part of a page is missing.
pub(crate) fn unavailable(what: impl ToHtml, error: impl Display) -> Html {
    notice(Tone::Warning, html! { strong { (what) ": unknown. " } (error) })
}

/// A link whose text is a user's name for something.
pub(crate) fn link(url: Url, name: &str) -> Html {
    html! { a.name href=(url) { (name) } }
}

/// Labels with their values.
pub(crate) fn facts<'a>(rows: impl IntoIterator<Item = (&'a str, Html)>) -> Html {
    html! { dl.facts { @for (label, value) in rows { div { dt { (label) } dd { (value) } } } } }
}

/// A bar that is filled to `ratio`, from 0 to 1.
pub(crate) fn meter(tone: Tone, ratio: f64) -> Html {
    html! {
        svg.meter.(tone.class()) aria-hidden="true" {
            rect width=(format!("{:.1}%", ratio.clamp(0.0, 1.0) * 100.0)) height="100%" {}
        }
    }
}

/// A shell command with a button that copies it.
pub(crate) fn command(command: impl Display) -> Html {
    html! {
        div.command {
            pre tabindex="0" { code { (command) } }
            button.button.small type="button" data-copy { (Icon::COPY) span aria-live="polite" { "Copy" } }
        }
    }
}

/// Links that select a part of a page with the parameter `tab`.
pub(crate) struct Tabs<'a> {
    page: Url,
    tabs: &'a [(&'static str, &'a str)],
    /// The key of the selected tab; the first one by default.
    pub(crate) selected: &'static str,
}

impl<'a> Tabs<'a> {
    /// `tabs` are keys with their labels.
    pub(crate) fn new(request: &Request, page: Url, tabs: &'a [(&'static str, &'a str)]) -> Tabs<'a> {
        let asked = tabs.iter().find(|(key, _)| request.get("tab") == Some(key));
        Tabs { page, tabs, selected: asked.or(tabs.first()).map_or("", |(key, _)| key) }
    }
}

impl ToHtml for Tabs<'_> {
    fn append_html_to(&self, output: &mut Output) {
        output.push(html! {
            nav.tabs aria-label="Sections" {
                @for (key, label) in self.tabs {
                    a href=(self.page.clone().with("tab", key)) data-in-place
                        aria-current=[(*key == self.selected).then_some("page")] { (label) }
                }
            }
        });
    }
}
