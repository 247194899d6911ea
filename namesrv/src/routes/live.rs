//! The live instances: the time of the last sign of life, and the content of the last registration.
//!
//! Heartbeats and unchanged registrations only read the table and store a time, so they never wait for a
//! registration that is being applied.
//!
//! A removal first marks the entry and then checks its time again ([`LiveTable::remove_if`]). A refresh first
//! stores the time and then checks the mark. So if both happen at once, at least one sees the other, and an
//! instance that was told it is registered is not removed for silence.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Instant;

use crc32fast::Hasher;
use parking_lot::{Mutex, RwLock};
use remoting::body::data_version::DataVersion;
use remoting::server::ConnHandle;

use super::brokers::Instance;

/// Milliseconds that an instance may be silent if it names no limit itself.
pub(crate) const DEFAULT_TIMEOUT_MILLIS: i64 = 120_000;

/// Maximum number of bodies remembered per version; a split registration has several.
const MAX_SEEN: usize = 1024;

/// The connection that an instance registered on.
#[derive(Clone)]
pub struct Link {
    id: u64,
    conn: Option<ConnHandle>,
}

impl Link {
    /// A connection of the server.
    pub(crate) fn new(conn: &ConnHandle) -> Link {
        Link { id: conn.id(), conn: Some(conn.clone()) }
    }

    /// Creates a connection that only has a number, for tests and benches of the tables.
    pub fn numbered(id: u64) -> Link {
        Link { id, conn: None }
    }

    /// The connection's number.
    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// Whether the connection is closed.
    pub(crate) fn is_closed(&self) -> bool {
        self.conn.as_ref().is_some_and(|conn| !conn.is_open())
    }

    /// Closes the connection.
    pub(crate) fn close(&self) {
        if let Some(conn) = &self.conn {
            conn.close();
        }
    }
}

/// The fingerprint of a registration body: lengths and CRC-32 of the parts before and after the volatile part,
/// which differs in every registration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint {
    head: Part,
    tail: Part,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Part {
    length: usize,
    crc: u32,
}

impl Part {
    fn of(bytes: &[u8]) -> Part {
        Part { length: bytes.len(), crc: crc32fast::hash(bytes) }
    }

    fn hasher(self) -> Hasher {
        Hasher::new_with_initial_len(self.crc, self.length as u64)
    }
}

impl Fingerprint {
    /// Returns the fingerprint of a body without the part `volatile`, and the CRC-32 of the whole body.
    pub fn of(body: &[u8], volatile: Range<usize>) -> (Fingerprint, u32) {
        let part = |part: Option<&[u8]>| Part::of(part.unwrap_or_default());
        let fingerprint = Fingerprint { head: part(body.get(..volatile.start)), tail: part(body.get(volatile.end..)) };
        (fingerprint, fingerprint.whole(body.get(volatile).unwrap_or_default()))
    }

    /// Returns the CRC-32 of the body with the given volatile part.
    fn whole(&self, volatile: &[u8]) -> u32 {
        let mut whole = self.head.hasher();
        whole.combine(&Part::of(volatile).hasher());
        whole.combine(&self.tail.hasher());
        whole.finalize()
    }
}

/// What the request tells about a body without reading all of it: the length of each part, the volatile part,
/// and the checksum in the header, which is Java's CRC-32 without the sign bit.
///
/// A body whose claim matches a known fingerprint is treated as that known body. If the bytes were damaged on
/// their way, the tables are still right, because the broker computed the checksum from the original.
#[derive(Clone, Copy, Debug)]
pub struct Claim<'a> {
    head: usize,
    volatile: &'a [u8],
    tail: usize,
    checksum: i32,
}

impl<'a> Claim<'a> {
    /// Returns the claim of a body with that checksum. `None` if the checksum is 0, which means that the broker
    /// computed none.
    pub fn of(body: &'a [u8], volatile: Range<usize>, checksum: i32) -> Option<Claim<'a>> {
        let tail = body.len().checked_sub(volatile.end)?;
        let claim = Claim { head: volatile.start, volatile: body.get(volatile)?, tail, checksum };
        (checksum != 0).then_some(claim)
    }

    fn fits(&self, fingerprint: &Fingerprint) -> bool {
        (self.head, self.tail) == (fingerprint.head.length, fingerprint.tail.length)
            && checksum(fingerprint.whole(self.volatile)) == self.checksum
    }
}

/// Java's checksum of a body with that CRC-32.
pub fn checksum(crc: u32) -> i32 {
    (crc & 0x7FFF_FFFF) as i32
}

/// A live instance, as of its last registration with changes.
pub(crate) struct LiveBroker {
    /// Version of its topic table.
    pub version: DataVersion,
    /// Address from which slaves copy the log.
    pub ha_addr: String,
    /// Milliseconds that it may be silent.
    pub timeout_millis: i64,
    /// Its connection.
    pub link: Link,
    /// Time of the last sign of life, on the table's clock.
    last_update: AtomicI64,
    /// True while the entry is being removed.
    gone: AtomicBool,
    /// Fingerprints of the bodies of this version whose content the tables have. The flag is true if their
    /// topics were taken as well.
    seen: Mutex<Vec<(Fingerprint, bool)>>,
}

impl LiveBroker {
    /// Remembers a body.
    pub(crate) fn remember(&self, fingerprint: Fingerprint, with_topics: bool) {
        let mut seen = self.seen.lock();
        seen.retain(|(known, _)| *known != fingerprint);
        if seen.len() < MAX_SEEN {
            seen.push((fingerprint, with_topics));
        }
    }

