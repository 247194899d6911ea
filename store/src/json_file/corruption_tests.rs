//! A corrupt file gives the last saved text or an error, and an edited file counts.

use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;

use super::*;
use crate::error::StoreError;

const OLD: &str = r#"{"offsetTable":{"T@G":{0:50}}}"#;
const NEW: &str = r#"{"offsetTable":{"T@G":{0:100}}}"#;
const ROTTEN: &str = r#"{"offsetTable":{"T@G":{0:900}}}"#;

struct Saved {
    directory: tempfile::TempDir,
}

impl Saved {
    fn of(texts: &[&str]) -> Saved {
        let saved = Saved { directory: tempfile::tempdir().unwrap() };
        texts.iter().for_each(|text| saved.open().save(text).unwrap());
        saved
    }

    fn open(&self) -> JsonFile {
        JsonFile::new(self.path(""))
    }

    fn path(&self, suffix: &str) -> PathBuf {
        self.directory.path().join(format!("table.json{suffix}"))
    }

    fn read(&self, suffix: &str) -> String {
        fs::read_to_string(self.path(suffix)).unwrap()
    }

    fn edit(&self, suffix: &str, text: &str) {
        fs::write(self.path(suffix), text).unwrap();
    }

    /// Changes the bytes and keeps the modification time, as a disk does.
    fn rot(&self, suffix: &str, bytes: impl AsRef<[u8]>) {
        let mut file = File::options().write(true).open(self.path(suffix)).unwrap();
        let modified = file.metadata().unwrap().modified().unwrap();
        file.write_all(bytes.as_ref()).unwrap();
        file.set_modified(modified).unwrap();
    }

    fn remove(&self, suffix: &str) {
        fs::remove_file(self.path(suffix)).unwrap();
    }

    #[track_caller]
    fn assert_loads(&self, text: &str, source: Source) {
        assert_eq!(self.open().load().unwrap(), Loaded::Text { text: text.to_owned(), source });
    }

    fn findings(&self) -> Vec<PathBuf> {
        corrupt_files(self.directory.path()).into_iter().map(|(path, _)| path).collect()
    }
}

#[test]
fn a_flipped_offset_is_not_believed() {
    let saved = Saved::of(&[OLD, NEW]);
    saved.assert_loads(NEW, Source::Main);
    assert!(saved.findings().is_empty());
    saved.rot("", ROTTEN);
    (0..2).for_each(|_| saved.assert_loads(NEW, Source::Backup));
    assert_eq!(saved.findings(), [saved.path("")]);
    assert_eq!(saved.read(""), ROTTEN, "a load changes nothing");

    saved.open().save("{}").unwrap();
    assert_eq!([saved.read(""), saved.read(".bak"), saved.read(".damaged")], ["{}", OLD, ROTTEN]);
    saved.edit("", "{");
    saved.assert_loads("{}", Source::Backup);
}

#[test]
fn a_flipped_queue_count_is_not_believed() {
    let topics = r#"{"topicConfigTable":{"T":{"readQueueNums":6}}}"#;
    let saved = Saved::of(&[topics]);
    saved.rot("", topics.replace('6', "2"));
    saved.assert_loads(topics, Source::Backup);
}

