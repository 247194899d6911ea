//! The remoting protocol of Apache RocketMQ: frames, headers, bodies, a server and a client.
//!
//! The modules [`frame`], [`command`], [`mod@header`] and [`body`] convert bytes to typed values without I/O;
//! only [`server`] and [`client`] use sockets. The crate does not depend on topics or the store.

pub mod attributes;
mod binary;
pub mod body;
pub mod client;
pub mod code;
mod command;
pub mod fields;
pub mod frame;
pub mod header;
pub mod histogram;
mod introduction;
mod json;
mod long_poll;
mod origin;
mod peer_version;
pub mod reply;
pub mod server;
pub mod sharding;
pub mod tls;
pub mod trace;
pub mod wire;

pub use code::{RequestCode, ResponseCode};
pub use command::Command;
pub use fields::{BoundaryType, FieldError, Fields, Text};
pub use header::{FieldSink, Header, WriteHeader};
pub use histogram::{Buckets, Histogram};
pub use introduction::Introduction;
pub use long_poll::LongPoll;
pub use origin::{LoginProof, Origin};
pub use reply::Reply;
pub use wire::{Language, Request, SerializeType, UnknownSerializeType, VERSION};
