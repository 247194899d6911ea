//! The entry points of clients: one handler for each remoting request, and the back end of the gRPC service.
//!
//! A handler decodes a request, calls a service and encodes the response. This layer may use `reports` and all below it.

pub(crate) mod grpc;
pub mod handlers;
