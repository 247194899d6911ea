use std::fs;

use super::entry::HEAD;
use super::*;
use crate::record::{NewRecord, Version, crc32};
use crate::unit::Unit;

const FILE: usize = 4096;

/// Writes the files of a member.
struct Group {
    dir: tempfile::TempDir,
    files: Vec<(u64, Vec<u8>)>,
    next: EntryId,
}

impl Group {
    /// A member whose log begins with the file at an offset, at an index.
    fn new(base: u64, index: i64) -> Group {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("dledger-n0/data")).unwrap();
        fs::write(
            dir.path().join("broker.conf"),
            "mappedFileSizeConsumeQueue=2000\nmaxHashSlotNum=31\nmaxIndexNum=100\n",
        )
        .unwrap();
        Group { dir, files: vec![(base, Vec::new())], next: EntryId { term: 1, index } }
    }

    fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Adds a message with an offset in queue 0 of a topic.
    fn add(&mut self, topic: &str, queue_offset: i64) {
        let host = ([127, 0, 0, 1], 1).into();
        let mut record = NewRecord {
            version: Version::V1,
            body_crc: crc32(&[7; 300]),
            queue_id: 0,
            flag: 0,
            queue_offset,
            phys_offset: 0,
            sys_flag: 0,
            born_timestamp: 1,
            born_host: host,
            store_timestamp: 1_700_000_000_000 + self.next.index,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body: &[7; 300],
            topic,
            properties: b"",
            crc_property: false,
            hidden_checksum: None,
        };
        let len = HEAD + record.encoded_len();
        if self.files.last().unwrap().1.len() + len + 8 > FILE {
            let (base, file) = self.files.last_mut().unwrap();
            let rest = (FILE - file.len()) as i32;
            file.extend([(-1i32).to_be_bytes(), rest.to_be_bytes()].concat());
            let base = *base + FILE as u64;
            self.files.push((base, Vec::new()));
        }
        let (base, file) = self.files.last_mut().unwrap();
        let at = *base + file.len() as u64;
        record.phys_offset = (at + HEAD as u64) as i64;
        file.extend([1i32.to_be_bytes(), (len as i32).to_be_bytes()].concat());
        file.extend([self.next.index, self.next.term, at as i64].map(i64::to_be_bytes).concat());
        file.extend([0, 0, 0, (len - HEAD) as i32].map(i32::to_be_bytes).concat());
        let begin = file.len();
        file.resize(begin + len - HEAD, 0);
        record.encode(&mut file[begin..]);
        self.next.index += 1;
    }

    /// Writes the files, and how many entries the group has acknowledged.
    fn save(&self, committed: i64) -> &Group {
        let dir = self.path().join("dledger-n0");
        for (base, bytes) in &self.files {
            let mut bytes = bytes.clone();
            bytes.resize(FILE, 0);
            fs::write(dir.join(format!("data/{base:020}")), bytes).unwrap();
        }
        fs::write(dir.join("checkpoint"), format!("committedIndex={committed}\nendIndex={committed}\n")).unwrap();
        self
    }

    fn convert(&self, to: &Path, others: &[PathBuf]) -> Result<String, String> {
        let mut out = Vec::new();
        let run = FromDledger { from: self.path(), to, others, conf: None };
        from_dledger(&run, &mut |_, _| (), &mut out).map_err(|error| error.to_string())?;
        Ok(String::from_utf8(out).unwrap())
    }

    /// The offsets of a topic's queue, as a broker finds them in a new store.
    fn queue(&self, to: &Path, topic: &str) -> Option<(i64, i64)> {
        let config = MessageStoreConfig {
            store_path_root_dir: to.to_str().unwrap().to_owned(),
            mapped_file_size_commit_log: FILE as i32,
            flush_disk_type: config::FlushDiskType::Async,
            ..configuration(self.path(), None).unwrap()
        };
        let (config, store_host) = (Arc::new(Live::new(config)), ([127, 0, 0, 1], 1).into());
        let store = Store::open(StoreOptions::new(config, store_host)).unwrap();
        store.queue(topic, 0).map(|queue| (queue.min_offset(), queue.max_offset()))
    }
}

fn assert_refused(result: Result<String, String>, why: &str) {
    let error = result.unwrap_err();
    assert!(error.contains(why), "{error}");
}

