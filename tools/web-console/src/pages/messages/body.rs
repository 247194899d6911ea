//! A message body as JSON, text or hexadecimal.

use std::borrow::Cow;
use std::fmt::Write;

use admin::text::escape_for_terminal;
use encoding_rs::GBK;
use maud::{Html, html};
use serde::de::IgnoredAny;

use crate::ui::format;

/// The keys and labels of the views that suit a body, the best one first.
pub(super) fn views(body: &[u8]) -> &'static [(&'static str, &'static str)] {
    match as_utf8(body) {
        Some(text) if is_json(text) => &[("json", "JSON"), ("text", "Text"), ("hex", "Hex")],
        Some(_) => &[("text", "Text"), ("hex", "Hex")],
        None if as_gbk(body).is_some() => &[("gbk", "Text (GBK)"), ("text", "Text"), ("hex", "Hex")],
        None => &[("hex", "Hex"), ("text", "Text")],
    }
}

/// Renders a body in one of its [`views`].
pub(super) fn render(body: &[u8], view: &str) -> Html {
    let shown = &body[..body.len().min(if view == "hex" { MAX_HEX_BYTES } else { MAX_TEXT_BYTES })];
    let content = match view {
        "json" => json(&String::from_utf8_lossy(shown)),
        "gbk" => html! { (escape_for_terminal(&GBK.decode_without_bom_handling(shown).0)) },
        "hex" => html! { (hex(shown)) },
        _ => html! { (escape_for_terminal(&String::from_utf8_lossy(shown))) },
    };
    html! {
        pre #body .code.wrapped[view != "hex"] tabindex="0" { code { (content) } }
        @if shown.len() < body.len() {
            p.muted {
                "The first " (format::bytes(shown.len() as u64)) " of " (format::bytes(body.len() as u64))
                ". The download is complete."
            }
        }
    }
}

/// Returns at least the start of a body that is UTF-8 or GBK.
pub(super) fn as_text(body: &[u8]) -> Option<Cow<'_, str>> {
    as_utf8(body).map(Cow::Borrowed).or_else(|| as_gbk(body))
}

/// Decodes the start of a body. Most pairs of bytes are valid GBK, so a control character also marks binary data.
fn as_gbk(body: &[u8]) -> Option<Cow<'_, str>> {
    let mut text = GBK.decode_without_bom_handling(&body[..body.len().min(GBK_SAMPLE_BYTES)]).0;
    if body.len() > GBK_SAMPLE_BYTES {
        // The sample may end within a character.
        text.to_mut().pop();
    }
    let is_binary = |it: char| it == char::REPLACEMENT_CHARACTER || (it.is_control() && !it.is_ascii_whitespace());
    (!text.contains(is_binary)).then_some(text)
}

fn as_utf8(body: &[u8]) -> Option<&str> {
    str::from_utf8(body).ok().filter(|text| !text.contains('\0'))
}

fn is_json(text: &str) -> bool {
    text.len() <= MAX_JSON_BYTES
        && text.trim_start().starts_with(['{', '['])
        && serde_json::from_str::<IgnoredAny>(text).is_ok()
}

/// Indents and colors valid JSON. It works on tokens, because parsing would round numbers and drop repeated keys.
fn json(text: &str) -> Html {
    let line_break = |depth: usize| format!("\n{}", "  ".repeat(depth.min(MAX_INDENT)));
    let (mut tokens, mut depth) = (tokens(text).peekable(), 0_usize);
    let mut output = String::new();
    while let Some(token) = tokens.next() {
        let piece = match token {
            "{" | "[" if let Some(end) = tokens.next_if(|next| matches!(*next, "}" | "]")) => html! { (token) (end) },
            "{" | "[" => {
                depth += 1;
                html! { (token) (line_break(depth)) }
            }
            "}" | "]" => {
                depth = depth.saturating_sub(1);
                html! { (line_break(depth)) (token) }
            }
            "," => html! { "," (line_break(depth)) },
            ":" => html! { ": " },
            _ if tokens.peek() == Some(&":") => html! { span.json-key { (json_string(token)) } },
            _ if token.starts_with('"') => html! { span.json-string { (json_string(token)) } },
            _ => html! { span.json-literal { (token) } },
        };
        output.push_str(&piece.into_string());
    }
    Html::from_already_escaped(output)
}

