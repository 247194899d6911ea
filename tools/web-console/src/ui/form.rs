//! Forms and their fields. [`crate::action`] describes what happens after a POST.

use std::fmt::Display;

use maud::{Html, ToHtml, html};

use crate::request::{CSRF_FIELD, FORM_FIELD, Request};

/// A form that sends its fields to an action, with the CSRF token. It acts once, also after a double click.
pub(crate) fn post(request: &Request, action: &'static str, fields: Html) -> Html {
    html! {
        form method="post" action=(action) {
            (hidden(CSRF_FIELD, request.csrf_token()))
            (hidden(FORM_FIELD, request.app().submissions.new_form_id()))
            (fields)
        }
    }
}

pub(crate) fn hidden(name: &str, value: impl Display) -> Html {
    html! { input type="hidden" name=(name) value=(value); }
}

/// A control with its label and a hint, which may be empty. Put several into a `div.fields`.
pub(crate) fn field(label: &str, hint: &str, control: Html) -> Html {
    html! { label.field { span { (label) } (control) @if !hint.is_empty() { small { (hint) } } } }
}

/// A one-line text control.
pub(crate) fn input(name: &str, value: &str, placeholder: &str) -> Html {
    html! {
        input type="text" name=(name) value=(value) placeholder=(placeholder) autocomplete="off" spellcheck="false";
    }
}

/// A choice among values with their labels.
pub(crate) fn select<'a>(name: &str, selected: &str, options: impl IntoIterator<Item = (&'a str, &'a str)>) -> Html {
    html! {
        select name=(name) {
            @for (value, label) in options { option value=(value) selected[value == selected] { (label) } }
        }
    }
}

/// The main button of a form.
pub(crate) fn submit(label: impl ToHtml) -> Html {
    html! { button.button.primary type="submit" { (label) } }
}
