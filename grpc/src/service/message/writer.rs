//! Appends protobuf fields to a buffer.

use std::fmt::Display;
use std::io::Write;

use prost::encoding::{self, WireType};

use crate::service::validate;

/// Writes each field that it is given, also one with a default value.
pub(super) struct Writer(Vec<u8>);

impl Writer {
    pub(super) fn with_capacity(capacity: usize) -> Writer {
        Writer(Vec::with_capacity(capacity))
    }

    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.0
    }

    pub(super) fn integer(&mut self, field: u32, value: i64) {
        encoding::int64::encode(field, &value, &mut self.0);
    }

    pub(super) fn timestamp(&mut self, field: u32, millis: i64) {
        encoding::message::encode(field, &validate::proto_timestamp(millis), &mut self.0);
    }

    /// A string, with U+FFFD for invalid UTF-8.
    pub(super) fn text(&mut self, field: u32, value: &[u8]) {
        self.nested(field, |out| match value.is_ascii() {
            true => out.0.extend_from_slice(value),
            false => out.0.extend_from_slice(String::from_utf8_lossy(value).as_bytes()),
        });
    }

    pub(super) fn optional_text(&mut self, field: u32, value: Option<&[u8]>) {
        if let Some(value) = value {
            self.text(field, value);
        }
    }

    pub(super) fn display(&mut self, field: u32, value: impl Display) {
        self.nested(field, |out| out.append(value, ""));
    }

    /// Appends a value and a suffix to the content of a string field.
    pub(super) fn append(&mut self, value: impl Display, suffix: &str) {
        // Writing to a vector cannot fail.
        let _ = write!(self.0, "{value}");
        self.0.extend_from_slice(suffix.as_bytes());
    }

    /// A string of upper-case hexadecimal digits.
    pub(super) fn hex(&mut self, field: u32, bytes: &[u8]) {
        let digits = |byte: &u8| [byte >> 4, byte & 15].map(|digit| b"0123456789ABCDEF"[usize::from(digit)]);
        self.nested(field, |out| out.0.extend(bytes.iter().flat_map(digits)));
    }

    /// A length-delimited field with the content that `write` appends.
    pub(super) fn nested(&mut self, field: u32, write: impl FnOnce(&mut Writer)) {
        encoding::encode_key(field, WireType::LengthDelimited, &mut self.0);
        self.0.push(0);
        let start = self.0.len();
        write(self);
        let end = self.0.len();
        let len = (end - start) as u64;
        let extra = encoding::encoded_len_varint(len) - 1;
        if extra > 0 {
            self.0.resize(end + extra, 0);
            self.0.copy_within(start..end, start + extra);
        }
        encoding::encode_varint(len, &mut &mut self.0[start - 1..]);
    }
}
