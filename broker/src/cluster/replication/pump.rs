//! Sends the log to one slave: frames in front of slices of the mapped files, as many in one write as the socket takes.
//!
//! Two threads use a pump in turn: the one that appends messages, and the task of the connection.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::sync::Arc;

use config::{Live, MessageStoreConfig};
use rustix::io::Errno;
use store::replicate::Source;
use store::segment::SegmentSlice;
use tokio::net::TcpStream;

use super::clock;
use super::controller_mode::ControllerMode;
use super::feeder::{Feeder, Frame, LogState, Settings};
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
    /// Nothing is sent yet.
    pub(super) fn new(feeder: Feeder) -> Pump {
        let frames = VecDeque::with_capacity(FRAMES);
        Pump { feeder, frames, written: 0, blocked: false, read_in: 0, failed: None }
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
    pub(super) fn turn(&mut self, stream: &TcpStream, log: &MasterSource, most: u64) -> Turn {
        let settings = log.settings();
        let mut sent = 0;
        loop {
            let filled = self.fill(log, &settings);
            if self.frames.is_empty() {
                return filled;
            }
            match self.write(stream) {
                Ok(len) => sent += len as u64,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.blocked = true;
                    return Turn::Blocked;
                }
                Err(error) => {
                    self.failed = Some(error);
                    self.frames.clear();
                    self.blocked = true;
                    return Turn::More;
                }
            }
            if sent >= most {
                return Turn::More;
            }
        }
    }

    /// Queues as many frames as one write takes.
    fn fill(&mut self, log: &MasterSource, settings: &Settings) -> Turn {
        let now = clock::now();
        while self.frames.len() < FRAMES {
            let Some(next) = self.feeder.next() else { return Turn::Done };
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

    fn write(&mut self, stream: &TcpStream) -> io::Result<usize> {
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
        let len = stream.try_write_vectored(&slices[..count]).inspect_err(|error| {
            if error.raw_os_error() == Some(Errno::FAULT.raw_os_error()) {
                // The system could not read a part of the log. The store marks the file as damaged when it
                // reads it, and the next connection gets no data from it.
                slices[..count].iter().for_each(|slice| _ = std::hint::black_box(slice.to_vec()));
            }
        })?;
        if len == 0 {
            return Err(io::ErrorKind::WriteZero.into());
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
        Ok(len)
    }
}
