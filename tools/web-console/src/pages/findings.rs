//! Problems: as links to their causes, and with their evidence.

use std::fmt::Display;

use admin::diagnosis::{Finding, Severity, Subject};
use admin::text::shell_quote;
use maud::{Html, html};

use crate::request::Request;
use crate::sampler::{AuditState, Sample};
use crate::ui::{self, Icon, Tone, Url, format};

const MAX_LINKS_PER_FOLD: usize = 10;

pub(super) fn tone(finding: &Finding) -> Tone {
    match finding.severity {
        Severity::Info => Tone::Info,
        Severity::Warning => Tone::Warning,
        Severity::Critical => Tone::Critical,
    }
}

/// Says that the problems may be out of date. Each page that shows problems begins with this.
pub(super) fn audit_notice(sample: &Sample) -> Html {
    match sample.audit_state {
        AuditState::Current => html! {},
        AuditState::Reused(time) => html! {
            p.muted { "The last full check of this large cluster was " (format::duration(time.elapsed())) " ago." }
        },
        AuditState::Running => ui::notice(
            Tone::Info,
            "The console is still checking the cluster, so problems may be missing or out of date.",
        ),
    }
}

/// The kind of a problem.
pub(super) fn badge(finding: &Finding) -> Html {
    ui::badge(tone(finding), finding.cause.title())
}

/// The page that explains a problem.
pub(super) fn url(finding: &Finding) -> Url {
    match &finding.subject {
        Subject::Group { name } => Url::group(name),
        Subject::Broker { address, .. } if !address.is_empty() => Url::broker(address),
        Subject::Broker { .. } | Subject::Cluster | Subject::NameServer { .. } => Url::new("/brokers"),
    }
}

/// Groups the problems that have the same cause and severity, in the order of their first occurrence.
pub(super) fn fold<'a>(findings: impl IntoIterator<Item = &'a Finding>) -> Vec<Vec<&'a Finding>> {
    let mut folds: Vec<Vec<&Finding>> = Vec::new();
    for finding in findings {
        match folds.iter_mut().find(|fold| (fold[0].cause, fold[0].severity) == (finding.cause, finding.severity)) {
            Some(fold) => fold.push(finding),
            None => folds.push(vec![finding]),
        }
    }
    folds
}

/// A list of links to the causes of problems, with one row for each result of [`fold`].
pub(super) fn links(folds: &[Vec<&Finding>]) -> Html {
    html! {
        ul.rows {
            @for fold in folds {
                @match fold.as_slice() {
                    [] => {},
                    [only] => (link(only)),
                    [first, ..] => (folded_links(first, fold)),
                }
            }
        }
    }
}

fn link(finding: &Finding) -> Html {
    html! {
        li.(tone(finding).class()) {
            a href=(url(finding)) data-cause=(finding.cause.name()) { (row(finding, &finding.subject, &finding.summary)) }
        }
    }
}

fn folded_links(first: &Finding, all: &[&Finding]) -> Html {
    let (shown, count) = (&all[..all.len().min(MAX_LINKS_PER_FOLD)], format::count(all.len()));
    let mut subjects = Vec::from_iter(shown.iter().map(|finding| finding.subject.to_string()));
    subjects.dedup();
    html! {
        // The id keeps an open row open when a refresh moves it.
        li.(tone(first).class()) id=(format!("{}-{}", first.severity, first.cause.name())) {
            details data-cause=(first.cause.name()) {
                summary { (row(first, format!("{count} times"), &subjects.join(", "))) }
                ul.rows {
                    @for finding in shown { (link(finding)) }
                    @if shown.len() < all.len() {
                        li { a href=(Url::new("/problems").with("q", first.cause.title())) { "Show all " (count) } }
                    }
                }
            }
        }
    }
}

fn row(finding: &Finding, about: impl Display, text: &str) -> Html {
    html! {
        (tone(finding).icon())
        div.text {
            strong { (finding.cause.title()) } span.muted { " · " } span.name { (about.to_string()) }
            p { (text) }
        }
        span.optional { (ui::badge(tone(finding), finding.severity.to_string())) }
        (Icon::CHEVRON)
    }
}

/// A problem with its evidence, the advice, and the buttons for that advice.
pub(super) fn explain(request: &Request, finding: &Finding, actions: Html) -> Html {
    let name_servers = request.admin().settings().name_servers.join(";");
    html! {
        section.finding.(tone(finding).class()) data-cause=(finding.cause.name()) {
            header {
                (tone(finding).icon())
                div { h2 { (finding.cause.title()) } p { (finding.summary) } }
                (ui::badge(tone(finding), finding.severity.to_string()))
            }
            div.columns {
                @if !finding.evidence.is_empty() {
                    div { h3 { "Evidence" } ul.evidence { @for line in &finding.evidence { li { (line) } } } }
                }
                div {
                    h3 { "What to do" }
                    p { (finding.advice) }
                    (actions)
                    @for command in &finding.commands {
                        (ui::command(format!("{command} -n {}", shell_quote(&name_servers))))
                    }
                }
            }
        }
    }
}
