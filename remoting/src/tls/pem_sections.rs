//! Splits a PEM file into its sections, however an editor, a web page or `cat` has arranged the lines.
//!
//! Text between sections is ignored, unless it looks like a part of a section.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_PAD_INDIFFERENT;
use config::text::{self, LineError};

/// The length of a full line of Base64.
const FULL_LINE: usize = 64;

/// What stands between `-----BEGIN label-----` and `-----END label-----`.
pub(super) struct Section {
    /// The line of its BEGIN marker, from 1.
    pub(super) line: usize,
    pub(super) label: String,
    base64: String,
}

impl Section {
    /// Decodes the content.
    pub(super) fn der(&self) -> Result<Vec<u8>, LineError> {
        STANDARD_PAD_INDIFFERENT.decode(&self.base64).map_err(|_| self.error("is not valid Base64"))
    }

    /// Creates an error whose `cause` continues "the section that begins here".
    pub(super) fn error(&self, cause: &str) -> LineError {
        LineError::new(self.line, format!("the {} that begins here {cause}", self.label))
    }
}

/// Returns all sections. Lines that begin with `#` are comments.
pub(super) fn sections(text: &str) -> Result<Vec<Section>, LineError> {
    let (mut sections, mut open) = (Vec::new(), None::<Section>);
    for (line, number) in text::text_lines(text).zip(1..) {
        let line = text::normalize_spaces(line);
        if is_comment(&line) {
            continue;
        }
        let has_dashes = line.contains(is_dash);
        for piece in line.split(is_dash).map(str::trim) {
            let label = |marker| label(piece, marker).filter(|_| has_dashes);
            match (label("BEGIN"), label("END"), &mut open) {
                (Some(label), _, None) => open = Some(Section { line: number, label, base64: String::new() }),
                (_, Some(label), Some(section)) if label == section.label => sections.extend(open.take()),
                (None, None, Some(section)) => section.base64.extend(piece.split_whitespace()),
                (_, _, Some(section)) => return Err(section.error("has no END line")),
                (None, None, None) if !is_content(piece) => {}
                (_, _, None) => {
                    return Err(LineError::new(number, "part of a certificate or key without a BEGIN line before it"));
                }
            }
        }
    }
    open.map_or(Ok(sections), |section| Err(section.error("has no END line")))
}

/// Returns the lines on which a certificate begins that is commented out.
pub(super) fn commented_certificates(text: &str) -> impl Iterator<Item = usize> {
    let lines = text::text_lines(text).zip(1..);
    lines.filter(|(line, _)| is_comment(line) && line.contains("-BEGIN CERTIFICATE")).map(|(_, number)| number)
}

fn is_comment(line: &str) -> bool {
    line.trim_start_matches(text::is_invisible).starts_with('#')
}

/// Word processors replace hyphens by dashes.
fn is_dash(char: char) -> bool {
    matches!(char, '-' | '\u{2010}'..='\u{2015}')
}

fn label(piece: &str, marker: &str) -> Option<String> {
    let words: Vec<_> = piece.strip_prefix(marker)?.strip_prefix(' ')?.split_whitespace().collect();
    let is_label = words.concat().bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit());
    is_label.then(|| words.join(" "))
}

/// Whether a text is the first line of a section's content: a DER sequence, whose Base64 begins with `M`.
fn is_content(piece: &str) -> bool {
    let is_base64 = piece.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/' | b'='));
    piece.len() >= FULL_LINE && piece.starts_with('M') && is_base64
}
