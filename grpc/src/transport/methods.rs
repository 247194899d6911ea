//! The table of methods.

use std::sync::Arc;

use http::{Method, StatusCode};
use hyper::body::Incoming;

use super::call::{Call, Responding};
use super::connection::Connection;
use super::standard;
use crate::{Caller, Rpc};

/// Starts the call that a request names.
pub(super) fn dispatch(connection: &Arc<Connection>, request: http::Request<Incoming>) -> Responding {
    if request.method() != Method::POST {
        let mut response = http::Response::default();
        *response.status_mut() = StatusCode::METHOD_NOT_ALLOWED;
        return Call::new(connection, None, request).reject(response);
    }
    let Some(rpc) = Rpc::of_path(request.uri().path()) else { return standard::dispatch(connection, request) };
    let mut caller = Caller::of_request(rpc, connection.peer, request.headers());
    caller.connection = (rpc == Rpc::ReceiveMessage).then(|| connection.account.health().clone());
    let call = Call::new(connection, Some(&caller), request);
    let service = connection.service.clone();
    macro_rules! handler {
        ($method:ident) => {
            move |mut request| async move {
                service.namespaces.qualify(&mut caller, &mut request)?;
                service.$method(&caller, request).await
            }
        };
    }
    match rpc {
        Rpc::QueryRoute => call.unary(handler!(query_route)),
        Rpc::Heartbeat => call.unary(handler!(heartbeat)),
        Rpc::SendMessage => call.unary(handler!(send_message)),
        Rpc::QueryAssignment => call.unary(handler!(query_assignment)),
        Rpc::ReceiveMessage => call.server_stream(handler!(receive_message)),
        Rpc::AckMessage => call.unary(handler!(ack_message)),
        Rpc::ForwardMessageToDeadLetterQueue => call.unary(handler!(forward_to_dead_letter_queue)),
        Rpc::PullMessage => call.server_stream(handler!(pull_message)),
        Rpc::UpdateOffset => call.unary(handler!(update_offset)),
        Rpc::GetOffset => call.unary(handler!(get_offset)),
        Rpc::QueryOffset => call.unary(handler!(query_offset)),
        Rpc::EndTransaction => call.unary(handler!(end_transaction)),
        Rpc::Telemetry => call.bidirectional(move |commands| service.telemetry(caller, commands)),
        Rpc::NotifyClientTermination => call.unary(handler!(notify_client_termination)),
        Rpc::ChangeInvisibleDuration => call.unary(handler!(change_invisible_duration)),
        Rpc::RecallMessage => call.unary(handler!(recall_message)),
        Rpc::SyncLiteSubscription => call.unary(handler!(sync_lite_subscription)),
    }
}
