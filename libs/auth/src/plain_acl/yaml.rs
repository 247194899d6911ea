//! Reads an ACL file into a tree whose nodes know their line. No error shows the text, because it has passwords.

use std::fmt;

use config::text::{self, LineError};
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_saphyr::{DuplicateKeyPolicy, Spanned, TagPolicy};

/// The key of passwords.
pub(super) const SECRET_KEY: &str = "secretKey";

/// A value with its line, from 1.
pub(super) struct Node {
    pub(super) line: usize,
    pub(super) value: Value,
}

pub(super) enum Value {
    Null,
    /// A string, or an integer in its usual form.
    Text(String),
    /// Unquoted text that YAML reads as a boolean or a number with another spelling, such as `yes` or `007`.
    Typed {
        text: String,
        truth: Option<bool>,
    },
    List(Vec<Node>),
    /// In the order of the file, with repeated keys.
    Map(Vec<Field>),
}

pub(super) struct Field {
    pub(super) line: usize,
    pub(super) key: String,
    pub(super) value: Value,
}

/// Reads the content of a file. An error names the key of its line if that is one of `keys`.
pub(super) fn parse(bytes: &[u8], keys: &[&str]) -> Result<Node, LineError> {
    let decoded = text::decode(bytes)?;
    let lines = text::text_lines(&decoded.text).zip(1..).map(|(line, number)| {
        let line = normalize(line);
        match decoded.latin1_lines.binary_search(&number) {
            Ok(_) => line.replace(|char: char| !char.is_ascii(), "\u{fffd}"),
            Err(_) => line,
        }
    });
    let text: String = lines.collect();
    let options = serde_saphyr::options! {
        duplicate_keys: DuplicateKeyPolicy::PassThrough,
        tag_policy: TagPolicy::RejectUnsupported,
    };
    let root = serde_saphyr::from_str_with_options(&text, options).map_err(|error| {
        let line = error.location().map_or(1, |location| location.line() as usize).max(1);
        syntax_error(&text, line, keys)
    })?;
    node(root, &text)
}

/// Replaces invisible characters, except in a password.
fn normalize(line: &str) -> String {
    let after_key = line.split_once(SECRET_KEY).and_then(|(_, rest)| rest.split_once(':'));
    let password = after_key.map_or("", |(_, rest)| rest.trim_start_matches(text::is_invisible));
    text::normalize_spaces(&line[..line.len() - password.len()]) + password
}

fn syntax_error(text: &str, line: usize, keys: &[&str]) -> LineError {
    let lines = || text::text_lines(text).zip(1..).skip(line - 1);
    // The parser reports a tab at the value before it.
    if let Some((_, line)) = lines().take(2).find(|(text, _)| text.trim_start_matches(' ').starts_with('\t')) {
        return LineError::new(line, "invalid YAML: indent with spaces, not tabs");
    }
    let start = lines().next().map_or("", |(text, _)| text.trim_start_matches([' ', '-']));
    let key = keys.iter().find(|key| start.starts_with(**key));
    let hint = match key {
        Some(&SECRET_KEY) => ": check the indentation and the space after the colon, and put the password in quotes",
        _ => ": check the indentation, and that a space follows each colon",
    };
    LineError::new(line, format!("invalid YAML{}{hint}", key.map(|key| format!(" at {key}")).unwrap_or_default()))
}

fn node(raw: Spanned<Raw>, source: &str) -> Result<Node, LineError> {
    let line = raw.defined.line() as usize;
    let span = raw.defined.span();
    let range =
        span.byte_offset().zip(span.byte_len()).map(|(start, length)| start as usize..(start + length) as usize);
    let written = || range.and_then(|range| source.get(range)).unwrap_or_default().trim().to_owned();
    let value = match raw.value {
        Raw::Null => Value::Null,
        Raw::Text(text) if text.contains(char::REPLACEMENT_CHARACTER) => {
            return Err(LineError::new(line, "the encoding of this line is not UTF-8; save the file as UTF-8"));
        }
        Raw::Text(text) => Value::Text(text),
        Raw::Integer(number) => match written() {
            text if text == number.to_string() => Value::Text(text),
            text => Value::Typed { text, truth: None },
        },
        Raw::Other(truth) => Value::Typed { text: written(), truth },
        Raw::List(items) => Value::List(items.into_iter().map(|item| node(item, source)).collect::<Result<_, _>>()?),
        Raw::Map(fields) => {
            let fields = fields.into_iter().map(|(key, value)| {
                Ok(Field { line: key.defined.line() as usize, key: key.value, value: node(value, source)?.value })
            });
            Value::Map(fields.collect::<Result<_, LineError>>()?)
        }
    };
    Ok(Node { line, value })
}

/// A value as the parser reports it.
enum Raw {
    Null,
    Text(String),
    Integer(i128),
    /// A boolean, or without a value a floating-point number.
    Other(Option<bool>),
    List(Vec<Spanned<Raw>>),
    Map(Vec<(Spanned<String>, Spanned<Raw>)>),
}

impl<'de> Deserialize<'de> for Raw {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Raw, D::Error> {
        deserializer.deserialize_any(RawVisitor)
    }
}

struct RawVisitor;

impl<'de> Visitor<'de> for RawVisitor {
    type Value = Raw;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a YAML value")
    }

    fn visit_unit<E: Error>(self) -> Result<Raw, E> {
        Ok(Raw::Null)
    }

    fn visit_none<E: Error>(self) -> Result<Raw, E> {
        Ok(Raw::Null)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Raw, E> {
        Ok(Raw::Text(text.to_owned()))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Raw, E> {
        Ok(Raw::Integer(number.into()))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Raw, E> {
        Ok(Raw::Integer(number.into()))
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<Raw, E> {
        Ok(Raw::Other(None))
    }

    fn visit_bool<E: Error>(self, truth: bool) -> Result<Raw, E> {
        Ok(Raw::Other(Some(truth)))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Raw, A::Error> {
        std::iter::from_fn(|| items.next_element().transpose()).collect::<Result<_, _>>().map(Raw::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Raw, A::Error> {
        std::iter::from_fn(|| fields.next_entry().transpose()).collect::<Result<_, _>>().map(Raw::Map)
    }
}