    /// Copies the remembered bodies of another entry with the same version.
    pub(crate) fn remember_all(&self, other: &LiveBroker) {
        let known = other.seen.lock().clone();
        self.seen.lock().extend(known);
    }

    /// Whether this body was seen, including its topics if `want_topics`.
    pub(crate) fn has_seen(&self, fingerprint: Fingerprint, want_topics: bool) -> bool {
        self.seen.lock().iter().any(|(known, with_topics)| *known == fingerprint && (*with_topics || !want_topics))
    }

    /// Whether a body that matches the claim was seen, including its topics if `want_topics`.
    pub(crate) fn has_seen_claim(&self, claim: &Claim<'_>, want_topics: bool) -> bool {
        self.seen.lock().iter().any(|(known, with_topics)| (*with_topics || !want_topics) && claim.fits(known))
    }

    /// Forgets all bodies, because something other than this instance's registration changed the tables.
    pub(crate) fn forget(&self) {
        self.seen.lock().clear();
    }
}

/// All live instances.
pub(crate) struct LiveTable {
    table: RwLock<HashMap<Instance, Arc<LiveBroker>>>,
    /// The open connections on which an instance has registered. Each client's disconnect is looked up here.
    links: RwLock<HashSet<u64>>,
    start: Instant,
}

impl Default for LiveTable {
    fn default() -> Self {
        LiveTable { table: RwLock::default(), links: RwLock::default(), start: Instant::now() }
    }
}

impl LiveTable {
    /// Returns milliseconds on a monotonic clock.
    fn now(&self) -> i64 {
        i64::try_from(self.start.elapsed().as_millis()).unwrap_or(i64::MAX)
    }

    /// Returns the number of instances.
    pub(crate) fn count(&self) -> usize {
        self.table.read().len()
    }

    /// The entry of an instance.
    pub(crate) fn find(&self, instance: &Instance) -> Option<Arc<LiveBroker>> {
        self.table.read().get(instance).cloned()
    }

    /// Adds an instance that just registered; returns the previous entry.
    pub(crate) fn enter(
        &self,
        instance: Instance,
        version: DataVersion,
        ha_addr: &str,
        timeout_millis: i64,
        link: Link,
    ) -> (Arc<LiveBroker>, Option<Arc<LiveBroker>>) {
        self.links.write().insert(link.id());
        let entry = Arc::new(LiveBroker {
            version,
            ha_addr: ha_addr.to_owned(),
            timeout_millis,
            link,
            last_update: AtomicI64::new(self.now()),
            gone: AtomicBool::new(false),
            seen: Mutex::default(),
        });
        let former = self.table.write().insert(instance, entry.clone());
        (entry, former)
    }

    /// Returns whether an instance has registered on a connection that is not forgotten.
    pub(super) fn has_link(&self, link: u64) -> bool {
        self.links.read().contains(&link)
    }

    /// Forgets a closed connection.
    pub(super) fn forget_link(&self, link: u64) {
        self.links.write().remove(&link);
    }

    /// Stores the time of a sign of life. Returns false if the entry is being removed.
    pub(crate) fn touch(&self, entry: &LiveBroker) -> bool {
        entry.last_update.store(self.now(), Ordering::SeqCst);
        !entry.gone.load(Ordering::SeqCst)
    }

    /// Removes an instance.
    pub(crate) fn remove(&self, instance: &Instance) -> Option<Arc<LiveBroker>> {
        let entry = self.table.write().remove(instance)?;
        entry.gone.store(true, Ordering::SeqCst);
        Some(entry)
    }

    /// Removes an instance if `entry` is still its entry and `condition` still holds after the entry was
    /// marked. From the mark on, [`touch`](Self::touch) reports the removal.
    pub(crate) fn remove_if(
        &self,
        instance: &Instance,
        entry: &Arc<LiveBroker>,
        condition: impl Fn(&LiveBroker) -> bool,
    ) -> bool {
        let mut table = self.table.write();
        if !table.get(instance).is_some_and(|now| Arc::ptr_eq(now, entry)) {
            return false;
        }
        entry.gone.store(true, Ordering::SeqCst);
        if condition(entry) {
            table.remove(instance);
            return true;
        }
        entry.gone.store(false, Ordering::SeqCst);
        false
    }

