//! `store-ctl` with corrupt backups, and with stores that are corrupt or were truncated.

use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use store::Store;

use crate::backup::{LOG_FILE, Site, expire, figure, files, send};
use crate::compaction_support::try_send;
use crate::faults_support::{Message, message, messages};

const TOPICS: &str = r#"{"topicConfigTable":{"T":{},"U":{}}}"#;

impl Site {
    /// A closed store with 2 messages of `U` and 48 of `T` in three log files, and its messages in the log's order.
    fn filled() -> (Site, Vec<Message>) {
        let site = Site::new();
        let store = site.open("store");
        send(&store, "T", 25, b'a');
        send(&store, "U", 2, b'u');
        send(&store, "T", 23, b'b');
        let sent = messages(&store);
        store.close();
        (site, sent)
    }

    /// The exit code, and standard output and error.
    fn run(&self, arguments: &str) -> (i32, String) {
        let output = self.store_ctl("", arguments);
        (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    }

    fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), text).unwrap();
    }

    fn overwrite_log(&self, offset: u64, bytes: &[u8]) {
        let path = self.path(&format!("store/commitlog/{:020}", offset - offset % LOG_FILE));
        overwrite(&path, offset % LOG_FILE, bytes);
    }

    fn manifest(&self, number: u32) -> Value {
        let text = fs::read(self.path(&format!("backups/backup-{number:06}.json"))).unwrap();
        serde_json::from_slice::<Value>(&text).unwrap()["backup"].take()
    }

    fn chunk(&self, chunk: &Value) -> PathBuf {
        let crc32 = chunk["crc32"].as_u64().unwrap();
        self.path(&format!("backups/chunks/{crc32:08x}-{}-{}", chunk["len"], chunk["variant"]))
    }

    /// The first chunk of a log file in the first backup.
    fn log_chunk(&self, file: usize) -> PathBuf {
        self.chunk(&self.manifest(1)["commitLog"]["files"][file][0])
    }

    fn file_chunk(&self, path: &str) -> PathBuf {
        let manifest = self.manifest(1);
        let file = manifest["files"].as_array().unwrap().iter().find(|file| file["path"] == path);
        self.chunk(&file.unwrap()["chunks"][0])
    }

    /// Gives the first backup a file, as an earlier release may have.
    fn add_to_backup(&self, path: &str, parts: &[&str]) {
        let mut backup = self.manifest(1);
        let chunks = parts.iter().map(|part| {
            let chunk = json!({"crc32": crc32fast::hash(part.as_bytes()), "len": part.len(), "variant": 0});
            fs::write(self.chunk(&chunk), part).unwrap();
            chunk
        });
        let (chunks, modified) = (Vec::from_iter(chunks), json!({"secs_since_epoch": 1, "nanos_since_epoch": 0}));
        let file =
            json!({"path": path, "len": parts.concat().len(), "mode": 0o600, "modified": modified, "chunks": chunks});
        backup["files"].as_array_mut().unwrap().push(file);
        let text = json!({"format": 1, "crc32": crc32fast::hash(backup.to_string().as_bytes()), "backup": backup});
        self.write("backups/backup-000001.json", &text.to_string());
    }

    fn backups(&self) -> Vec<u64> {
        self.run("list-backups backups").1.lines().map(|line| figure(line, "backup")).collect()
    }

    /// Restores with `--salvage`, and returns what is listed as lost.
    fn salvage(&self) -> Vec<String> {
        let (code, said) = self.run("restore backups new --salvage");
        assert_eq!(code, 1, "{said}");
        said.lines().filter_map(|line| line.strip_prefix("lost: ")).map(str::to_owned).collect()
    }
}

fn overwrite(path: &Path, at: u64, bytes: &[u8]) {
    File::options().write(true).open(path).unwrap().write_all_at(bytes, at).unwrap();
}

fn without(sent: &[Message], lost: &Range<u64>) -> Vec<Message> {
    sent.iter().filter(|message| !lost.contains(&message.phys)).cloned().collect()
}

fn lost_log(range: &Range<u64>) -> String {
    format!("the commit log from {} to {}", range.start, range.end)
}

fn next_offsets(store: &Store) -> [i64; 2] {
    ["T", "U"].map(|topic| try_send(store, topic, 0, "k", "new").unwrap())
}

