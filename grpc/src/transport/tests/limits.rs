//! Bad input and clients that take too much.

use std::io::Write;
use std::sync::atomic::Ordering;

use grpc_client::{frame, status};

use super::*;

/// Allows requests of 256 KiB.
fn one_mib() -> Limits {
    Limits { bytes: 1 << 20, ..Limits::default() }
}

fn with_prefix(flag: u8, message: &[u8]) -> Vec<u8> {
    [&[flag][..], &(message.len() as u32).to_be_bytes(), message].concat()
}

#[tokio::test]
async fn bad_requests_get_a_status_and_the_connection_stays_usable() {
    let running = Running::start(one_mib());
    let client = running.client().await.with_metadata("grpc-encoding", "gzip");
    let mut bomb = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    bomb.write_all(&vec![0; 300_000]).unwrap();
    let valid = frame(&send_request(&[10]));
    for (what, bytes, expected) in [
        ("oversized", frame(&send_request(&[6 << 20])).to_vec(), Code::MessageBodyTooLarge),
        ("4 GiB announced", vec![0, 255, 255, 255, 255], Code::MessageBodyTooLarge),
        ("oversized when unpacked", with_prefix(1, &bomb.finish().unwrap()), Code::MessageBodyTooLarge),
        ("empty entries", with_prefix(0, &[0x0A, 0].repeat(100_000)), Code::PayloadTooLarge),
        ("no message", Vec::new(), Code::BadRequest),
        ("two messages", valid.repeat(2), Code::BadRequest),
        ("truncated", valid[..valid.len() - 1].to_vec(), Code::BadRequest),
        ("truncated prefix", vec![0, 0], Code::BadRequest),
        ("not protobuf", with_prefix(0, &[255; 20]), Code::BadRequest),
        ("not gzip", with_prefix(1, b"plain"), Code::BadRequest),
        ("unknown flag", with_prefix(2, b""), Code::BadRequest),
    ] {
        let mut call = client.open("SendMessage").await.unwrap();
        call.sender.send_last(bytes);
        assert_eq!(status_of(call).await.code(), expected, "{what}");
        assert_eq!(code_of(&client, "SendMessage", &send_request(&[200_000])).await, Code::Ok, "after {what}");
    }
    let mut telemetry = client.open("Telemetry").await.unwrap();
    telemetry.sender.send_bytes(vec![0, 1, 0, 0, 0]);
    assert_eq!(telemetry.message::<()>().await.unwrap_err().status(), Some(status::RESOURCE_EXHAUSTED));
    running.released().await;
}

#[tokio::test]
async fn an_unfinished_request_holds_only_what_it_has_sent_and_only_until_its_deadline() {
    let running = Running::start(Limits::default());
    let client = running.client().await;
    let mut announced = client.open("SendMessage").await.unwrap();
    announced.sender.send_bytes(vec![0, 7, 0, 0, 0, 1, 2, 3]);
    until(|| running.budget.bytes() > 0).await;
    let silent = client.with_timeout(Duration::from_millis(20)).open("SendMessage").await.unwrap();
    assert_eq!(status_of(silent).await.code(), Code::RequestTimeout);
    until(|| running.budget.bytes() < 100).await;
    announced.cancel();
    running.released().await;
}

#[tokio::test]
async fn clients_that_stall_are_rejected_at_the_limit_and_then_disconnected() {
    let running = Running::start(Limits { stall_limit: 1, ..one_mib() });
    let (uploader, reader, healthy) = (running.client().await, running.slow_client().await, running.client().await);
    // The oldest transfer of the healthy client is always new.
    let waiting = healthy.start("ReceiveMessage", &receive_request(0)).await.unwrap();
    let unread = reader.start("ReceiveMessage", &receive_request(100)).await.unwrap();
    until(|| running.budget.bytes() > BODY_BYTES).await;
    let request = frame(&send_request(&[250_000]));
    let mut uploads = Vec::new();
    for _ in 0..8 {
        let mut call = uploader.open("SendMessage").await.unwrap();
        call.sender.send_bytes(request.slice(..200_000));
        uploads.push(call);
    }
    until(|| running.service.statistics().calls().any(|(_, code, _)| code == Code::TooManyRequests)).await;
    assert_eq!(code_of(&healthy, "SendMessage", &send_request(&[1000])).await, Code::Ok);
    uploader.closed().await;
    // Memory stays short because of unread responses alone.
    let mut more = Vec::new();
    for _ in 0..10 {
        more.extend(reader.start("ReceiveMessage", &receive_request(100)).await);
    }
    reader.closed().await;
    assert_eq!(running.budget.refused.stuck.load(Ordering::Relaxed), 2);
    assert_eq!(code_of(&healthy, "SendMessage", &send_request(&[250_000])).await, Code::Ok);
    drop((waiting, unread));
    running.released().await;
}

