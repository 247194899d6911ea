//! A recorded session: the lines of one `golden/wire/AREA/NAME.jsonl`.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use remoting::RequestCode;
use serde::Deserialize;
use serde_json::Value;

/// The server of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Peer {
    /// The name server.
    Namesrv,
    /// The broker.
    Broker,
    /// Any other server; its connections are not replayed.
    #[serde(other)]
    Other,
}

/// A recorded frame.
#[derive(Clone, Debug)]
pub struct Frame {
    /// Whether the client sent it to the server.
    pub to_server: bool,
    /// Request or response code.
    pub code: i32,
    /// Name of the request code; for an answer, that of its request.
    pub request: String,
    /// Number that connects an answer with its request.
    pub opaque: i32,
    /// Bit 0: response; bit 1: one-way.
    pub flag: i32,
    /// The remark.
    pub remark: Option<String>,
    /// The header fields.
    pub fields: BTreeMap<String, String>,
    /// The body.
    pub body: Vec<u8>,
    /// The whole frame with its length.
    pub raw: Vec<u8>,
    /// Version of the sender.
    pub version: i32,
}

impl Frame {
    /// Whether it is an answer.
    pub fn is_response(&self) -> bool {
        self.flag & 1 != 0
    }

    /// Returns a header field; empty if it is missing.
    pub fn field(&self, name: &str) -> &str {
        self.fields.get(name).map_or("", String::as_str)
    }
}

/// An event on a connection.
#[derive(Clone, Debug)]
pub enum Event {
    /// The client connected.
    Open,
    /// The client closed.
    Close,
    /// A frame in either direction.
    Frame(Box<Frame>),
}

/// One line of a session.
#[derive(Clone, Debug)]
pub struct Line {
    /// Number of the connection in the session.
    pub conn: u64,
    /// The server of the connection.
    pub peer: Peer,
    /// Milliseconds since the session began.
    pub at: u64,
    /// The event.
    pub event: Event,
}

/// A whole session in chronological order.
#[derive(Clone, Debug)]
pub struct Session {
    /// The name of the file without its extension.
    pub name: String,
    /// The lines.
    pub lines: Vec<Line>,
}

impl Session {
    /// Removes each request and its response if one of them matches.
    pub fn remove_exchanges(&mut self, matches: impl Fn(&Frame) -> bool) {
        let exchange = |line: &Line, matches: &dyn Fn(&Frame) -> bool| match &line.event {
            Event::Frame(frame) if matches(frame) => Some((line.conn, frame.opaque, frame.request.clone())),
            _ => None,
        };
        let removed: Vec<_> = self.lines.iter().filter_map(|line| exchange(line, &matches)).collect();
        self.lines.retain(|line| exchange(line, &|_| true).is_none_or(|id| !removed.contains(&id)));
    }

    /// Returns the client's requests with their answers, in the order of the answers.
    pub fn exchanges(&self) -> Vec<(&Frame, &Frame)> {
        let mut asked: BTreeMap<(u64, i32), &Frame> = BTreeMap::new();
        let mut found = Vec::new();
        for line in self.lines.iter().filter(|line| line.peer != Peer::Other) {
            let Event::Frame(frame) = &line.event else { continue };
            let key = (line.conn, frame.opaque);
            if frame.to_server && !frame.is_response() {
                asked.insert(key, frame);
            } else if let (false, true, Some(request)) = (frame.to_server, frame.is_response(), asked.get(&key)) {
                found.push((*request, frame.as_ref()));
            }
        }
        found
    }

    /// Returns the messages that were sent one-way.
    pub fn one_way_sends(&self) -> impl Iterator<Item = &Frame> {
        self.lines.iter().filter_map(|line| match &line.event {
            Event::Frame(frame) if RequestCode(frame.code) == RequestCode::SEND_MESSAGE_V2 && frame.flag == 2 => {
                Some(frame.as_ref())
            }
            _ => None,
        })
    }

    /// Returns the answer to a request on a connection.
    pub fn answer(&self, conn: u64, request: &Frame) -> Option<&Frame> {
        self.lines.iter().filter(|line| line.conn == conn).find_map(|line| match &line.event {
            Event::Frame(frame) if !frame.to_server && frame.is_response() && frame.opaque == request.opaque => {
                Some(frame.as_ref())
            }
            _ => None,
        })
    }
}

