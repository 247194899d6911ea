//! Recorded inputs: frames between Java's clients and servers, and the files in `testing/fuzz/corpus/`.

use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::Deserialize;

/// A recorded frame.
pub(crate) struct Frame {
    /// The name of the request code, for answers as well.
    pub(crate) request: String,
    pub(crate) raw: Vec<u8>,
    pub(crate) body: Vec<u8>,
}

#[derive(Deserialize)]
struct Line {
    code_name: Option<String>,
    response_to: Option<String>,
    serialize: Option<String>,
    raw_b64: Option<String>,
    body_b64: Option<String>,
}

/// Returns one frame for each combination of request or answer, layout and length class.
pub(crate) fn recorded() -> &'static [Frame] {
    static FRAMES: OnceLock<Vec<Frame>> = OnceLock::new();
    FRAMES.get_or_init(|| {
        let mut files = Vec::new();
        list(&root().join("../../compat-tests/golden/wire"), &mut files);
        let (mut frames, mut seen) = (Vec::new(), HashSet::new());
        for file in files.iter().filter(|file| file.extension().is_some_and(|ending| ending == "jsonl")) {
            let text = fs::read_to_string(file).expect("a recorded session");
            frames.extend(text.lines().filter_map(|line| frame(line, &mut seen)));
        }
        frames
    })
}

fn frame(line: &str, seen: &mut HashSet<(String, bool, String, u32)>) -> Option<Frame> {
    let line: Line = serde_json::from_str(line).ok()?;
    let is_answer = line.response_to.is_some();
    let (request, raw) = (line.response_to.or(line.code_name)?, line.raw_b64?);
    // The length classes are powers of four.
    let length = (raw.len().ilog2() / 2).clamp(3, 6);
    if !seen.insert((request.clone(), is_answer, line.serialize?, length)) {
        return None;
    }
    let raw = BASE64_STANDARD.decode(raw).ok()?;
    Some(Frame { request, raw, body: BASE64_STANDARD.decode(line.body_b64?).ok()? })
}

/// Returns the committed inputs of a target.
pub(crate) fn committed(target: &str) -> Vec<Vec<u8>> {
    let mut files = Vec::new();
    list(&root().join("corpus").join(target), &mut files);
    files.iter().map(|file| fs::read(file).expect("an input of the corpus")).collect()
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Appends the files in a directory in a stable order. A missing directory counts as empty.
fn list(directory: &Path, files: &mut Vec<PathBuf>) {
    let Ok(entries) = fs::read_dir(directory) else { return };
    let mut paths: Vec<PathBuf> = entries.filter_map(|entry| Some(entry.ok()?.path())).collect();
    paths.sort();
    for path in paths {
        if path.is_dir() {
            list(&path, files);
        } else {
            files.push(path);
        }
    }
}
