//! Parks a request that names a message in tiered storage until the message is downloaded. Its authorization and its
//! handler then find the message in the cache, and the other requests of the connection do not wait.

use std::sync::Arc;

use program::off_worker;
use remoting::Request;
use remoting::header::FieldSpec;
use remoting::server::{AnyHandler, Cx, Outcome};
use store::{ReadError, Store};

use super::access::{Access, Names};
use super::message_rights::{IfMissing, MessageRights};
use super::route::Route;
use crate::base::downloads;
use crate::base::message::refusal::Refusal;
use crate::produce::send;
use crate::wiring::parts::Parts;

/// Returns the handler itself without tiered storage, or if its requests name no message.
pub(super) fn wrap(route: &Route, parts: &Parts, handler: Arc<dyn AnyHandler>) -> Arc<dyn AnyHandler> {
    let position = route.access.iter().find_map(|access| match access {
        Access::Topic(Names::OfMessage(position), _) => Some(*position),
        _ => None,
    });
    let Some(position) = position.filter(|_| parts.store.is_tiered()) else { return handler };
    let rights = MessageRights::of(route, parts).filter(|_| !MessageRights::depends_on_role(route, parts));
    Arc::new(AfterDownload { position, handler, rights: rights.map(Arc::new), store: parts.store.clone() })
}

#[derive(Clone)]
struct AfterDownload {
    position: fn(&Request<'_>) -> Option<u64>,
    handler: Arc<dyn AnyHandler>,
    /// `None` if the handler checks them.
    rights: Option<Arc<MessageRights>>,
    store: Arc<Store>,
}

impl AfterDownload {
    fn serve_now(&self, cx: &mut Cx<'_>) -> Outcome {
        let denial = self.rights.as_ref().and_then(|rights| rights.check(cx, IfMissing::NeedsAllTopics));
        denial.unwrap_or_else(|| self.handler.serve(cx))
    }

    fn check_cached(&self, position: u64) -> Result<(), ReadError> {
        match (position < self.store.log_range().start).then(|| self.store.record(position)) {
            Some(Err(error @ ReadError::Unavailable(_))) => Err(error),
            _ => Ok(()),
        }
    }
}

impl AnyHandler for AfterDownload {
    fn fields(&self) -> &'static [FieldSpec] {
        self.handler.fields()
    }

    fn serve(&self, cx: &mut Cx<'_>) -> Outcome {
        let Some(position) = (self.position)(cx.request()).filter(|position| self.check_cached(*position).is_err())
        else {
            return self.serve_now(cx);
        };
        let Some(request) = cx.detach() else { return Refusal::busy().into() };
        let this = self.clone();
        tokio::spawn(async move {
            match downloads::retry(&this.store, || this.check_cached(position)).await {
                Ok(()) => request.serve(|cx| {
                    let outcome = off_worker(|| this.serve_now(cx));
                    send::flush_stats();
                    this.store.dispatch();
                    outcome
                }),
                Err(error) => request.respond(&Refusal::from(error).into()),
            }
        });
        Outcome::Parked
    }
}