#[test]
fn salvage_keeps_the_intact_records_of_a_corrupt_chunk() {
    let (site, sent) = Site::filled();
    site.backup();
    overwrite(&site.log_chunk(0), sent[5].phys + 1000, b"rot");
    let (code, said) = site.run("restore backups failed");
    assert!(code == 2 && said.contains("chunks/") && said.contains("--salvage"), "{said}");
    let lost = sent[5].phys..sent[6].phys;
    assert_eq!(site.salvage(), [&lost_log(&lost), "topic T queue 0 offset 5"]);
    let store = site.open("new");
    assert_eq!((messages(&store), next_offsets(&store)), (without(&sent, &lost), [48, 2]));
}

#[test]
fn salvage_goes_on_after_a_missing_chunk() {
    let (site, sent) = Site::filled();
    site.backup();
    fs::remove_file(site.log_chunk(1)).unwrap();
    assert!(site.try_restore("failed", None).unwrap_err().to_string().contains("--salvage"));
    let lost = LOG_FILE..2 * LOG_FILE;
    assert_eq!(
        site.salvage(),
        [&lost_log(&lost), "topic T queue 0 offsets 20 to 37", "topic U queue 0 offsets 0 to 1"]
    );
    let store = site.open("new");
    assert_eq!((messages(&store), next_offsets(&store)), (without(&sent, &lost), [48, 2]));
}

#[test]
fn salvage_keeps_the_queue_ends_when_the_end_of_the_log_is_lost() {
    let (site, sent) = Site::filled();
    site.backup();
    File::options().write(true).open(site.log_chunk(1)).unwrap().set_len(sent[23].phys - LOG_FILE + 500).unwrap();
    fs::remove_file(site.log_chunk(2)).unwrap();
    let lost = sent[23].phys..sent[49].phys + sent[49].size;
    assert_eq!(
        site.salvage(),
        [&lost_log(&lost), "topic T queue 0 offsets 23 to 47", "topic U queue 0 offsets 0 to 1"]
    );
    assert_eq!(messages(&site.open("new")), without(&sent, &lost));
    // A backup of that store keeps them too.
    assert_eq!(site.run("backup new again").0, 0);
    assert_eq!(site.run("restore again newer").0, 0);
    for name in ["new", "newer"] {
        assert_eq!(next_offsets(&site.open(name)), [48, 2], "{name}");
    }
}

#[test]
fn salvage_keeps_the_messages_before_a_lost_end_when_older_ones_have_expired() {
    let site = Site::new();
    let store = site.open("store");
    // The first message that stays is not the first of a queue file.
    send(&store, "U", 3, b'u');
    send(&store, "T", 27, b'a');
    expire(&store);
    let sent = messages(&store);
    store.close();
    site.backup();
    overwrite(&site.log_chunk(0), sent[9].phys - LOG_FILE + 1000, b"rot");
    assert_eq!(site.salvage()[1..], ["topic T queue 0 offset 26"]);
    let store = site.open("new");
    assert_eq!((messages(&store), next_offsets(&store)[0]), (sent[..9].to_vec(), 27));
}

#[test]
fn salvage_sets_corrupt_metadata_aside() {
    let (site, sent) = Site::filled();
    site.write("store/config/topics.json", &format!("{TOPICS} "));
    site.write("store/config/topics.json.bak", TOPICS);
    site.write("store/config/users/CURRENT", "MANIFEST-000001");
    site.write("store/config/users/000002.log", "a user is deleted");
    site.backup();
    assert_eq!(site.run("restore backups intact --salvage").0, 0);
    overwrite(&site.file_chunk("config/topics.json"), 22, b"X");
    fs::remove_file(site.file_chunk("config/users/000002.log")).unwrap();
    let expected =
        ["config/topics.json", "config/users"].map(|name| format!("{name}; what is left of it is in {name}.damaged"));
    assert_eq!(site.salvage(), expected);
    assert!(!site.path("new/config/topics.json").exists() && !site.path("new/config/users").exists());
    assert_eq!(fs::read_to_string(site.path("new/config/topics.json.bak")).unwrap(), TOPICS);
    assert_eq!(messages(&site.open("new")), sent);

    fs::remove_file(site.file_chunk("broker.conf")).unwrap();
    assert!(site.run("restore backups failed --salvage").1.contains("--conf"));
    assert_eq!(site.run("restore backups configured --salvage --conf broker.conf").0, 1);
    assert_eq!(messages(&site.open("configured")), sent);
}

