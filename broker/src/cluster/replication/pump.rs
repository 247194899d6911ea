//! Sends the log to one slave: frames in front of slices of the mapped files, as many in one write as the socket takes.
//!
//! Two threads use a pump in turn: the one that appends messages, and the task of the connection.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker, ready};

use config::{Live, MessageStoreConfig};
use store::replicate::Source;
use store::segment::SegmentSlice;
use tokio::sync::Notify;

use super::clock;
use super::controller_mode::ControllerMode;
use super::feeder::{Feeder, Frame, LogState, Settings};
use super::group_commit::GroupCommit;
use super::link::LinkWriter;
use super::wire::MAX_BODY;

/// The number of frames in one write.
const FRAMES: usize = 16;
/// Bytes at this distance from the end of the log are assumed to be in memory.
const HOT: u64 = 8 << 20;

/// The log of the master, and how it is sent.
pub(super) struct MasterSource {
    pub(super) source: Source,
    pub(super) config: Arc<Live<MessageStoreConfig>>,
    pub(super) controller_mode: Option<Arc<ControllerMode>>,
    pub(super) group_commit: Option<GroupCommit>,
}

impl MasterSource {
    /// The present settings.
    pub(super) fn settings(&self) -> Settings {
        let config = self.config.load();
        let number = |value: i32| u64::try_from(value).unwrap_or(0);
        Settings {
            heartbeat: number(config.ha_send_heartbeat_interval),
            housekeeping: number(config.ha_housekeeping_interval),
            batch: u32::try_from(config.ha_transfer_batch_size).unwrap_or(0).clamp(1, MAX_BODY),
            per_second: config
                .ha_flow_control_enable
                .then(|| u64::try_from(config.max_ha_transfer_byte_in_second).unwrap_or(0)),
        }
    }

    /// The present state of the log.
    pub(super) fn state(&self) -> LogState {
        let range = self.source.range();
        LogState { oldest_file: range.start, newest_file: self.source.newest_file(range.end), end: range.end }
    }
}

/// The state of sending.
pub(super) struct Pump {
    pub(super) feeder: Feeder,
    writer: LinkWriter,
    /// A full socket calls this when it has room again, whichever thread has found it full.
    writable: Waker,
    /// Frames that are not completely written.
    pub(super) frames: VecDeque<(Frame, Option<SegmentSlice>)>,
    /// The number of written bytes of the first frame.
    written: usize,
    /// Whether the socket is full.
    pub(super) blocked: bool,
    /// Pages below this offset were read into memory.
    pub(super) read_in: u64,
    /// Why the connection has to end.
    pub(super) failed: Option<io::Error>,
}

struct NotifyTask(Arc<Notify>);

impl Wake for NotifyTask {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// The result of a round of sending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turn {
    /// All data is sent.
    Done,
    /// The socket is full.
    Blocked,
    /// There is more data, but others come first.
    More,
    /// The pages at this offset must be read first.
    Cold(u64),
}

impl Pump {
    /// The pump notifies `task` when it can continue after [`Turn::Blocked`].
    pub(super) fn new(feeder: Feeder, writer: LinkWriter, task: Arc<Notify>) -> Pump {
        let frames = VecDeque::with_capacity(FRAMES);
        let writable = Arc::new(NotifyTask(task)).into();
        Pump { feeder, writer, writable, frames, written: 0, blocked: false, read_in: 0, failed: None }
    }

    /// In controller mode the frames have the epochs and the confirm offset.
    pub(super) fn set_info(&mut self, log: &MasterSource) {
        if let Some(controller_mode) = &log.controller_mode {
            self.feeder.set_info(controller_mode.frame_info());
        }
    }

    /// Whether only the connection's task serves the slave, because it is far behind. A slave that asks for a
    /// deleted part gets no data.
    pub(super) fn is_far(&self, log: &MasterSource) -> bool {
        let range = log.source.range();
        self.feeder.next().is_some_and(|next| next >= range.start && range.end.saturating_sub(next) > HOT)
    }

    /// Sends until all data is sent, the socket is full, or `most` bytes are written.
    pub(super) fn turn(&mut self, log: &MasterSource, most: u64) -> Turn {
        match self.poll_turn(log, most) {
            Poll::Ready(Ok(turn)) => turn,
            Poll::Pending => {
                self.blocked = true;
                Turn::Blocked
            }
            Poll::Ready(Err(error)) => {
                self.failed = Some(error);
                self.frames.clear();
                self.blocked = true;
                Turn::More
            }
        }
    }

    fn poll_turn(&mut self, log: &MasterSource, most: u64) -> Poll<io::Result<Turn>> {
        let settings = log.settings();
        let mut sent = 0;
        while sent < most {
            let filled = self.fill(log, &settings);
            if self.frames.is_empty() {
                return self.writer.poll_flush(&mut Context::from_waker(&self.writable)).map_ok(|()| filled);
            }
            sent += ready!(self.write())? as u64;
        }
        Poll::Ready(Ok(Turn::More))
    }

