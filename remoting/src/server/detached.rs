//! Requests that a handler keeps, to serve them later or to pass them on to another server.

use bytes::Bytes;

use super::budget::Held;
use super::handle::ConnHandle;
use super::lanes::Admitted;
use super::meter::Timing;
use super::reply_to::ReplyTo;
use super::router::{AnyHandler, Cx, Outcome};
use crate::frame::{self, Split};
use crate::wire::{Request, SerializeType};
use crate::{Command, Reply, ResponseCode};

/// These frames come from this process, so their size needs no limit.
const MAX_FRAME: usize = i32::MAX as usize;
/// What a copied header field costs besides its text.
const FIELD_BYTES: usize = size_of::<(String, String)>();

/// A copy of a request that has no response yet. It counts against the [`Budget`](super::Budget).
pub struct Detached {
    request: Command,
    reply_to: ReplyTo,
    /// `None` for a long poll, for which a stopping server does not wait.
    admitted: Option<Admitted>,
    _held: Held,
}

impl Cx<'_> {
    /// Keeps the request; the handler then returns [`Outcome::Parked`]. `None` if a limit is reached.
    pub fn detach(&self) -> Option<Detached> {
        let state = &self.conn.0;
        let admitted = state.budget.requests.has_room(&state.deferred).then(|| Admitted::new(self.conn))?;
        self.detach_with(self.reply_to(), Some(admitted))
    }

    /// As [`Cx::detach`], with the limits of [`Cx::park`].
    pub fn detach_long_poll(&self) -> Option<Detached> {
        self.detach_with(self.park()?, None)
    }

    fn detach_with(&self, reply_to: ReplyTo, admitted: Option<Admitted>) -> Option<Detached> {
        let Request { fields, body, remark, .. } = self.request;
        let header = fields.bytes() + fields.iter().count() * FIELD_BYTES + remark.as_deref().map_or(0, str::len);
        let held = self.hold(header + body.len())?;
        Some(Detached { request: self.request.into(), reply_to, admitted, _held: held })
    }

    /// Runs a handler and returns its response instead of writing it, also for a one-way request.
    pub fn capture(&self, handler: &dyn AnyHandler) -> Outcome {
        let mut out = Vec::new();
        match handler.serve(&mut Cx::new(self.conn, self.request, &mut out, Timing::start(None))) {
            Outcome::Done => match frame::split(&out, MAX_FRAME) {
                Ok(Split::Frame { header, serialize, body, .. }) => {
                    Command::decode(serialize, header, Bytes::copy_from_slice(body))
                        .map_or_else(|error| Reply::error(ResponseCode::SYSTEM_ERROR, error.to_string()), Reply::from)
                        .into()
                }
                _ => Reply::ok().into(),
            },
            outcome => outcome,
        }
    }
}

impl Detached {
    /// The request as it has arrived.
    pub fn request(&self) -> &Command {
        &self.request
    }

    /// The connection of the request.
    pub fn conn(&self) -> &ConnHandle {
        self.reply_to.conn()
    }

    /// Sends the response.
    pub fn respond(self, reply: &Reply) {
        self.reply_to.send(reply);
    }

    /// Handles the request on this thread, which belongs to a tokio runtime. The router's hooks are not called.
    pub fn serve(self, handle: impl FnOnce(&mut Cx<'_>) -> Outcome) {
        let mut raw = Vec::with_capacity(256 + self.request.body.len());
        // The binary layout cannot hold all request codes.
        self.request.encode(SerializeType::Json, &mut raw);
        let request = match frame::split(&raw, MAX_FRAME) {
            Ok(Split::Frame { header, serialize, body, .. }) => Request::decode(serialize, header, body).ok(),
            _ => None,
        };
        let Some(request) = request else {
            return self.respond(&Reply::error(ResponseCode::SYSTEM_ERROR, "the request cannot be encoded as a frame"));
        };
        let mut out = Vec::new();
        match handle(&mut Cx::new(self.conn(), &request, &mut out, self.reply_to.timing())) {
            Outcome::Done | Outcome::Parked => self.conn().0.send(&out),
            Outcome::Reply(reply) => self.respond(&reply),
            Outcome::Later(reply) => {
                let Detached { reply_to, admitted, .. } = self;
                tokio::spawn(async move {
                    reply_to.send(&reply.await);
                    drop(admitted);
                });
            }
        }
    }
}
