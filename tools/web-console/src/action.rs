//! Actions: everything that changes the cluster.
//!
//! A form posts to an action with its CSRF token. A destructive action responds with a [`Preview`], which posts the
//! same fields again when the user confirms. The action then returns [`Done`], and the browser is redirected to a page
//! that shows the result, so a reload repeats nothing. If the cluster no longer matches the preview, the action returns
//! [`outdated`], and the user gets a new preview.

mod submissions;

use std::collections::VecDeque;
use std::fmt::Display;
use std::hash::{DefaultHasher, Hash, Hasher};

use admin::PerBroker;
use http::StatusCode;
use maud::{Html, ToHtml, html};
use parking_lot::Mutex;

pub(crate) use self::submissions::Submissions;
use crate::access::Token;
use crate::request::{RESULT_PARAMETER, Request};
use crate::response::{Failure, Response};
use crate::routes::Handler;
use crate::ui::{self, Page, Tone, Url, form};

/// The field that the button of a preview adds.
const CONFIRMED_FIELD: &str = "confirmed";
/// The value of that field in a form that has had no preview.
const WITHOUT_PREVIEW: &str = "without-preview";
/// The field with the hash of the state that a preview has shown.
const STATE_FIELD: &str = "previewed";
/// The memory for results. The oldest ones are dropped first.
const MAX_RESULT_BYTES: usize = 4 << 20;

/// What a destructive action would do.
pub(crate) struct Preview {
    title: String,
    effect: Html,
    command: String,
    button: &'static str,
    cancel: Url,
    fields: Vec<(&'static str, String)>,
}

impl Preview {
    /// `command` is the equivalent mqadmin command, `button` the verb that confirms, and `cancel` the previous page.
    pub(crate) fn new(
        title: impl Into<String>,
        effect: Html,
        command: impl Display,
        button: &'static str,
        cancel: Url,
    ) -> Preview {
        Preview { title: title.into(), effect, command: command.to_string(), button, cancel, fields: Vec::new() }
    }

    /// Adds or replaces a field for the confirmed request, so that it does exactly what was shown.
    pub(crate) fn field(mut self, name: &'static str, value: impl Display) -> Preview {
        self.fields.push((name, value.to_string()));
        self
    }

    /// Records what the preview has shown, for [`check_state`].
    pub(crate) fn state(self, state: &impl Hash) -> Preview {
        self.field(STATE_FIELD, hash(state))
    }

    pub(crate) fn into_page(self, request: &Request) -> Page {
        let replaced: Vec<_> = self.fields.iter().map(|(name, _)| *name).chain([CONFIRMED_FIELD]).collect();
        let buttons = html! {
            @for (name, value) in request.parameters_without(&replaced) { (form::hidden(name, value)) }
            @for (name, value) in &self.fields { (form::hidden(name, value)) }
            (form::hidden(CONFIRMED_FIELD, true))
            div.buttons {
                button.button.danger type="submit" { (self.button) }
                a.button href=(self.cancel) { "Cancel" }
            }
        };
        let body = html! {
            @if follows_preview(request) {
                (ui::notice(Tone::Warning, "The cluster has changed since the last preview. Check this new one."))
            }
            (ui::card("Preview", self.effect))
            (ui::card("The same with mqadmin", ui::command(self.command)))
            (form::post(request, request.path(), buttons))
        };
        Page::new(self.title, body).subtitle("Nothing has changed yet.")
    }
}

/// Whether a request comes from the button of a preview.
pub(crate) fn follows_preview(request: &Request) -> bool {
    request.get(CONFIRMED_FIELD).is_some_and(|value| value != WITHOUT_PREVIEW)
}

/// Fails with [`outdated`] unless `state` is what the confirmed preview has recorded with [`Preview::state`].
pub(crate) fn check_state(request: &Request, state: &impl Hash) -> Result<(), Failure> {
    if request.text(STATE_FIELD) == hash(state).to_string() { Ok(()) } else { Err(outdated()) }
}

/// Returns the failure that shows a new preview. An action returns it before it has changed anything.
pub(crate) fn outdated() -> Failure {
    Failure::new(StatusCode::CONFLICT, "The cluster has changed since the preview.")
}

/// Returns the field of a form that gets a preview only if its action returns [`outdated`].
pub(crate) fn skip_preview() -> Html {
    form::hidden(CONFIRMED_FIELD, WITHOUT_PREVIEW)
}

fn hash(state: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    state.hash(&mut hasher);
    hasher.finish()
}

/// The result of an action.
pub(crate) struct Done {
    tone: Tone,
    message: Html,
    command: Option<String>,
    next: Url,
}

impl Done {
    /// `message` is shown at the top of the page `next`. It may contain a form, such as one that undoes the action.
    pub(crate) fn new(message: impl ToHtml, next: Url) -> Done {
        Done { tone: Tone::Good, message: message.to_html(), command: None, next }
    }

