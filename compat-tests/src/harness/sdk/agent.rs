//! A process that calls one SDK on behalf of all tests, so that a scenario is written once for all languages.
//!
//! Each line is `CHANNEL`, a word, and fields `name=value`, separated by tabs. A request names an operation and has a
//! channel of its own, which gets any number of `message` lines and then `ok` or `error`. Requests run concurrently.
//! The field `client` is the channel of a client: it gets a `message` for each call of the listener or transaction
//! checker, which blocks until `resolve`. Times are seconds. The process exits when its input closes.
//!
//! | operation | fields |
//! |---|---|
//! | `start` | `kind` (`producer`, `simple`, `push`, `lite`), `endpoint`, `topic`, `group`, `timeout`, `poll`; optional `tls`, `user`, `password`, `tags`, `sql`; for Go `tiny_cache`, which holds one message |
//! | `send` | `topic`, `body`; optional `tag`, `key`, `number` (a user property), `message_group`, `lite_topic`, `deliver_at`, `recallable`, `transaction` (`commit`, `rollback`, `orphan`) |
//! | `recall` | `topic`, `recall_handle` |
//! | `receive` | `invisible` |
//! | `ack`, `change` | `handle` of a `message`; `invisible` for `change` |
//! | `resolve` | `handle`, `outcome` (`success`, `failure`) |
//! | `subscribe`, `unsubscribe` | `lite_topic` |
//! | `subscriptions` (Java only), `close` | |

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::process::ChildStdin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::Sdk;
use crate::harness::process::Process;
use crate::harness::scratch::Scratch;

static SHARED: Mutex<BTreeMap<Sdk, Arc<Agent>>> = Mutex::new(BTreeMap::new());

/// The fields of a line.
pub(super) type Fields = BTreeMap<String, String>;

/// A line from the agent, without its channel.
pub(super) enum Line {
    Message(Fields),
    Ok(Fields),
    Error(String),
}

/// The open channels; `None` once the agent has exited.
type Channels = Mutex<Option<BTreeMap<u64, Sender<Line>>>>;

pub(super) struct Agent {
    process: Process,
    input: Mutex<ChildStdin>,
    channels: Arc<Channels>,
    next_channel: AtomicU64,
    _home: Scratch,
}

impl Agent {
    /// Returns the agent of an SDK, which is started on first use.
    pub(super) fn shared(sdk: Sdk) -> Arc<Self> {
        lock(&SHARED).entry(sdk).or_insert_with(|| Arc::new(Self::start(sdk))).clone()
    }

    fn start(sdk: Sdk) -> Self {
        let home = Scratch::new();
        let command = sdk.agent(home.path());
        let (process, input, output) = Process::start_piped(&format!("{sdk:?}"), command, &home.join("agent.log"));
        let channels = Arc::new(Mutex::new(Some(BTreeMap::new())));
        let open = channels.clone();
        std::thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                dispatch(&open, &line);
            }
            *lock(&open) = None;
        });
        Self { process, input: Mutex::new(input), channels, next_channel: AtomicU64::new(0), _home: home }
    }

    /// Opens a channel. It disconnects when the agent exits.
    pub(super) fn open(&self) -> (u64, Receiver<Line>) {
        let id = self.next_channel.fetch_add(1, Ordering::Relaxed);
        let (sender, receiver) = channel();
        if let Some(channels) = &mut *lock(&self.channels) {
            channels.insert(id, sender);
        }
        (id, receiver)
    }

    /// Sends a request for a client and returns the request's channel.
    pub(super) fn request(&self, client: u64, operation: &str, fields: &[(&str, &str)]) -> Receiver<Line> {
        let (id, lines) = self.open();
        let fields: String = fields.iter().map(|(name, value)| format!("\t{name}={value}")).collect();
        // If the agent has exited, the channel reports it.
        let _ = lock(&self.input).write_all(format!("{id}\t{operation}\tclient={client}{fields}\n").as_bytes());
        lines
    }

    /// Returns its error output so far.
    pub(super) fn log(&self) -> String {
        self.process.log()
    }
}

/// Passes a line to its channel. Other output, such as that of a logging library, is ignored.
fn dispatch(channels: &Channels, line: &str) -> Option<()> {
    let mut words = line.split('\t');
    let (id, kind) = (words.next()?.parse::<u64>().ok()?, words.next()?);
    let pairs = words.filter_map(|pair| pair.split_once('='));
    let mut fields: Fields = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let mut channels = lock(channels);
    let channels = channels.as_mut()?;
    match kind {
        "message" => channels.get(&id)?.send(Line::Message(fields)).ok(),
        "ok" => channels.remove(&id)?.send(Line::Ok(fields)).ok(),
        _ => channels.remove(&id)?.send(Line::Error(fields.remove("text")?)).ok(),
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
