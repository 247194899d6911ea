//! The id that a broker assigns to a message: store host and physical offset in upper-case hex.
//!
//! 32 characters with an IPv4 host (4 bytes address, 4 bytes port, 8 bytes offset), 56 with an IPv6 one.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// A message id. See the module's text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct MessageId {
    /// The broker that stored the message.
    pub host: SocketAddr,
    /// Where its record starts in that broker's commitlog.
    pub phys_offset: u64,
}

impl MessageId {
    /// Parses an id; `None` for an invalid text.
    pub fn parse(text: &str) -> Option<MessageId> {
        let mut bytes = [0u8; 28];
        let bytes = bytes.get_mut(..text.len() / 2)?;
        if !text.len().is_multiple_of(2) {
            return None;
        }
        for (byte, pair) in bytes.iter_mut().zip(text.as_bytes().as_chunks::<2>().0) {
            let digit = |c: u8| char::from(c).to_digit(16);
            *byte = (digit(pair[0])? << 4 | digit(pair[1])?) as u8;
        }
        let (ip, rest) = match bytes.len() {
            16 => (IpAddr::from(Ipv4Addr::from(*bytes.first_chunk::<4>()?)), &bytes[4..]),
            28 => (IpAddr::from(Ipv6Addr::from(*bytes.first_chunk::<16>()?)), &bytes[16..]),
            _ => return None,
        };
        let port = u32::from_be_bytes(*rest.first_chunk::<4>()?);
        let offset = u64::from_be_bytes(*rest.last_chunk::<8>()?);
        Some(MessageId { host: SocketAddr::new(ip, u16::try_from(port).ok()?), phys_offset: offset })
    }

    /// Writes the id into a buffer and returns it.
    pub fn text<'b>(&self, buffer: &'b mut [u8; 56]) -> &'b str {
        let (port, offset) = (u32::from(self.host.port()), self.phys_offset);
        let digits = buffer.as_chunks_mut().0;
        let mut fill = |words: &[u32]| {
            digits.iter_mut().zip(words).for_each(|(digits, word)| *digits = hex(*word));
            8 * words.len()
        };
        let len = match self.host.ip().to_canonical() {
            IpAddr::V4(ip) => fill(&[ip.to_bits(), port, (offset >> 32) as u32, offset as u32]),
            IpAddr::V6(ip) => {
                let [a, b, c, d] = [96, 64, 32, 0].map(|shift| (ip.to_bits() >> shift) as u32);
                fill(&[a, b, c, d, port, (offset >> 32) as u32, offset as u32])
            }
        };
        std::str::from_utf8(&buffer[..len]).unwrap_or_default()
    }
}

/// Eight upper-case hexadecimal digits, computed side by side in one word.
#[inline]
fn hex(value: u32) -> [u8; 8] {
    const ONES: u64 = u64::from_ne_bytes([1; 8]);
    let spread = u64::from(value);
    let spread = (spread << 16 | spread) & 0x0000_ffff_0000_ffff;
    let spread = (spread << 8 | spread) & 0x00ff_00ff_00ff_00ff;
    let nibbles = (spread << 4 | spread) & (ONES * 0xf);
    let is_letter = (nibbles + ONES * 6) >> 4 & ONES;
    (nibbles + ONES * u64::from(b'0') + is_letter * u64::from(b'A' - b'9' - 1)).to_be_bytes()
}

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text(&mut [0; 56]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_and_back() {
        let id = MessageId { host: "127.0.0.1:10911".parse().unwrap(), phys_offset: 0x1234_5678 };
        assert_eq!(id.to_string(), "7F00000100002A9F0000000012345678");
        assert_eq!(MessageId::parse(&id.to_string()), Some(id));
        assert_eq!(MessageId::parse(&id.to_string().to_lowercase()), Some(id));
        let id = MessageId { host: "[fe80::1]:10911".parse().unwrap(), phys_offset: 7 };
        assert_eq!(id.to_string(), "FE80000000000000000000000000000100002A9F0000000000000007");
        assert_eq!(MessageId::parse(&id.to_string()), Some(id));
        for bad in ["", "7F", "zz00000100002A9F0000000012345678", "7F00000100012A9F0000000012345678", "é"] {
            assert_eq!(MessageId::parse(bad), None, "{bad}");
        }
    }
}