#[test]
fn a_zeroed_page_does_not_lose_the_last_topic() {
    let topics = |last: &str| format!(r#"{{"{}":{{}}{last}}}"#, "T".repeat(9000));
    let saved = Saved::of(&[&topics(""), &topics(r#","New":{}"#)]);
    saved.rot("", [0; 4096]);
    saved.assert_loads(&topics(r#","New":{}"#), Source::Backup);
}

#[test]
fn a_flip_in_any_one_file_gives_the_last_text() {
    let saved = Saved::of(&[OLD, NEW]);
    for suffix in ["", ".copy", ".bak"] {
        let intact = saved.read(suffix);
        for (at, bit) in (0..intact.len()).flat_map(|at| (0..8).map(move |bit| (at, bit))) {
            let mut bytes = intact.clone().into_bytes();
            bytes[at] ^= 1 << bit;
            saved.rot(suffix, bytes);
            saved.assert_loads(NEW, if suffix.is_empty() { Source::Backup } else { Source::Main });
        }
        saved.rot(suffix, intact);
    }
}

#[test]
fn an_edit_right_after_a_save_counts() {
    let saved = Saved::of(&[]);
    for _ in 0..10 {
        saved.open().save(NEW).unwrap();
        saved.edit("", ROTTEN);
        saved.assert_loads(ROTTEN, Source::Main);
    }
    assert_eq!(saved.read(".bak"), ROTTEN);
    assert!(saved.findings().is_empty());
}

#[test]
fn a_rejected_edit_gives_the_copy_and_never_becomes_the_backup() {
    let saved = Saved::of(&[OLD, NEW]);
    saved.edit("", "{typo}");
    let file = saved.open();
    let loaded = file.load_with(|text| if text.contains("typo") { Err("a typo".to_owned()) } else { Ok(()) });
    assert_eq!(loaded.unwrap(), Parsed::Text { text: NEW.to_owned(), value: (), source: Source::Backup });
    file.save("{}").unwrap();
    assert_eq!([saved.read(".bak"), saved.read(".damaged")], [OLD, "{typo}"]);
}

#[test]
fn a_copy_from_before_javas_saves_is_not_used() {
    let saved = Saved::of(&[OLD, NEW]);
    saved.edit(".bak", "[3]");
    saved.edit("", "[4]");
    saved.assert_loads("[4]", Source::Main);
    saved.edit("", "[4");
    saved.assert_loads("[3]", Source::Backup);
    assert!(saved.findings().is_empty());
}

#[test]
fn the_copy_survives_a_move_that_changes_all_times() {
    let saved = Saved::of(&[OLD, NEW]);
    for suffix in ["", ".copy", ".bak"] {
        saved.edit(suffix, &saved.read(suffix));
    }
    saved.assert_loads(NEW, Source::Main);
    saved.rot("", [0; 4]);
    saved.assert_loads(NEW, Source::Backup);
}

#[test]
fn with_a_corrupt_copy_the_operator_decides() {
    for in_header in [false, true] {
        let saved = Saved::of(&[OLD, NEW]);
        saved.rot(".copy", if in_header { "x".to_owned() } else { saved.read(".copy").replace(NEW, ROTTEN) });
        saved.rot("", if in_header { "x" } else { ROTTEN });
        let error = saved.open().load().unwrap_err();
        assert!(matches!(&error, StoreError::Corrupt { path, .. } if *path == saved.path("")), "{error}");
        assert!(error.to_string().contains("table.json.bak"), "{error}");
        fs::copy(saved.path(".bak"), saved.path("")).unwrap();
        saved.assert_loads(OLD, Source::Main);
    }
}

#[test]
fn a_lost_file_gives_the_copy_unless_the_backup_was_removed_too() {
    let saved = Saved::of(&[OLD, NEW]);
    saved.remove("");
    saved.assert_loads(NEW, Source::Backup);
    assert_eq!(saved.findings(), [saved.path("")]);
    saved.remove(".bak");
    assert_eq!(saved.open().load().unwrap(), Loaded::Missing);
}

#[test]
fn a_crash_between_the_renames_is_no_corruption() {
    for (texts, is_copy_torn) in [([OLD, NEW], false), ([OLD, NEW], true), ([NEW, NEW], false)] {
        let saved = Saved::of(&texts);
        saved.edit(".tmp", "{}");
        fs::rename(saved.path(""), saved.path(".bak")).unwrap();
        if is_copy_torn {
            saved.edit(".copy", "");
        }
        saved.assert_loads(NEW, Source::Backup);
        assert!(saved.findings().is_empty());
    }
}

#[test]
fn a_crash_while_a_corrupt_file_is_replaced_keeps_the_copy_usable() {
    let saved = Saved::of(&[NEW]);
    saved.rot("", ROTTEN);
    saved.open().keep_backup(None).unwrap();
    saved.assert_loads(NEW, Source::Backup);
}

#[test]
fn the_file_and_a_separate_backup_exist_in_the_middle_of_a_save() {
    let saved = Saved::of(&[OLD, NEW]);
    saved.open().keep_backup(None).unwrap();
    assert_eq!([saved.read(""), saved.read(".bak")], [NEW, OLD]);
    saved.open().save("{}").unwrap();
    assert_eq!([saved.read(""), saved.read(".bak")], ["{}", NEW]);
    assert!(!saved.path(".bak.tmp").exists());
}

#[test]
fn a_save_succeeds_without_its_copy() {
    let saved = Saved::of(&[]);
    fs::create_dir(saved.path(".copy")).unwrap();
    saved.open().save(NEW).unwrap();
    saved.assert_loads(NEW, Source::Main);
}

#[test]
fn the_copy_is_as_private_as_the_file() {
    let saved = Saved::of(&[OLD]);
    fs::set_permissions(saved.path(""), fs::Permissions::from_mode(0o600)).unwrap();
    saved.open().save(NEW).unwrap();
    assert_eq!(fs::metadata(saved.path(".copy")).unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
fn a_repair_restores_the_file_or_its_copy() {
    let damages: [fn(&Saved); 5] = [
        |saved| saved.rot("", ROTTEN),
        |saved| saved.remove(""),
        |saved| saved.remove(".copy"),
        |saved| saved.rot(".copy", saved.read(".copy").replace(NEW, ROTTEN)),
        |saved| saved.edit("", NEW),
    ];
    for damage in damages {
        let saved = Saved::of(&[OLD, NEW]);
        damage(&saved);
        let file = saved.open();
        file.load().unwrap();
        file.repair();
        assert_eq!([saved.read(""), saved.read(".bak")], [NEW, OLD]);
        saved.rot("", ROTTEN);
        saved.assert_loads(NEW, Source::Backup);
    }
}

#[test]
fn a_file_of_java_gets_a_copy_and_keeps_its_age() {
    let saved = Saved::of(&[]);
    saved.edit("", NEW);
    let modified = || fs::metadata(saved.path("")).unwrap().modified().unwrap();
    let (before, file) = (modified(), saved.open());
    file.load().unwrap();
    assert!(!saved.path(".copy").exists());
    file.repair();
    assert!(modified() < before);
    saved.rot("", ROTTEN);
    saved.assert_loads(NEW, Source::Backup);
}

#[test]
fn a_repair_does_not_undo_a_save() {
    let saved = Saved::of(&[NEW]);
    saved.rot("", ROTTEN);
    let file = saved.open();
    file.load().unwrap();
    file.save("{}").unwrap();
    file.repair();
    saved.assert_loads("{}", Source::Main);
}