#[test]
fn the_last_backup_before_a_truncation_stays_until_it_is_removed() {
    // The log stays shorter, or grows again.
    for (flags, new_messages) in [("", 0), ("--full", 0), ("", 60)] {
        let (site, sent) = Site::filled();
        site.backup();
        store::cut_log(&site.config("store"), sent[5].phys).unwrap();
        let store = site.open("store");
        send(&store, "T", new_messages, b'n');
        store.close();
        for _ in 0..3 {
            let (code, said) = site.run(&format!("backup store backups {flags}"));
            assert!(code == 0 && said.contains("backup 1 does not expire"), "{said}");
            assert!(said.contains("remove backups/backup-000001.json"), "{said}");
        }
        assert_eq!(site.backups(), [1, 3, 4]);
        assert!(site.run("list-backups backups").1.lines().next().unwrap().ends_with(" held=truncation"));
        assert_eq!(messages(&site.restore("old", Some(1))), sent);
        fs::remove_file(site.path("backups/backup-000001.json")).unwrap();
        assert!(!site.backup().contains("warning"));
        assert_eq!((site.backups(), files(&site.path("backups")).len()), (vec![4, 5], 4));
    }
}

#[test]
fn unusable_metadata_fails_a_backup() {
    let (site, _) = Site::filled();
    site.write("store/config/topics.json", "{\"topicConfigTable\0");
    assert!(site.backup_error().contains("topics.json: neither"));
    site.write("store/config/topics.json.bak", "{\"topicConfigTable\":{");
    assert!(site.backup_error().contains("topics.json: neither"));
    assert!(site.backups().is_empty());

    site.write("store/config/topics.json.bak", TOPICS);
    site.write("store/config/delayOffset.json", "");
    site.write("store/config/consumerOffset.json", "{\"offsetTable\":{\"T@G\":{0:7}}}");
    assert!(site.backup().contains("warning: config/topics.json is corrupt"));
    assert_eq!(site.verify(), 0);
    site.try_restore("new", None).unwrap();
    assert_eq!(fs::read_to_string(site.path("new/config/topics.json")).unwrap(), TOPICS);
}

#[test]
fn unusable_metadata_fails_a_verification() {
    let (site, _) = Site::filled();
    site.backup();
    site.add_to_backup("config/consumerOffset.json", &["{\"offsetTable\":", "{}}"]);
    assert_eq!(site.verify(), 0);
    site.add_to_backup("config/topics.json", &["{\"topicConfigTable\":", "{}"]);
    site.add_to_backup("config/topics.json.bak", &["\0\0"]);
    let (code, said) = site.run("verify-backup backups --trial-restore scratch");
    assert!(code == 1 && said.contains("config/topics.json: neither") && said.contains("errors=1"), "{said}");
    assert_eq!(site.salvage().len(), 2);
}

#[test]
fn sidecars_are_neither_backed_up_nor_restored() {
    const SIDECARS: [&str; 4] = ["config/topics.json.copy", "config/users/SYNCED", "config/acls/SYNCED", "scrub"];
    let (site, _) = Site::filled();
    site.write("store/config/topics.json", TOPICS);
    SIDECARS.iter().for_each(|name| site.write(&format!("store/{name}"), "old"));
    site.backup();
    let manifest = site.manifest(1).to_string();
    assert!(manifest.contains("config/topics.json") && !SIDECARS.iter().any(|name| manifest.contains(name)));
    SIDECARS[..3].iter().for_each(|name| site.add_to_backup(name, &["old"]));
    site.try_restore("new", None).unwrap();
    assert!(!SIDECARS[..3].iter().any(|name| site.path("new").join(name).exists()));
}

