//! The filter changes only the address lists of Go clients, however the network divides the bytes.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::FutureExt;
use proptest::collection::vec;
use proptest::prelude::*;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;

use super::*;
use crate::transport::address_list::AddressListFilter;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const DATA_FRAME: u8 = 0;
const HEADERS_FRAME: u8 = 1;
const RST_STREAM_FRAME: u8 = 3;
const SETTINGS_FRAME: u8 = 4;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const PADDED_WITH_PRIORITY: u8 = 0x28;
const LISTS: [&str; 3] = ["10.0.0.1:8081;10.0.0.2:8081", "[::1]:1;[fe80::2%25eth0]:2", "10.0.0.1:1;broker-b:2"];

fn frame(frame_type: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[frame_type, flags], &stream.to_be_bytes(), payload].concat()
}

fn literal(text: &str, is_huffman: bool) -> Vec<u8> {
    let mut bytes = Vec::new();
    match is_huffman {
        true => httlib_huffman::encode(text.as_bytes(), &mut bytes).unwrap(),
        false => bytes.extend(text.as_bytes()),
    }
    let flag = if is_huffman { 0x80 } else { 0 };
    let length = match bytes.len().checked_sub(127) {
        None => vec![flag | bytes.len() as u8],
        Some(rest) => vec![flag | 127, 0x80 | (rest % 128) as u8, (rest / 128) as u8],
    };
    [length, bytes].concat()
}

/// Returns the headers of a call in the order of grpc-go. The path and then the authority enter the header table.
fn header_block(authority: &str, is_huffman: bool) -> Vec<u8> {
    let path = literal("/apache.rocketmq.v2.MessagingService/SendMessage", is_huffman);
    [&[0x83, 0x86, 0x45][..], &path, &[0x41], &literal(authority, is_huffman)].concat()
}

/// Returns the type of the frame that follows the response's headers.
async fn call(socket: &mut TcpStream, stream: u32, block: &[u8]) -> u8 {
    let request = [frame(HEADERS_FRAME, END_HEADERS, stream, block), frame(DATA_FRAME, END_STREAM, stream, &[0; 5])];
    socket.write_all(&request.concat()).await.unwrap();
    loop {
        let mut header = [0; 9];
        socket.read_exact(&mut header).await.unwrap();
        let mut payload = vec![0; u32::from_be_bytes([0, header[0], header[1], header[2]]) as usize];
        socket.read_exact(&mut payload).await.unwrap();
        if header[5..] == stream.to_be_bytes() && header[3] != HEADERS_FRAME {
            return header[3];
        }
    }
}

#[tokio::test]
async fn calls_with_an_address_list_get_responses() {
    let server = Running::start(Limits::default());
    let long_list = ["192.168.100.200:10911"; 20].join(";");
    let accepted = LISTS.into_iter().chain([&*long_list, "10.0.0.1:8081"]).map(|authority| (authority, DATA_FRAME));
    for (authority, expected) in accepted.chain([("a:1:2", RST_STREAM_FRAME)]) {
        for is_huffman in [true, false] {
            let mut socket = TcpStream::connect(server.address).await.unwrap();
            socket.write_all(&[PREFACE, &frame(SETTINGS_FRAME, 0, 0, &[])].concat()).await.unwrap();
            let (spelled_out, from_table) = (header_block(authority, is_huffman), [0x83, 0x86, 0xbf, 0xbe]);
            // A client spells the authority out again when other headers have pushed it out of the table.
            for (stream, block) in [(1, &spelled_out[..]), (3, &from_table), (5, &spelled_out)] {
                assert_eq!(call(&mut socket, stream, block).await, expected, "{authority}, stream {stream}");
            }
        }
    }
}

/// Delivers at most one part for each read.
struct Parts(VecDeque<Vec<u8>>);

impl AsyncRead for Parts {
    fn poll_read(mut self: Pin<&mut Self>, _: &mut Context<'_>, output: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if let Some(part) = self.0.pop_front() {
            let (first, rest) = part.split_at(part.len().min(output.remaining()));
            output.put_slice(first);
            if !rest.is_empty() {
                self.0.push_front(rest.to_vec());
            }
        }
        Poll::Ready(Ok(()))
    }
}

fn filtered(input: &[u8], part_bytes: usize, read_bytes: usize) -> Vec<u8> {
    let mut filter = AddressListFilter::new(Parts(input.chunks(part_bytes).map(<[u8]>::to_vec).collect()));
    let (mut output, mut buffer) = (Vec::new(), vec![0; read_bytes]);
    loop {
        match filter.read(&mut buffer).now_or_never().unwrap().unwrap() {
            0 => return output,
            count => output.extend(&buffer[..count]),
        }
    }
}

proptest! {
    #[test]
    fn only_address_lists_change(
        (sent, expected) in prop::sample::select(vec![
            (LISTS[0], "10.0.0.1z8081;10.0.0.2z8081"),
            (LISTS[1], "~zz1~z1;~fe80zz2-25eth0~z2"),
            ("[::1]:8081", "[::1]:8081"),
        ]),
        calls in vec((any::<bool>(), any::<bool>(), vec(any::<u8>(), 0..300)), 1..5),
        (part_bytes, read_bytes) in (1..400usize, 1..400usize),
    ) {
        let connection = |authority| {
            let mut bytes = [PREFACE, &frame(SETTINGS_FRAME, 0, 0, &[])].concat();
            for (is_huffman, is_padded, body) in &calls {
                // The block begins with a new table size and a header whose name is spelled out.
                let prefix = [&[0x3f, 0xe1, 0x1f, 0][..], &literal("name", true), &literal("a:1;b:2", false)].concat();
                let block = [prefix, header_block(authority, *is_huffman)].concat();
                bytes.extend(match is_padded {
                    true => frame(HEADERS_FRAME, PADDED_WITH_PRIORITY, 1, &[&[2, 0, 0, 0, 0, 0x41][..], &block, &[0; 2]].concat()),
                    false => frame(HEADERS_FRAME, END_HEADERS, 1, &block),
                });
                // A message that looks like a request stays as it is.
                let lookalike = frame(HEADERS_FRAME, END_HEADERS, 1, &header_block(LISTS[0], true));
                bytes.extend(frame(DATA_FRAME, 0, 1, &[&lookalike[..], body].concat()));
            }
            bytes
        };
        prop_assert_eq!(filtered(&connection(sent), part_bytes, read_bytes), connection(expected));
    }

    #[test]
    fn malformed_headers_reach_hyper_whole(
        flags in any::<u8>(),
        start in prop::sample::select(vec![&[][..], &[0x41, 0x88, 0xfb], &[0x41, 0xff, 0xff, 0xff]]),
        rest in vec(any::<u8>(), 0..40),
    ) {
        let input = [PREFACE, &frame(HEADERS_FRAME, flags, 1, &[start, &rest].concat())].concat();
        prop_assert_eq!(filtered(&input, 7, 64).len(), input.len());
    }
}

#[test]
fn an_oversized_frame_is_not_held_back() {
    let input = [PREFACE, &frame(HEADERS_FRAME, 0, 1, &[0; 20_000])[..100]].concat();
    assert_eq!(filtered(&input, 7, 64), input);
}