#[derive(Deserialize)]
struct Raw {
    conn: u64,
    peer: Peer,
    t_ms: u64,
    event: Option<String>,
    dir: Option<String>,
    code: Option<i32>,
    /// The name of the code, or its number if the recorder did not know it.
    code_name: Option<Value>,
    response_to: Option<Value>,
    opaque: Option<i32>,
    flag: Option<i32>,
    version: Option<i32>,
    remark: Option<String>,
    ext_fields: Option<BTreeMap<String, String>>,
    body_b64: Option<String>,
    raw_b64: Option<String>,
}

/// Reads all sessions of a directory, grouped by client process, because each process used one broker. The
/// sessions of a group are in the order of recording, which follows from the increasing request numbers.
///
/// # Panics
/// A file is not a recorded session.
pub fn load_area(directory: &Path) -> Vec<Vec<Session>> {
    let entries = fs::read_dir(directory).unwrap_or_else(|error| panic!("{}: {error}", directory.display()));
    let mut groups: BTreeMap<String, Vec<Session>> = BTreeMap::new();
    for entry in entries {
        let session = load(&entry.expect("directory entry").path());
        groups.entry(client_process(&session)).or_default().push(session);
    }
    // A client with its own instance name does not show its process; it belongs to the largest group.
    let nameless = groups.remove("").unwrap_or_default();
    match groups.values_mut().max_by_key(|group| group.len()) {
        Some(largest) => largest.extend(nameless),
        None => drop(groups.insert(String::new(), nameless)),
    }
    for group in groups.values_mut() {
        group.sort_by_key(|session| (first_opaque(session), session.name.clone()));
    }
    groups.into_values().collect()
}

/// Returns the process id in a client id (`ADDRESS@PID#NUMBER`), or an empty text.
fn client_process(session: &Session) -> String {
    for line in &session.lines {
        let Event::Frame(frame) = &line.event else { continue };
        let body = String::from_utf8_lossy(&frame.body);
        let in_body = body.split("\"clientID\":\"").skip(1).filter_map(|text| text.split('"').next());
        let in_header = frame.fields.get("clientID").map(String::as_str);
        let numbered = in_body.chain(in_header).filter_map(|id| id.split_once('@')?.1.split_once('#'));
        let mut processes = numbered.map(|(process, _)| process);
        if let Some(process) = processes.find(|process| process.bytes().all(|c| c.is_ascii_digit())) {
            return process.to_owned();
        }
    }
    String::new()
}

fn first_opaque(session: &Session) -> i32 {
    let opaque = session.lines.iter().find_map(|line| match &line.event {
        Event::Frame(frame) if frame.to_server && !frame.is_response() => Some(frame.opaque),
        _ => None,
    });
    opaque.unwrap_or(i32::MAX)
}

fn load(path: &Path) -> Session {
    let text = fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let lines = text.lines().filter_map(|line| {
        let raw: Raw = serde_json::from_str(line).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let (conn, peer, at) = (raw.conn, raw.peer, raw.t_ms);
        let event = match raw.event.as_deref() {
            Some("open") => Event::Open,
            Some("close_c2s") => Event::Close,
            Some(_) => return None,
            None => Event::Frame(Box::new(frame(raw)?)),
        };
        Some(Line { conn, peer, at, event })
    });
    let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
    Session { name, lines: lines.collect() }
}

fn frame(raw: Raw) -> Option<Frame> {
    let bytes = |text: Option<String>| STANDARD.decode(text.unwrap_or_default()).expect("base64");
    Some(Frame {
        to_server: raw.dir.as_deref() == Some("c2s"),
        code: raw.code?,
        request: raw
            .response_to
            .or(raw.code_name)
            .map(|name| name.as_str().map_or(name.to_string(), str::to_owned))
            .unwrap_or_default(),
        opaque: raw.opaque?,
        flag: raw.flag?,
        version: raw.version.unwrap_or_default(),
        remark: raw.remark,
        fields: raw.ext_fields.unwrap_or_default(),
        body: bytes(raw.body_b64),
        raw: bytes(raw.raw_b64),
    })
}