#[test]
fn a_corrupt_range_is_copied_and_listed() {
    let (site, sent) = Site::filled();
    // The first record, the end of a file, and a page before the checkpoint in the last file.
    site.overwrite_log(1000, b"rot");
    site.overwrite_log(sent[39].phys, &vec![0; (2 * LOG_FILE - sent[39].phys) as usize]);
    site.overwrite_log(sent[44].phys, &[0; 4096]);
    let corrupt = [0..sent[1].phys, sent[39].phys..2 * LOG_FILE, sent[44].phys..sent[46].phys];
    for number in 1..=2 {
        let report = site.backup();
        assert_eq!(figure(&report, "logEnd"), sent[49].phys + sent[49].size);
        assert_eq!(report.matches("warning").count(), 3, "{report}");
        assert!(report.contains(&format!("corrupt from 0 to {}", sent[1].phys)), "{report}");
        let log = &site.manifest(number)["commitLog"];
        assert_eq!(log["corrupt"], json!(corrupt));
        for (chunks, path) in log["files"].as_array().unwrap().iter().zip(files(&site.path("store/commitlog"))) {
            let chunks = chunks.as_array().unwrap().iter();
            let copy: Vec<u8> = chunks.flat_map(|chunk| fs::read(site.chunk(chunk)).unwrap()).collect();
            assert!(fs::read(path).unwrap().starts_with(&copy));
        }
    }
    let (code, said) = site.run("verify-backup backups");
    assert!(code == 1 && said.contains("errors=3"), "{said}");
}

#[test]
fn a_backup_with_a_corrupt_range_is_restored() {
    let (site, sent) = Site::filled();
    site.overwrite_log(sent[30].phys, &[0; 4096]);
    site.backup();
    let (lost, (code, said)) = (sent[30].phys..sent[32].phys, site.run("restore backups new"));
    assert!(code == 1 && said.contains("lost: topic T queue 0 offsets 28 to 29\n"), "{said}");
    let store = site.open("new");
    assert_eq!((messages(&store), next_offsets(&store)), (without(&sent, &lost), [48, 2]));
}

#[test]
fn the_last_backup_with_a_range_intact_stays_while_it_is_corrupt() {
    // The first record shows whether it is the same store, and the last chunk whether it was truncated.
    for (record, flags) in [(0, "--full"), (45, "")] {
        let (site, sent) = Site::filled();
        site.backup();
        site.backup();
        site.overwrite_log(sent[record].phys + 1000, b"rot");
        for _ in 0..3 {
            let (code, said) = site.run(&format!("backup store backups {flags}"));
            assert!(code == 0 && said.contains("backup 2 does not expire") && !said.contains("differs"), "{said}");
        }
        assert_eq!(site.backups(), [2, 4, 5]);
        assert_eq!(messages(&site.restore("old", Some(2))), sent);
        site.overwrite_log(sent[record].phys + 1000, if record == 0 { b"aaa" } else { b"bbb" });
        assert!(!site.backup().contains("warning"));
        assert_eq!(site.backups(), [5, 6]);
        assert_eq!(messages(&site.restore("repaired", None)), sent);
    }
}

#[test]
fn check_goes_on_in_the_next_file() {
    let (site, sent) = Site::filled();
    site.overwrite_log(sent[19].phys, &vec![0; (LOG_FILE - sent[19].phys) as usize]);
    site.overwrite_log(sent[26].phys + 1000, b"rot");
    let (code, said) = site.run("check store");
    assert_eq!((code, figure(&said, "errors"), figure(&said, "records")), (1, 2, 48), "{said}");
    assert!(said.contains("topic T queue 0 offset 19\n") && said.contains("topic U queue 0 offset 1\n"), "{said}");
    // Without its consume queue a record names itself.
    fs::remove_dir_all(site.path("store/consumequeue/U")).unwrap();
    assert!(site.run("check store").1.contains("topic U queue 0 offset 1\n"));
}

#[test]
fn check_verifies_the_crc_property() {
    let site = Site::new();
    site.configure("enabledAppendPropCRC=true\nmessageIndexEnable=false");
    let store = site.open("store");
    for _ in 0..5 {
        store.append(&store.queue_or_create("T", 0), &message(b"amount\x01100\x02", b"body")).unwrap();
    }
    store.catch_up();
    let second = messages(&store).remove(1);
    store.close();
    site.overwrite_log(second.phys + second.size - 24, b"9");
    for (key, errors) in [("enabledAppendPropCRC=true", 1), ("forceVerifyPropCRC=true", 1), ("", 0)] {
        site.configure(key);
        assert_eq!(figure(&site.run("check store").1, "errors"), errors, "{key}");
    }
    fs::remove_file(site.path("broker.conf")).unwrap();
    let (code, said) = site.run("check store");
    assert!(code == 1 && said.contains("affects topic T queue 0 offset 1\n"), "{said}");
}