#[test]
fn queues_are_those_of_the_member() {
    // The first two files have expired.
    let mut group = Group::new(2 * FILE as u64, 20);
    (0..30).for_each(|number| group.add(["Gone", "T"][number % 2], 100 + number as i64 / 2));
    let queue = group.path().join("consumequeue/Old/0");
    fs::create_dir_all(&queue).unwrap();
    let units = [1000, 2000].map(|phys| Unit { phys, size: 200, tags_code: 0 }.encode()).concat();
    fs::write(queue.join(format!("{:020}", 4000)), [units, vec![0; 1960]].concat()).unwrap();
    fs::create_dir(group.path().join("config")).unwrap();
    fs::write(group.path().join("config/topics.json"), r#"{"topicConfigTable":{"T":{},"Old":{}}}"#).unwrap();
    let to = tempfile::tempdir().unwrap();
    group.save(49).convert(to.path(), &[]).unwrap();
    let queues = ["T", "Old", "Gone"].map(|topic| group.queue(to.path(), topic));
    assert_eq!(queues, [Some((100, 115)), Some((202, 202)), None]);
    // The next message of a queue without messages.
    group.add("Old", 202);
    group.save(50).convert(to.path(), &[]).unwrap();
    assert_eq!(group.queue(to.path(), "Old"), Some((202, 203)));
}

#[test]
fn a_running_member_gives_what_is_acknowledged() {
    let mut group = Group::new(0, 0);
    (0..30).for_each(|number| group.add("T", number));
    let to = tempfile::tempdir().unwrap();
    let lock = StoreLock::take(group.save(20).path()).unwrap();
    let said = group.convert(to.path(), &[]).unwrap();
    assert!(
        said.contains("21 messages copied, up to term 1, index 20") && said.contains("run the command again"),
        "{said}"
    );
    drop(lock);
    let said = group.convert(to.path(), &[]).unwrap();
    assert!(said.contains(" 9 messages copied, up to term 1, index 29"), "{said}");
    assert!(said.contains("controllerAddr and minInSyncReplicas=2"), "{said}");
    assert_eq!(group.queue(to.path(), "T"), Some((0, 30)));
    assert!(group.convert(to.path(), &[]).unwrap().contains(" 0 messages copied"));
}

#[test]
fn the_member_with_the_last_entry_is_named() {
    let (mut long, mut new) = (Group::new(0, 0), Group::new(0, 0));
    (0..20).for_each(|number| long.add("T", number));
    (0..5).for_each(|number| new.add("T", number));
    new.next.term = 2;
    new.add("T", 5);
    let to = tempfile::tempdir().unwrap();
    let others = [new.save(5).path().to_owned()];
    assert_refused(
        long.save(4).convert(to.path(), &others),
        &format!("that of {} is term 2, index 5", others[0].display()),
    );
    assert_eq!(fs::read_dir(to.path()).unwrap().count(), 0);
    let lock = StoreLock::take(long.path()).unwrap();
    let others = [long.path().to_owned()];
    assert_refused(new.convert(to.path(), &others), "stop all members");
    drop(lock);
    new.convert(to.path(), &others).unwrap();
}

#[test]
fn only_its_own_stores_are_written() {
    let mut group = Group::new(0, 0);
    (0..20).for_each(|number| group.add("T", number));
    let to = tempfile::tempdir().unwrap();
    fs::write(to.path().join("notes"), "").unwrap();
    assert_refused(group.save(19).convert(to.path(), &[]), "not of from-dledger");
    fs::remove_file(to.path().join("notes")).unwrap();
    group.convert(to.path(), &[]).unwrap();
    // The end of the log was not acknowledged, and another leader has replaced it.
    let mut other = Group::new(0, 0);
    (0..19).for_each(|number| other.add("T", number));
    other.next.term = 2;
    (19..25).for_each(|number| other.add("T", number));
    assert_refused(other.save(24).convert(to.path(), &[]), "does not go on");
    // A shorter log.
    let mut short = Group::new(0, 0);
    (0..10).for_each(|number| short.add("T", number));
    assert_refused(short.save(9).convert(to.path(), &[]), "messages that the member lacks");
    // Files that the next run needs have expired.
    let mut later = Group::new(40 * FILE as u64, 400);
    later.add("T", 400);
    assert_refused(later.save(400).convert(to.path(), &[]), "has deleted messages");
    assert!(group.convert(to.path(), &[]).unwrap().contains(" 0 messages copied"));
    fs::remove_dir_all(to.path().join("commitlog")).unwrap();
    assert_refused(group.convert(to.path(), &[]), "cannot find the commit log");
    fs::remove_dir_all(to.path().join("consumequeue")).unwrap();
    assert_refused(group.convert(to.path(), &[]), "missing here");
}

#[test]
fn a_damaged_message_ends_the_log_unless_it_was_acknowledged() {
    let mut group = Group::new(0, 0);
    (0..20).for_each(|number| group.add("T", number));
    let file = group.save(15).path().join("dledger-n0/data").join(format!("{FILE:020}"));
    let sound = fs::read(&file).unwrap();
    let (len, to) = (group.files[1].1.len() / 9, tempfile::tempdir().unwrap());
    let damage = |entry: usize| {
        let mut bytes = sound.clone();
        bytes[entry * len + 200] ^= 1;
        fs::write(&file, bytes).unwrap();
    };
    damage(3);
    assert_refused(
        group.convert(to.path(), &[]),
        "behind index 11 (the message of the entry (term 1, index 12) is damaged",
    );
    damage(8);
    let said = group.convert(to.path(), &[]).unwrap();
    assert!(
        said.contains("5 messages copied, up to term 1, index 16") && said.contains("index 17) is damaged"),
        "{said}"
    );
    fs::write(&file, sound).unwrap();
    assert!(group.convert(to.path(), &[]).unwrap().contains(" 3 messages copied"));
    assert_eq!(group.queue(to.path(), "T"), Some((0, 20)));
}

#[test]
fn odd_directories() {
    let to = tempfile::tempdir().unwrap();
    let group = Group::new(0, 0);
    assert_refused(group.convert(to.path(), &[]), "no files");
    assert!(group.save(-1).convert(to.path(), &[]).unwrap().contains("an empty log"));
    fs::create_dir(group.path().join("dledger-n1")).unwrap();
    assert_refused(group.convert(to.path(), &[]), "--conf");
    let empty = tempfile::tempdir().unwrap();
    assert!(last_entry(empty.path(), None).unwrap_err().to_string().contains("no DLedger log"));
}
