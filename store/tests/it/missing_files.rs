//! Commit log files that an operator has left out of a copy, has removed, or puts back later.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use store::loss_mark::LossMark;
use store::{FileKind, Repair, Store};
use test_support::wait_for;

use crate::faults_support::{Dir, LOG_FILE, Message, check, config_at, made, messages, overwrite, send};

/// Moves the file with the last message and all later ones out of the log, and returns its offset and its new path.
fn take_newest_file(dir: &Dir, known: &[Message]) -> (u64, PathBuf) {
    let base = known.last().unwrap().phys / LOG_FILE * LOG_FILE;
    let _ = fs::remove_file(dir.log_file(base + LOG_FILE));
    fs::rename(dir.log_file(base), dir.path("taken")).unwrap();
    (base, dir.path("taken"))
}

fn truncate(dir: &Dir, at: u64, flags: &[&str]) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_store-ctl"));
    let output = command.arg("truncate").arg(dir.root()).args(["--at", &at.to_string()]).args(flags).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Invalidates the part of the checkpoint that only FerroMQ writes, as a Java broker does.
fn close_by_java(dir: &Dir) {
    overwrite(&dir.path("checkpoint"), 4000, &[0; 96]);
}

fn has_loss_mark(dir: &Dir) -> bool {
    LossMark::new(&dir.root()).exists()
}

fn missing(store: &Store) -> Vec<(u64, u64)> {
    let findings = store.findings().into_iter().filter(|finding| finding.repair == Repair::FileMissing);
    findings.map(|finding| (finding.log_range.start, finding.log_range.end)).collect()
}

#[test]
fn a_log_without_its_newest_file_stops_startup_until_the_file_is_back() {
    let after_power_loss = made(false);
    after_power_loss.0.restart_machine();
    for (dir, known) in [made(true), made(false), after_power_loss] {
        let (base, taken) = take_newest_file(&dir, &known);
        let before = dir.contents();
        let error = dir.try_open().map(drop).unwrap_err().to_string();
        assert!(error.contains(&format!("{base:020}")) && error.contains(&format!("--at {base} --yes")), "{error}");
        assert_eq!(store::check::files(&config_at(&dir.root(), dir.conf())).unwrap_err().to_string(), error);
        truncate(&dir, base, &[]);
        assert!(dir.contents() == before);
        fs::rename(taken, dir.log_file(base)).unwrap();
        check("the file is back", &dir, &known, &[], &[]);
        assert!(!has_loss_mark(&dir));
    }
}

#[test]
fn the_remedy_gives_up_the_missing_files() {
    for (dir, known) in [made(true), made(false)] {
        let (base, _) = take_newest_file(&dir, &known);
        truncate(&dir, base, &["--yes"]);
        assert_eq!(dir.open().findings(), []);
        assert!(has_loss_mark(&dir));
        let (whole, gone) = known.split_at(known.partition_point(|message| message.phys < base));
        check("after the remedy", &dir, whole, gone, &[]);
    }
}

#[test]
fn a_file_that_is_put_back_after_a_startup_continues_the_log() {
    for is_closed_by_java in [false, true] {
        let (dir, known) = made(true);
        let (base, taken) = take_newest_file(&dir, &known);
        if is_closed_by_java {
            close_by_java(&dir);
            assert_eq!(missing(&dir.open()), [(base, known.last().unwrap().end())]);
        } else {
            truncate(&dir, base, &["--yes"]);
        }
        for _ in 0..2 {
            assert_eq!(messages(&dir.open()), known[..known.partition_point(|message| message.phys < base)]);
        }
        assert!(has_loss_mark(&dir));
        fs::rename(taken, dir.log_file(base)).unwrap();
        check("the file is back", &dir, &known, &[], &[]);
    }
}

#[test]
fn a_file_that_does_not_continue_the_log_is_set_aside() {
    let (other, _) = made(true);
    let late = fs::read(other.log_file(LOG_FILE)).unwrap();
    let dir = Dir::new();
    send(&dir.open(), "T", 0, "key", b"body");
    fs::write(dir.log_file(LOG_FILE), &late).unwrap();
    assert_eq!(messages(&dir.open()).len(), 1);
    let saved = fs::read_dir(dir.path("commitlog-cut")).unwrap().map(|entry| fs::read(entry.unwrap().path()).unwrap());
    assert!(saved.eq([late]));
}

#[test]
fn a_missing_middle_file_is_a_finding_with_its_messages() {
    let (dir, known) = made(true);
    fs::rename(dir.log_file(LOG_FILE), dir.path("taken")).unwrap();
    let store = dir.open();
    assert_eq!(missing(&store), [(LOG_FILE, 2 * LOG_FILE)]);
    let finding = store.findings().remove(0);
    let named: i64 = finding.messages.iter().map(|range| range.offsets.end - range.offsets.start).sum();
    assert_eq!(named as usize, known.iter().filter(|message| message.phys / LOG_FILE == 1).count());
    assert_eq!((finding.path, store.finding_counts(FileKind::CommitLog).found), (dir.log_file(LOG_FILE), 1));
    drop(store);
    fs::rename(dir.path("taken"), dir.log_file(LOG_FILE)).unwrap();
    let store = dir.open();
    assert_eq!((messages(&store), store.findings()), (known, Vec::new()));
}

#[test]
fn a_first_file_that_is_removed_at_runtime_is_reported_and_counts_as_expired() {
    let dir = made(true).0.with("cleanResourceInterval=1000\ndeleteWhen=\n");
    let store = dir.open();
    fs::remove_file(dir.log_file(0)).unwrap();
    wait_for("the finding", || missing(&store) == [(0, LOG_FILE)]);
    store.delete_expired_files();
    wait_for("retention", || store.log_range().start == LOG_FILE && missing(&store).is_empty());
    assert_eq!(store.finding_counts(FileKind::CommitLog).found, 1);
}

#[test]
fn a_store_that_starts_without_its_log_marks_the_loss_and_reports_no_repair() {
    for (dir, _) in [made(true), made(false)] {
        for name in ["commitlog", "consumequeue"] {
            fs::remove_dir_all(dir.path(name)).unwrap();
        }
        assert_eq!(dir.open().findings(), []);
        assert!(has_loss_mark(&dir));
        // The checkpoint no longer claims the lost log.
        LossMark::new(&dir.root()).remove().unwrap();
        send(&dir.open(), "T", 0, "key", b"body");
        assert_eq!(messages(&dir.open()).len(), 1);
        assert!(!has_loss_mark(&dir));
    }
}

#[test]
fn a_log_that_is_cut_at_or_before_the_end_of_a_file_opens() {
    let (dir, known) = made(true);
    for offset in [2 * LOG_FILE, LOG_FILE + 5000, LOG_FILE] {
        let end = store::cut_log(&config_at(&dir.root(), dir.conf()), offset).unwrap();
        let _ = fs::remove_file(dir.log_file(offset.next_multiple_of(LOG_FILE)));
        let (whole, gone) = known.split_at(known.partition_point(|message| message.phys < end));
        assert_eq!(dir.open().findings(), []);
        check(&format!("cut at {offset}"), &dir.copy(), whole, gone, &[]);
    }
}
