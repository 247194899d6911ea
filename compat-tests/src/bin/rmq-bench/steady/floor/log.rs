//! The floor's log and its replication.
//!
//! The log is a ring in one file that was filled with zeros, so a sync allocates nothing. Nothing reads the file. A batch
//! is a big-endian 32-bit length and the records; a replica acknowledges each batch with one byte after its own append.

use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::fs::FileExt;
use std::time::Duration;

use super::Options;

const RING_BYTES: u64 = 64 << 20;
const PAGE_BYTES: usize = 4096;
/// The default of `flushIntervalCommitLog`.
const ASYNC_FLUSH_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct RingLog {
    file: File,
    position: u64,
    is_synchronous: bool,
    replicas: Vec<TcpStream>,
}

impl RingLog {
    pub(super) fn create(options: &Options) -> io::Result<RingLog> {
        let mut file = File::create_new(&options.file)?;
        // Larger writes would create large folios, whose writeback costs more.
        (0..RING_BYTES).step_by(PAGE_BYTES).try_for_each(|_| file.write_all(&[0; PAGE_BYTES]))?;
        file.sync_all()?;
        if !options.sync {
            let file = file.try_clone()?;
            std::thread::spawn(move || {
                loop {
                    std::thread::sleep(ASYNC_FLUSH_INTERVAL);
                    file.sync_data().expect("the log's sync");
                }
            });
        }
        let replicas = options.replicate_to.iter().map(|port| TcpStream::connect((Ipv4Addr::LOCALHOST, *port)));
        let replicas = replicas.collect::<io::Result<Vec<_>>>()?;
        replicas.iter().try_for_each(|replica| replica.set_nodelay(true))?;
        Ok(RingLog { file, position: 0, is_synchronous: options.sync, replicas })
    }

    /// Returns once all nodes have the records. The nodes sync at the same time.
    pub(super) fn append(&mut self, records: &[u8]) -> io::Result<()> {
        if !self.replicas.is_empty() {
            let batch = [&(records.len() as u32).to_be_bytes(), records].concat();
            self.replicas.iter_mut().try_for_each(|replica| replica.write_all(&batch))?;
        }
        if self.position + records.len() as u64 > RING_BYTES {
            self.position = 0;
        }
        self.file.write_all_at(records, self.position)?;
        self.position += records.len() as u64;
        if self.is_synchronous {
            self.file.sync_data()?;
        }
        self.replicas.iter_mut().try_for_each(|replica| replica.read_exact(&mut [0]))
    }

    /// Appends a master's batches until the connection fails.
    pub(super) fn follow(mut self, mut master: &TcpStream) -> io::Result<()> {
        master.set_nodelay(true)?;
        let (mut input, mut length, mut records) = (BufReader::new(master), [0; 4], Vec::new());
        loop {
            input.read_exact(&mut length)?;
            records.resize(u32::from_be_bytes(length).min(RING_BYTES as u32) as usize, 0);
            input.read_exact(&mut records)?;
            self.append(&records)?;
            master.write_all(&[0])?;
        }
    }
}