/// Replaces the Unicode escapes of printable characters in a string token.
fn json_string(token: &str) -> String {
    let plain = serde_json::from_str::<String>(token).and_then(|text| serde_json::to_string(&text));
    escape_for_terminal(plain.as_deref().unwrap_or(token)).to_string()
}

fn tokens(mut text: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        text = text.trim_start();
        let length = match text.bytes().next()? {
            b'{' | b'}' | b'[' | b']' | b',' | b':' => 1,
            b'"' => {
                let mut is_escaped = true;
                let end = text.bytes().position(|byte| {
                    let is_end = byte == b'"' && !is_escaped;
                    is_escaped = byte == b'\\' && !is_escaped;
                    is_end
                });
                end.map_or(text.len(), |end| end + 1)
            }
            _ => text.find([',', '}', ']', ' ', '\t', '\r', '\n']).unwrap_or(text.len()),
        };
        let token;
        (token, text) = text.split_at(length);
        Some(token)
    })
}

fn hex(bytes: &[u8]) -> String {
    let mut text = String::new();
    for (line, bytes) in bytes.chunks(16).enumerate() {
        let digits: Vec<_> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        let printable = |&byte: &u8| if (b' '..=b'~').contains(&byte) { char::from(byte) } else { '.' };
        let characters: String = bytes.iter().map(printable).collect();
        let _ = writeln!(text, "{:08x}  {:<47}  {characters}", line * 16, digits.join(" "));
    }
    text
}

const MAX_TEXT_BYTES: usize = 256 << 10;
const MAX_JSON_BYTES: usize = 64 << 10;
const GBK_SAMPLE_BYTES: usize = 4 << 10;
const MAX_HEX_BYTES: usize = 16 << 10;
/// Bounds the output for deeply nested JSON.
const MAX_INDENT: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    fn without_tags(markup: &Html) -> String {
        let text: String = markup
            .clone()
            .into_string()
            .split('<')
            .map(|part| part.split_once('>').map_or(part, |(_, text)| text))
            .collect();
        text.replace("&quot;", "\"").replace("&lt;", "<").replace("&gt;", ">")
    }

    #[test]
    fn json_keeps_its_numbers_keys_and_strings() {
        let body = r#"{"z":12345678901234567890.10, "z":[ ],"<b>":["\\","\",]",null]}"#;
        assert_eq!(views(body.as_bytes())[0].0, "json");
        let expected = r#"{
  "z": 12345678901234567890.10,
  "z": [],
  "<b>": [
    "\\",
    "\",]",
    null
  ]
}"#;
        assert_eq!(without_tags(&json(body)), expected);
    }

    #[test]
    fn every_view_of_a_large_body_is_bounded() {
        let nested = ["[".repeat(MAX_JSON_BYTES / 2), "]".repeat(MAX_JSON_BYTES / 2)].concat();
        for body in [nested.into_bytes(), vec![0xff; 4 << 20], vec![0x1b; 4 << 20]] {
            for (view, _) in views(&body) {
                assert!(render(&body, view).into_string().len() < 3 << 20, "{view}");
            }
        }
    }

    #[test]
    fn json_unescapes_only_printable_characters() {
        let shown = without_tags(&json(r#"{"\u5f20":["\ud83c\udf70","\\u5f20\u0022\u001b\u202e","\ud83c"]}"#));
        assert_eq!(shown.replace([' ', '\n'], ""), r#"{"张":["🍰","\\u5f20\"\u001b\u202e","\ud83c"]}"#);
    }

    #[test]
    fn gbk_is_text() {
        for text in ["张三 ordered\n".to_owned(), format!("a{}", "张".repeat(GBK_SAMPLE_BYTES))] {
            let body = GBK.encode(&text).0;
            assert_eq!(without_tags(&render(&body, views(&body)[0].0)), text);
        }
        assert_eq!(as_text(b"\x08\xd5\xc5\x12"), None);
    }

    #[test]
    fn binary_data_is_shown_as_hex() {
        assert_eq!(views(b"a\0<\xff")[0].0, "hex");
        assert_eq!(hex(b"a\0<\xff"), format!("00000000  {:<47}  a.<.\n", "61 00 3c ff"));
    }
}
