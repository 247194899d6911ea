//! Accepts the requests of a Go client whose endpoint is a list of addresses, such as `10.0.0.1:8081;10.0.0.2:8081`.
//!
//! The Go SDK sends the whole list as the header `:authority`. Java accepts that, but hyper resets the stream. The service
//! does not read this header, so [`AddressListFilter`] replaces its invalid characters before hyper sees them.
//!
//! Each replacement has a Huffman code of the same length. So the frames keep their sizes, and the header tables of both
//! sides stay in step (RFC 7541).

use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use httlib_huffman::DecoderSpeed;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const PREFACE_BYTES: usize = 24;
const FRAME_HEADER_BYTES: usize = 9;
/// The server rejects larger frames, so the filter need not hold them back.
const MAX_FRAME_BYTES: usize = 16 * 1024;
const HEADERS_FRAME: u8 = 1;
const PADDED_FLAG: u8 = 0x08;
const PRIORITY_FLAG: u8 = 0x20;
const PRIORITY_BYTES: usize = 5;
/// This is the index of `:authority` in the static header table.
const AUTHORITY_INDEX: usize = 1;

/// Wraps a connection. If its first request has no address list, the filter reads no further frame.
pub(super) struct AddressListFilter<T> {
    connection: T,
    scanner: Option<FrameScanner>,
}

impl<T> AddressListFilter<T> {
    pub(super) fn new(connection: T) -> AddressListFilter<T> {
        let scanner = FrameScanner { input: BytesMut::new(), next_frame: PREFACE_BYTES, authority: None };
        AddressListFilter { connection, scanner: Some(scanner) }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Authority {
    AddressList,
    Other,
}

/// Holds back each HEADERS frame until it is complete.
struct FrameScanner {
    input: BytesMut,
    /// The bytes before this position in `input` may be passed on. It can be beyond the bytes that have arrived.
    next_frame: usize,
    /// This is `None` until the first request has arrived.
    authority: Option<Authority>,
}

impl FrameScanner {
    fn add(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
        while let Some((header, rest)) =
            self.input.get_mut(self.next_frame..).and_then(<[u8]>::split_first_chunk_mut::<FRAME_HEADER_BYTES>)
        {
            let [high, middle, low, frame_type, flags, ..] = *header;
            let length = u32::from_be_bytes([0, high, middle, low]) as usize;
            if frame_type == HEADERS_FRAME && length <= MAX_FRAME_BYTES {
                let Some(payload) = rest.get_mut(..length) else { return };
                let authority = repair_authority(payload, flags).unwrap_or(Authority::Other);
                if *self.authority.get_or_insert(authority) == Authority::Other {
                    self.next_frame = self.input.len();
                    return;
                }
            }
            self.next_frame += FRAME_HEADER_BYTES + length;
        }
    }

    fn ready_bytes(&self) -> usize {
        self.next_frame.min(self.input.len())
    }

    fn pass_on(&mut self, output: &mut ReadBuf<'_>) {
        let count = self.ready_bytes().min(output.remaining());
        output.put_slice(&self.input[..count]);
        self.input.advance(count);
        self.next_frame -= count;
        if self.input.is_empty() {
            // An idle connection needs no buffer.
            self.input = BytesMut::new();
        }
    }
}

/// Repairs an address list in a HEADERS frame. It returns `None` if the frame has no readable literal for `:authority`.
fn repair_authority(payload: &mut [u8], flags: u8) -> Option<Authority> {
    let position = usize::from(flags & PADDED_FLAG != 0) + if flags & PRIORITY_FLAG == 0 { 0 } else { PRIORITY_BYTES };
    let Literal { range, is_huffman } = HeaderReader { block: payload, position }.find_authority()?;
    let (value, mut text) = (&mut payload[range], Vec::new());
    match is_huffman {
        true => httlib_huffman::decode(value, &mut text, DecoderSpeed::OneBit).ok()?,
        false => text.extend_from_slice(value),
    }
    if !text.contains(&b';') {
        return Some(Authority::Other);
    }
    for character in &mut text {
        *character = match *character {
            b':' => b'z',
            b'[' | b']' => b'~',
            b'%' => b'-',
            other => other,
        };
    }
    if is_huffman {
        httlib_huffman::encode(&std::mem::take(&mut text), &mut text).ok()?;
    }
    // The sizes differ only if the padding was malformed, which hyper reports.
    (text.len() == value.len()).then(|| value.copy_from_slice(&text))?;
    Some(Authority::AddressList)
}

/// The place and the encoding of a string in a header block.
struct Literal {
    range: Range<usize>,
    is_huffman: bool,
}

/// Walks through the fields of a header block. Each method returns `None` at the end of the block.
struct HeaderReader<'a> {
    block: &'a [u8],
    position: usize,
}

impl HeaderReader<'_> {
    fn find_authority(&mut self) -> Option<Literal> {
        loop {
            // The number of leading zeros tells the representation of a field.
            let name_index = match self.block.get(self.position)?.leading_zeros() {
                0 => self.integer(7).map(|_whole_field| None)?,
                1 => Some(self.integer(6)?),
                2 => self.integer(5).map(|_table_size| None)?,
                _ => Some(self.integer(4)?),
            };
            let Some(name_index) = name_index else { continue };
            if name_index == 0 {
                self.literal()?;
            }
            let value = self.literal()?;
            if name_index == AUTHORITY_INDEX {
                return Some(value);
            }
        }
    }

    fn literal(&mut self) -> Option<Literal> {
        let is_huffman = self.block.get(self.position)? & 0x80 != 0;
        let length = self.integer(7)?;
        let range = self.position..self.position + length;
        self.position = range.end;
        (range.end <= self.block.len()).then_some(Literal { range, is_huffman })
    }

    /// Reads an integer that begins in the low bits of the next byte. No length in a frame needs more than three further bytes.
    fn integer(&mut self, prefix_bits: u32) -> Option<usize> {
        let prefix_limit = (1 << prefix_bits) - 1;
        let mut value = self.byte()? & prefix_limit;
        if value < prefix_limit {
            return Some(value);
        }
        for shift in [0, 7, 14] {
            let byte = self.byte()?;
            value += (byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    fn byte(&mut self) -> Option<usize> {
        let byte = *self.block.get(self.position)?;
        self.position += 1;
        Some(byte.into())
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for AddressListFilter<T> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, output: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let Some(scanner) = &mut this.scanner else { return Pin::new(&mut this.connection).poll_read(context, output) };
        let start = output.filled().len();
        while scanner.ready_bytes() == 0 {
            ready!(Pin::new(&mut this.connection).poll_read(context, output))?;
            if output.filled().len() == start {
                return Poll::Ready(Ok(()));
            }
            scanner.add(&output.filled()[start..]);
            output.set_filled(start);
        }
        scanner.pass_on(output);
        if scanner.authority == Some(Authority::Other) && scanner.input.is_empty() {
            this.scanner = None;
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for AddressListFilter<T> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(context)
    }
}
