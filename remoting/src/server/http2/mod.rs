//! HTTP/2 connections on the ports of a [`Server`](super::Server).
//!
//! The connection's task keeps the socket: it reads, decrypts, encrypts and writes as for remoting. The router's HTTP/2
//! handler sees only the plain bytes, through a [`Pipe`], and counts its memory and calls in an [`Account`].

mod account;
mod pipe;

use std::pin::Pin;
use std::sync::Arc;

pub use account::{Account, Buffered, CallKind, Exhausted, Health, Slot, Usage};
pub(crate) use pipe::Flow;
pub use pipe::Pipe;

/// Creates the future that serves a connection. The connection closes when the future ends, and the future is dropped
/// when the connection closes. It runs on the connection's task, so it must not block.
pub(crate) type Http2Handler = dyn Fn(Pipe, Arc<Account>) -> Serving + Send + Sync;

/// Serves one connection.
pub type Serving = Pin<Box<dyn Future<Output = ()> + Send>>;
