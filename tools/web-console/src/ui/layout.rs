//! The document around a page's content: side bar, heading, and the result of the last action.

use std::time::Duration;

use maud::{DOCTYPE, Html, ToHtml, html};

use super::{Icon, Url, form, format};
use crate::assets;
use crate::request::Request;
use crate::routes::SECTIONS;

/// How often a live page reloads its content by default.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// The content of a page.
pub(crate) struct Page {
    title: String,
    body: Html,
    parents: Vec<(String, Url)>,
    badges: Html,
    subtitle: Option<Html>,
    actions: Html,
    refresh: Option<Duration>,
}

impl Page {
    pub(crate) fn new(title: impl Into<String>, body: Html) -> Page {
        let (badges, actions) = Default::default();
        Page { title: title.into(), body, parents: Vec::new(), badges, subtitle: None, actions, refresh: None }
    }

    /// Adds a link to the breadcrumbs above the title.
    pub(crate) fn parent(mut self, label: impl Into<String>, url: Url) -> Page {
        self.parents.push((label.into(), url));
        self
    }

    /// Sets what stands beside the title.
    pub(crate) fn badges(self, badges: Html) -> Page {
        Page { badges, ..self }
    }

    pub(crate) fn subtitle(self, subtitle: impl ToHtml) -> Page {
        Page { subtitle: Some(subtitle.to_html()), ..self }
    }

    /// Sets the buttons at the right of the title.
    pub(crate) fn actions(self, actions: Html) -> Page {
        Page { actions, ..self }
    }

    /// Reloads the content periodically. Focus, input, selected text and open `details` stay.
    pub(crate) fn live(self) -> Page {
        self.live_every(REFRESH_INTERVAL)
    }

    pub(crate) fn live_every(self, interval: Duration) -> Page {
        Page { refresh: Some(interval), ..self }
    }

    pub(crate) fn render(self, request: &Request) -> Html {
        let body = html! {
            a.skip href="#main" { "Skip to content" }
            (side_bar(request))
            main #main tabindex="-1" data-refresh=[self.refresh.map(|interval| interval.as_millis())] {
                header.page-header {
                    div {
                        @if !self.parents.is_empty() {
                            nav.breadcrumbs aria-label="Breadcrumbs" {
                                @for (label, url) in &self.parents { a href=(url) { (label) } (Icon::CHEVRON) }
                            }
                        }
                        div.title { h1 { (self.title) } (self.badges) }
                        @if let Some(subtitle) = &self.subtitle { p.subtitle { (subtitle) } }
                    }
                    div.aside { (self.actions) }
                }
                @if let Some(result) = crate::action::result(request) { div #result role="status" { (result) } }
                (self.body)
            }
            div #offline role="status" hidden {
                (Icon::WARNING) "The console does not respond. This page is out of date."
            }
        };
        document(&self.title, "app", body)
    }
}

/// A page without navigation, for visitors who are not logged in.
pub(crate) fn plain_page(title: &str, body: Html) -> Html {
    document(
        title,
        "plain",
        html! { main { div.brand { (brand()) } div.card { div.card-body { h1 { (title) } (body) } } } },
    )
}

fn document(title: &str, class: &str, body: Html) -> Html {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) " · FerroMQ" }
                link rel="icon" href=(assets::LOGO.url());
                link rel="stylesheet" href=(assets::STYLE.url());
                // Not deferred, so that the theme is set before the first paint.
                script src=(assets::SCRIPT.url()) {}
            }
            body.(class) { (body) }
        }
    }
}

fn brand() -> Html {
    html! { img src=(assets::LOGO.url()) alt="" width="28" height="28"; span { "Ferro" b { "MQ" } } }
}

fn side_bar(request: &Request) -> Html {
    let clusters = Vec::from_iter(request.cluster_names()).join(", ");
    html! {
        aside.side-bar {
            header {
                a.brand href="/" { (brand()) }
                @if !clusters.is_empty() { p.clusters title=(clusters) { (clusters) } }
            }
            nav aria-label="Main" {
                @for section in SECTIONS {
                    @let is_current = section.routes.iter().any(|route| route.path == request.path());
                    a href=(section.routes[0].path) aria-current=[is_current.then_some("page")] {
                        (section.icon) span { (section.label) }
                    }
                }
            }
            footer {
                button type="button" data-pause aria-pressed="false" { (Icon::PAUSE) span { "Pause updates" } }
                button type="button" data-theme-switch { (Icon::THEME) span { "Dark mode" } }
                @if let Some(user) = request.user() {
                    (form::post(request, "/logout", html! {
                        button { (Icon::LOG_OUT) span { "Log out " b { (user) } } }
                    }))
                }
                small { "Version " (env!("CARGO_PKG_VERSION")) " · times in " (format::time_zone()) }
            }
        }
    }
}