    /// Queues as many frames as one write takes.
    fn fill(&mut self, log: &MasterSource, settings: &Settings) -> Turn {
        let now = clock::now();
        while self.frames.len() < FRAMES {
            let Some(next) = self.feeder.next() else { return Turn::Done };
            if log.group_commit.as_ref().is_some_and(|group_commit| group_commit.holds(next)) {
                return Turn::Done;
            }
            let Some(mut slice) = log.source.slice(next) else { return Turn::Done };
            if self.is_far(log) && next >= self.read_in {
                return Turn::Cold(next);
            }
            while self.frames.len() < FRAMES {
                let Some(frame) = self.feeder.frame(slice.len() as u64, settings, now) else { break };
                let len = frame.len as usize;
                let (Some(body), Some(rest)) = (slice.narrow(0..len), slice.narrow(len..slice.len())) else { break };
                self.frames.push_back((frame, Some(body)));
                slice = rest;
            }
            if !slice.is_empty() {
                return Turn::Done;
            }
        }
        Turn::Done
    }

    fn write(&mut self) -> Poll<io::Result<usize>> {
        let mut slices: [_; 2 * FRAMES] = std::array::from_fn(|_| IoSlice::new(&[]));
        let mut count = 0;
        let mut skip = self.written;
        for (frame, body) in &self.frames {
            for part in [&frame.header[..], body.as_deref().unwrap_or_default()] {
                let now = part.get(skip..).unwrap_or_default();
                skip = skip.saturating_sub(part.len());
                if !now.is_empty() && count < slices.len() {
                    slices[count] = IoSlice::new(now);
                    count += 1;
                }
            }
        }
        let check_files = || match self.frames.iter().flat_map(|(_, body)| body).any(SegmentSlice::is_damaged) {
            true => Err(io::Error::other("a part of the commit log cannot be read")),
            false => Ok(()),
        };
        let cx = &mut Context::from_waker(&self.writable);
        let len = ready!(self.writer.poll_write_mapped(cx, &slices[..count], check_files))?;
        if len == 0 {
            return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
        }
        self.written += len;
        while let Some((frame, _)) = self.frames.front() {
            let whole = frame.header.len() + frame.len as usize;
            if self.written < whole {
                break;
            }
            self.written -= whole;
            self.frames.pop_front();
        }
        Poll::Ready(Ok(len))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, BufWriter, DuplexStream};

    use super::super::link::Link;
    use super::super::test_master::TestMaster;
    use super::*;

    /// Like TLS, the pump's writer accepts more bytes than its socket.
    fn buffered_pump(master: &TestMaster, task: Arc<Notify>) -> (Pump, MasterSource, DuplexStream) {
        let (source, config) = (master.store.source(), master.config.clone());
        let log = MasterSource { source, config, controller_mode: None, group_commit: None };
        let mut feeder = Feeder::new(0);
        feeder.received(&0u64.to_be_bytes(), log.state(), 0).unwrap();
        let (socket, replica) = tokio::io::duplex(1000);
        (Pump::new(feeder, Link::encrypted(BufWriter::with_capacity(1 << 20, socket)).writer, task), log, replica)
    }

    #[tokio::test]
    async fn a_full_socket_gets_every_buffered_byte() {
        let (master, task) = (TestMaster::new(), Arc::<Notify>::default());
        master.append(&vec![7; 600_000]);
        let (mut pump, log, mut replica) = buffered_pump(&master, task.clone());
        let expected = log.source.slice(0).unwrap();
        let sending = async move {
            while pump.turn(&log, u64::MAX) == Turn::Blocked {
                task.notified().await;
            }
        };
        let mut received = Vec::new();
        tokio::join!(sending, replica.read_to_end(&mut received)).1.unwrap();
        let bodies = received.chunks(12 + 32_768).flat_map(|frame| &frame[12..]);
        assert!(bodies.eq(expected.iter()));
    }

    #[tokio::test]
    async fn zeros_in_place_of_an_unreadable_page_are_not_encrypted() {
        let master = TestMaster::new();
        master.append(&vec![7; 200_000]);
        let (mut pump, log, mut replica) = buffered_pump(&master, Arc::default());
        assert_eq!(pump.fill(&log, &log.settings()), Turn::Done);
        let file = master.dir.path().join("commitlog/00000000000000000000");
        std::fs::File::options().write(true).open(file).unwrap().set_len(65_536).unwrap();
        pump.turn(&log, u64::MAX);
        assert!(pump.failed.is_some());
        drop(pump);
        assert_eq!(replica.read(&mut [0]).await.unwrap(), 0);
    }
}