    /// Adds the equivalent mqadmin command.
    pub(crate) fn command(self, command: impl Display) -> Done {
        Done { command: Some(command.to_string()), ..self }
    }

    /// Marks an action whose result needs attention.
    pub(crate) fn partial(self) -> Done {
        Done { tone: Tone::Warning, ..self }
    }

    /// Names the brokers on which the action has failed, if there are any.
    ///
    /// # Errors
    /// It has failed on all of them.
    pub(crate) fn on_brokers<T>(self, outcomes: &PerBroker<T>) -> Result<Done, Failure> {
        let Some((_, first)) = outcomes.failures().next() else { return Ok(self) };
        let failures = Vec::from_iter(outcomes.failures().map(|(broker, error)| format!("{broker}: {error}")));
        if outcomes.successes().next().is_none() {
            return Err(Failure { message: failures.join("; "), ..Failure::from(first) });
        }
        let message = html! {
            p { strong { "The action reached only some brokers." } " Repeat it to complete it. It failed on:" }
            ul { @for failure in failures { li { (failure) } } }
            p { "This is the result on the other brokers:" }
            div { (self.message) }
        };
        Ok(Done { tone: Tone::Critical, message, ..self })
    }
}

/// The results of recent actions.
#[derive(Default)]
pub(crate) struct Results(Mutex<VecDeque<StoredResult>>);

struct StoredResult {
    id: Token,
    /// The CSRF token of the session that may see it.
    owner: Token,
    /// The rendered HTML of the notice.
    notice: String,
}

/// Responds to a POST whose token has been checked.
pub(crate) async fn run(
    request: &Request,
    preview: Option<Handler<Preview>>,
    apply: Handler<Done>,
) -> Result<Response, Failure> {
    let outcome = match preview {
        Some(_) if request.get(CONFIRMED_FIELD).is_none() => Err(outdated()),
        _ => request.app().submissions.once(request, act(request, apply)).await,
    };
    match (outcome, preview) {
        (Err(failure), Some(preview)) if failure.status == StatusCode::CONFLICT => {
            Ok(preview(request).await?.into_page(request).into())
        }
        (outcome, _) => outcome.map(Response::Redirect),
    }
}

/// Carries an action out, and returns the page that shows its result.
async fn act(request: &Request, apply: Handler<Done>) -> Result<Url, Failure> {
    let id = Token::random()?;
    let outcome = apply(request).await;
    request.app().samplers.invalidate();
    let (user, address, action) = (request.user().unwrap_or_default(), request.peer(), request.path());
    tracing::info!(target: "audit", ?user, %address, action, succeeded = outcome.is_ok(), "action in the web console");
    let Done { tone, message, command, next } = outcome?;
    let notice = ui::notice(tone, html! { (message) @if let Some(command) = command { (ui::command(command)) } });
    let mut results = request.app().results.0.lock();
    results.push_front(StoredResult { id: id.clone(), owner: request.csrf_token().clone(), notice: notice.into() });
    let mut bytes = 0;
    results.retain(|result| {
        let fits = bytes < MAX_RESULT_BYTES;
        bytes += result.notice.capacity() + size_of::<StoredResult>();
        fits
    });
    Ok(next.with(RESULT_PARAMETER, id))
}

/// The result that the URL of a page refers to.
pub(crate) fn result(request: &Request) -> Option<Html> {
    let id = request.get(RESULT_PARAMETER)?;
    let results = request.app().results.0.lock();
    let result = results.iter().find(|result| result.id.matches(id) && result.owner == *request.csrf_token())?;
    Some(Html::from_already_escaped(result.notice.clone()))
}