    /// Stores the present time as that of the last sign of life of all instances.
    pub(crate) fn touch_all(&self) {
        for entry in self.table.read().values() {
            self.touch(entry);
        }
    }

    /// Whether an entry was silent for longer than its limit.
    pub(crate) fn is_expired(&self, entry: &LiveBroker) -> bool {
        entry.last_update.load(Ordering::SeqCst).saturating_add(entry.timeout_millis) < self.now()
    }

    /// Returns the instances for which `condition` holds.
    pub(crate) fn select(&self, condition: impl Fn(&LiveBroker) -> bool) -> Vec<(Instance, Arc<LiveBroker>)> {
        let table = self.table.read();
        table.iter().filter(|(_, entry)| condition(entry)).map(|(key, entry)| (key.clone(), entry.clone())).collect()
    }

    /// Makes the name server parse the next registration of the instances at these addresses; `None`: of all.
    pub(crate) fn forget_all(&self, addrs: Option<&BTreeMap<i64, String>>) {
        for (instance, entry) in self.table.read().iter() {
            if addrs.is_none_or(|addrs| addrs.values().any(|addr| *addr == instance.addr)) {
                entry.forget();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refresh_during_a_removal_keeps_the_entry_or_fails() {
        let live = LiveTable::default();
        let instance = Instance::new("c", "a:1");
        let (entry, _) = live.enter(instance.clone(), DataVersion::default(), "", -1, Link::numbered(1));
        let silent = |entry: &LiveBroker| entry.last_update.load(Ordering::SeqCst) == i64::MIN;
        entry.last_update.store(i64::MIN, Ordering::SeqCst);
        // The refresh comes between the selection of the entry and its removal.
        assert!(live.touch(&entry));
        assert!(!live.remove_if(&instance, &entry, silent));
        assert!(live.touch(&entry), "the entry is whole again");
        entry.last_update.store(i64::MIN, Ordering::SeqCst);
        assert!(live.remove_if(&instance, &entry, silent));
        assert!(!live.touch(&entry), "a late refresh sees the removal");
        assert!(live.find(&instance).is_none());
    }

    #[test]
    fn a_fingerprint_excludes_the_volatile_part() {
        let (fingerprint, crc) = Fingerprint::of(b"head 1 tail", 5..6);
        let (same, other_crc) = Fingerprint::of(b"head 2 tail", 5..6);
        assert_eq!(fingerprint, same);
        assert_eq!((crc, other_crc), (crc32fast::hash(b"head 1 tail"), crc32fast::hash(b"head 2 tail")));
        assert_ne!(fingerprint, Fingerprint::of(b"head 1 tale", 5..6).0);
        assert_ne!(fingerprint, Fingerprint::of(b"head 1 tail", 0..0).0);
        assert_eq!(Fingerprint::of(b"", 0..0).1, 0);
    }

    #[test]
    fn a_claim_matches_only_its_body() {
        let (fingerprint, _) = Fingerprint::of(b"head 1 tail", 5..6);
        let claim = |body: &'static [u8], of: &[u8]| Claim::of(body, 5..6, checksum(crc32fast::hash(of))).unwrap();
        assert!(claim(b"head 2 tail", b"head 2 tail").fits(&fingerprint));
        assert!(!claim(b"head 2 tail", b"head 1 tail").fits(&fingerprint), "the checksum of another volatile part");
        assert!(!claim(b"head 2 tale", b"head 2 tale").fits(&fingerprint), "another content");
        assert!(!claim(b"head 2 tail.", b"head 2 tail").fits(&fingerprint), "another length");
        // The broker computed the checksum from the known body, so the tables are right.
        assert!(claim(b"head 2 tale", b"head 2 tail").fits(&fingerprint));
        assert!(Claim::of(b"head 1 tail", 5..6, 0).is_none() && Claim::of(b"head", 5..6, 1).is_none());
    }

    #[test]
    fn each_instance_has_its_own_expiry() {
        let live = LiveTable::default();
        live.enter(Instance::new("c", "a:1"), DataVersion::default(), "", -1, Link::numbered(1));
        live.enter(Instance::new("c", "b:1"), DataVersion::default(), "", 60_000, Link::numbered(2));
        let expired = live.select(|entry| live.is_expired(entry));
        assert_eq!(expired.len(), 1);
        assert_eq!(expired[0].0, Instance::new("c", "a:1"));
    }

    #[test]
    fn after_a_standstill_each_instance_has_its_whole_limit() {
        let live = LiveTable::default();
        let (entry, _) = live.enter(Instance::new("c", "a:1"), DataVersion::default(), "", 60_000, Link::numbered(1));
        entry.last_update.store(-60_001, Ordering::SeqCst);
        assert!(live.is_expired(&entry));
        live.touch_all();
        assert!(!live.is_expired(&entry));
    }
}
