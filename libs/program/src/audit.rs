//! What the audit logs of all servers share.
//!
//! The log target `audit` has the changes, and is never rate-limited. The target `audit::denied` has the rejections.

use std::sync::Arc;

use config::properties::Properties;
use config::{LiveFile, secret};
use remoting::header::FieldSpec;
use remoting::server::{AnyHandler, Cx, Outcome};
use remoting::{Reply, Request, RequestCode, ResponseCode};
use serde_json::{Map, Value, json};

/// A record has at most so many bytes of each text that a client has chosen.
const MAX_TEXT_BYTES: usize = 2048;
/// These fields of a request belong to its signature or to its transport.
const OMITTED_FIELDS: [&str; 5] =
    ["AccessKey", "Signature", "ReqT", "forwardedText", remoting::Origin::SIGNATURE_FIELD];

/// Writes a record of a change to the server log.
pub fn log(record: &Value) {
    tracing::info!(target: "audit", "{record}");
}

/// Serves a request, and calls `finish` with its response before that is sent.
pub fn observe(cx: &mut Cx<'_>, handler: &dyn AnyHandler, finish: impl FnOnce(&Reply) + Send + 'static) -> Outcome {
    match cx.capture(handler) {
        Outcome::Reply(reply) => {
            finish(&reply);
            reply.into()
        }
        Outcome::Later(reply) => Outcome::Later(Box::pin(async move {
            let reply = reply.await;
            finish(&reply);
            reply
        })),
        outcome @ (Outcome::Done | Outcome::Parked) => {
            finish(&Reply::ok());
            outcome
        }
    }
}

/// Returns the name of a request.
pub fn request_name(code: RequestCode) -> String {
    code.name().map_or_else(|| code.to_string(), str::to_owned)
}

/// Returns the fields of a request's header, with masks in place of secrets.
pub fn parameters(request: &Request<'_>) -> Value {
    let fields = request.fields.iter().map(|field| (request.fields.name(field), field.value.to_cow()));
    let shown = fields.filter(|(name, _)| !OMITTED_FIELDS.contains(&name.as_ref()));
    shown
        .map(|(name, value)| (truncated(&name).to_owned(), json!(truncated(secret::masked(&name, &value)))))
        .collect::<Map<_, _>>()
        .into()
}

/// Returns `success`, or the code and the remark of a failure.
pub fn result(reply: &Reply) -> String {
    match ResponseCode(reply.code) {
        ResponseCode::SUCCESS => "success".to_owned(),
        code => format!("{code}: {}", truncated(reply.remark.as_deref().unwrap_or_default())),
    }
}

/// Returns the current values of the keys in the body of a change of the configuration. Secrets are masked.
pub fn settings_in(body: &[u8], settings: &LiveFile) -> Value {
    let [named, current] = [body, settings.dump().as_bytes()].map(|text| Properties::parse(text).unwrap_or_default());
    let value = |key: &str| Some((key.to_owned(), json!(current.get(key)?)));
    named.entries().filter_map(|entry| value(&entry.key)).collect::<Map<_, _>>().into()
}

/// Limits a text that a client has chosen.
pub fn truncated(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_TEXT_BYTES)]
}

/// Writes a record for each change that an administrator asks of a name server or a controller.
pub(crate) struct Audited {
    pub(crate) handler: Arc<dyn AnyHandler>,
    pub(crate) is_change: fn(&Request<'_>) -> bool,
    pub(crate) settings: Arc<LiveFile>,
}

impl AnyHandler for Audited {
    fn fields(&self) -> &'static [FieldSpec] {
        self.handler.fields()
    }

    fn serve(&self, cx: &mut Cx<'_>) -> Outcome {
        let request = cx.request();
        if !(self.is_change)(request) {
            return self.handler.serve(cx);
        }
        let code = RequestCode(request.code);
        let mut record =
            json!({"address": cx.conn().peer().ip(), "request": request_name(code), "parameters": parameters(request)});
        let is_about_settings =
            [RequestCode::UPDATE_NAMESRV_CONFIG, RequestCode::UPDATE_CONTROLLER_CONFIG].contains(&code);
        let (keys, settings) = (is_about_settings.then(|| request.body.to_vec()), self.settings.clone());
        let old = keys.as_ref().map(|keys| settings_in(keys, &settings));
        observe(cx, &*self.handler, move |reply| {
            if let Some((keys, old)) = keys.zip(old) {
                (record["old"], record["new"]) = (old, settings_in(&keys, &settings));
            }
            record["result"] = result(reply).into();
            log(&record);
        })
    }
}
