//! The floor for gRPC: the broker's sockets, TLS, HTTP/2 and protobuf libraries, with handlers that only pass messages on.
//!
//! It keeps the messages in memory, and has no disk, no replicas and no users.

use std::collections::VecDeque;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};

use ::grpc::proto::receive_message_response::Content;
use ::grpc::proto::{self, Code, Status};
use bytes::{Bytes, BytesMut};
use futures_util::stream::{FuturesUnordered, StreamExt};
use grpc_client::frame;
use h2::RecvStream;
use h2::server::SendResponse;
use prost::Message;
use remoting::server::http2::Pipe;
use remoting::server::{Router, Server, ServerOptions};
use remoting::tls::{Settings, Tls};
use tokio::sync::Semaphore;

use super::{Error, READY_LINE};

/// Each message of a call begins with a flag and a length.
const PREFIX_BYTES: usize = 5;
const WINDOW_BYTES: u32 = 4 << 20;
const MAX_RECEIVED_MESSAGES: usize = 32;
/// The handle has the length of a broker's.
const RECEIPT_HANDLE: &str = "1000000 1700000000000 60000 0 0 broker-a 0 1000000 1000000000 auto";

/// The messages that no consumer has received.
struct MessageQueue {
    messages: Mutex<VecDeque<proto::Message>>,
    /// It has a permit for each message.
    available: Semaphore,
}

/// Serves until the process is killed.
pub(super) fn serve(port: u16) -> Result<(), Error> {
    let queue = Arc::new(MessageQueue { messages: Mutex::default(), available: Semaphore::new(0) });
    let mut router = Router::new();
    router.set_http2(move |pipe, _| {
        let queue = queue.clone();
        Box::pin(async move { _ = serve_connection(pipe, &queue).await })
    });
    let tls = Some(Arc::new(Tls::open(Settings::default())?));
    let options = ServerOptions { listen: (Ipv4Addr::LOCALHOST, port).into(), tls, ..ServerOptions::default() };
    tokio::runtime::Runtime::new()?.block_on(async {
        let server = Server::bind(options, Arc::new(router))?;
        println!("{READY_LINE}");
        server.run(Default::default()).await;
        Ok(())
    })
}

async fn serve_connection(pipe: Pipe, queue: &MessageQueue) -> Result<(), h2::Error> {
    let mut builder = h2::server::Builder::new();
    builder.initial_window_size(WINDOW_BYTES).initial_connection_window_size(WINDOW_BYTES);
    let (mut connection, mut calls) = (builder.handshake(pipe).await?, FuturesUnordered::new());
    loop {
        tokio::select! {
            biased;
            accepted = connection.accept() => match accepted.transpose()? {
                Some((request, response)) => calls.push(respond(request, response, queue)),
                None => return Ok(()),
            },
            Some(_) = calls.next() => {}
        }
    }
}

/// Returns `None` if the client has cancelled the call, or if its request is malformed.
async fn respond(
    request: http::Request<RecvStream>,
    mut response: SendResponse<Bytes>,
    queue: &MessageQueue,
) -> Option<()> {
    let (head, mut body) = request.into_parts();
    let (method, request) = (head.uri.path().rsplit('/').next()?, read_message(&mut body).await?);
    let status = Some(Status { code: Code::Ok.into(), message: "OK".to_owned() });
    let messages = match method {
        "SendMessage" => {
            let messages = proto::SendMessageRequest::decode(request).ok()?.messages;
            let count = messages.len();
            queue.messages.lock().ok()?.extend(messages);
            queue.available.add_permits(count);
            frame(&proto::SendMessageResponse { status, entries: Vec::new() })
        }
        "ReceiveMessage" => receive(queue).await?,
        "AckMessage" => {
            proto::AckMessageRequest::decode(request).ok()?;
            frame(&proto::AckMessageResponse { status, entries: Vec::new() })
        }
        "QueryRoute" => {
            let topic = proto::QueryRouteRequest::decode(request).ok()?.topic;
            let message_queues = vec![proto::MessageQueue { topic, ..Default::default() }];
            frame(&proto::QueryRouteResponse { status, message_queues })
        }
        _ => frame(&proto::HeartbeatResponse { status }),
    };
    let headers = http::Response::builder().header("content-type", "application/grpc").body(()).ok()?;
    let mut stream = response.send_response(headers, false).ok()?;
    stream.send_data(messages, false).ok()?;
    let trailers = [(http::HeaderName::from_static("grpc-status"), http::HeaderValue::from_static("0"))];
    stream.send_trailers(http::HeaderMap::from_iter(trailers)).ok()
}

/// Returns the first message of a call, without its prefix.
async fn read_message(body: &mut RecvStream) -> Option<Bytes> {
    let mut bytes = Bytes::new();
    loop {
        let data = body.data().await?.ok()?;
        body.flow_control().release_capacity(data.len()).ok()?;
        bytes = if bytes.is_empty() { data } else { [bytes, data].concat().into() };
        if let Some((&[_, length @ ..], message)) = bytes.split_first_chunk::<PREFIX_BYTES>()
            && message.len() >= u32::from_be_bytes(length) as usize
        {
            return Some(bytes.slice(PREFIX_BYTES..));
        }
    }
}

/// Waits for messages, and returns the frames of their response.
async fn receive(queue: &MessageQueue) -> Option<Bytes> {
    queue.available.acquire().await.ok()?.forget();
    let count = 1 + queue.available.forget_permits(MAX_RECEIVED_MESSAGES - 1);
    let messages = Vec::from_iter(queue.messages.lock().ok()?.drain(..count));
    let mut frames = BytesMut::new();
    for mut message in messages {
        message.system_properties.get_or_insert_default().receipt_handle = Some(RECEIPT_HANDLE.to_owned());
        frames.extend_from_slice(&frame(&proto::ReceiveMessageResponse { content: Some(Content::Message(message)) }));
    }
    Some(frames.freeze())
}