#[tokio::test]
async fn unread_responses_stay_within_the_budget() {
    let running = Running::start(one_mib());
    let client = running.slow_client().await;
    let mut calls = Vec::new();
    for _ in 0..100 {
        calls.push(client.start("ReceiveMessage", &receive_request(100)).await.unwrap());
    }
    let statistics = running.service.statistics();
    let finished = || statistics.calls().map(|(_, _, calls)| calls.count() as usize).sum::<usize>();
    until(|| finished() + statistics.open_calls(Rpc::ReceiveMessage) == 100).await;
    assert!((1 << 19..1 << 20).contains(&running.budget.bytes()), "{}", running.budget.bytes());
    assert_eq!(status_of(calls.pop().unwrap()).await.code(), Code::TooManyRequests);
    // Unread rejections fill the rest, and the following ones need no memory.
    for _ in 0..500 {
        calls.push(client.start("ReceiveMessage", &receive_request(100)).await.unwrap());
    }
    assert_eq!(calls.pop().unwrap().collect::<()>().await.unwrap_err().status(), Some(status::RESOURCE_EXHAUSTED));
    assert!(running.budget.bytes() <= 1 << 20);
    drop(calls);
    running.released().await;
}

#[tokio::test]
async fn commands_behind_an_unread_telemetry_response_stay_within_the_budget() {
    let running = Running::start(one_mib());
    let mut call = running.slow_client().await.open("Telemetry").await.unwrap();
    let status = Status { code: 0, message: "x".repeat(10_000) };
    let command = proto::TelemetryCommand { status: Some(status), command: None };
    (0..300).for_each(|_| call.send(&command));
    until(|| running.budget.refused.overload.load(Ordering::Relaxed) > 0).await;
    assert!(running.budget.bytes() <= 1 << 20);
    drop(call);
    running.released().await;
}

#[tokio::test]
async fn a_flood_of_calls_is_rejected_and_leaves_room_for_other_clients() {
    let running = Running::start(Limits { requests: 4000, parked: 4000, ..Limits::default() });
    let (flooder, other) = (running.client().await, running.client().await);
    for method in ["ReceiveMessage", "AckMessage"] {
        let mut calls = Vec::new();
        for _ in 0..501 {
            calls.push(flooder.start(method, &()).await.unwrap());
        }
        assert_eq!(status_of(calls.pop().unwrap()).await.code(), Code::TooManyRequests);
        assert_eq!(running.handlers(), 500);
        assert_eq!(code_of(&other, "ReceiveMessage", &receive_request(1)).await, Code::Ok);
        assert_eq!(code_of(&other, "SendMessage", &send_request(&[1])).await, Code::Ok);
        drop(calls);
        running.released().await;
    }
}

#[tokio::test]
async fn connections_beyond_the_budget_are_closed_and_the_others_keep_working() {
    let running = Running::start(Limits { parked: 4000, ..Limits::default() });
    let mut clients = Vec::new();
    for _ in 0..200 {
        let client = running.client().await;
        if client.unary::<()>("QueryRoute", &()).await.is_ok() {
            clients.push(client);
        }
    }
    assert_eq!((clients.len(), running.budget.refused.overload.load(Ordering::Relaxed)), (175, 25));
    assert_eq!(code_of(&clients[0], "ReceiveMessage", &receive_request(1)).await, Code::Ok);
    clients.clear();
    until(|| running.service.statistics().connections() == 0).await;
    assert_eq!(code_of(&running.client().await, "SendMessage", &send_request(&[1])).await, Code::Ok);
}

/// A call that waits may hold a lock or a turn that the calls of other connections need.
#[tokio::test]
async fn the_calls_of_a_client_that_does_not_read_its_socket_continue() {
    let options = ServerOptions { high_water: 256 * 1024, send_buffer: 64 * 1024, ..Default::default() };
    let running = Running::start_with(options, Router::new(), dispatch);
    let (mut from_server, mut to_server) = tokio::net::TcpStream::connect(running.address).await.unwrap().into_split();
    let (client_end, relay_end) = tokio::io::duplex(4096);
    let (mut from_client, mut to_client) = tokio::io::split(relay_end);
    tokio::spawn(async move { tokio::io::copy(&mut from_client, &mut to_server).await });
    let client = Client::over(client_end).await.unwrap();
    let heartbeat = client.start("Heartbeat", &()).await.unwrap();
    let receive = client.start("ReceiveMessage", &receive_request(200)).await.unwrap();
    until(|| running.service.statistics().calls().any(|(rpc, ..)| rpc == Rpc::Heartbeat)).await;
    assert_eq!(running.service.statistics().open_calls(Rpc::ReceiveMessage), 1);
    tokio::spawn(async move { tokio::io::copy(&mut from_server, &mut to_client).await });
    assert_eq!(status_of(heartbeat).await.code(), Code::Ok);
    assert_eq!(receive.collect::<proto::ReceiveMessageResponse>().await.unwrap().len(), 201);
}
