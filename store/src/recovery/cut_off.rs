//! Recovery moves the bytes behind the end of the log to separate files. Their directory is next to that of the log
//! files and has the same name with `-cut`. (A directory among the log files would confuse a Java broker.) When nothing
//! can be written there, because the log has a disk of its own, it is `commitlog-cut` in the store's directory.
//!
//! A file is named by the offset of the log where its first byte stood, and the time (ms) of the cut. Zeros are not
//! kept. The last [`KEPT`] files and those of the last cut stay.

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};

use crate::clock::now_millis;
use crate::dirs::{create_dir, sync_dir};
use crate::error::{StoreError, io_error};
use crate::failpoint::{self, Event};
use crate::segment::{Segment, SegmentSeq, remove};

/// The maximum number of files from earlier recoveries.
const KEPT: usize = 16;
/// Bytes that are copied at a time.
const CHUNK: usize = 1 << 20;

/// Moves the bytes behind `end` to separate files, and returns these files. Whole files are renamed, which frees
/// their names. `root` is the store's directory.
///
/// # Errors
/// The disk; the log must not be truncated then.
pub(super) fn save(log: &SegmentSeq, end: u64, root: &Path) -> Result<Vec<PathBuf>, StoreError> {
    let now = now_millis();
    let mut kept = Vec::new();
    // The last file is moved first, so that a kill in between leaves no gap in the log.
    for segment in log.iter_back().take_while(|segment| segment.end() > end) {
        let segment = &*segment;
        let from = end.max(segment.base());
        let file = File::open(segment.path()).map_err(|source| io_error(segment.path(), source))?;
        let at = from - segment.base();
        let Some(first) = next_data(&file, at, segment).map_err(|source| io_error(segment.path(), source))? else {
            continue;
        };
        let dir = cut_dir(segment.path(), root)?;
        let to = dir.join(format!("{from:020}-{now}"));
        let keep = || -> io::Result<()> {
            delete_oldest(&dir, now)?;
            // The file with the end of the log stays in place.
            if segment.base() > end && fs::rename(segment.path(), &to).is_ok() {
                failpoint::tell(Event::Renamed(segment.path(), &to));
            } else {
                copy(&file, at, first, segment, &to)?;
            }
            sync_dir(&dir)
        };
        keep().map_err(|source| io_error(&to, source))?;
        kept.push(to);
    }
    kept.reverse();
    Ok(kept)
}

/// Creates the directory for the separate files of a log file.
fn cut_dir(segment: &Path, root: &Path) -> Result<PathBuf, StoreError> {
    let log = segment.parent().unwrap_or(segment);
    let mut name = log.file_name().unwrap_or_default().to_owned();
    name.push("-cut");
    let is_writable = |dir: &Path| create_dir(dir).and_then(|()| Ok(access(dir, Access::WRITE_OK)?));
    let (beside, in_root) = (log.with_file_name(name), root.join("commitlog-cut"));
    match is_writable(&beside) {
        Ok(()) => Ok(beside),
        Err(_) => is_writable(&in_root).map(|()| in_root).map_err(|source| io_error(&beside, source)),
    }
}

/// Deletes the oldest files in the directory for separate files. `now` is the time of the current cut.
fn delete_oldest(dir: &Path, now: i64) -> io::Result<()> {
    let time = |path: &PathBuf| path.to_str()?.rsplit_once('-')?.1.parse::<i64>().ok();
    let files = fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    let mut old: Vec<_> = files.into_iter().filter(|path| time(path).is_some_and(|time| time != now)).collect();
    old.sort_by_key(time);
    old[..old.len().saturating_sub(KEPT)].iter().try_for_each(|path| remove(path))
}

/// The position in a file after which it has only holes.
pub(super) fn data_end(segment: &Segment) -> usize {
    let ranges = File::open(segment.path()).and_then(|file| data_ranges(&file, 0..segment.len() as u64));
    ranges.map_or(segment.len(), |ranges| ranges.last().map_or(0, |last| last.end as usize))
}

/// Where the next byte stands that is not zero, as an offset in the file.
fn next_data(file: &File, from: u64, segment: &Segment) -> io::Result<Option<u64>> {
    let mut found = None;
    each_piece(file, from, segment, |at, bytes| {
        // Nearly all pieces are empty, and a comparison of slices is much faster than a loop over bytes.
        if bytes.chunks(512).all(|chunk| *chunk == [0; 512][..chunk.len()]) {
            return Ok(true);
        }
        found = bytes.iter().position(|byte| *byte != 0).map(|first| at + first as u64);
        Ok(found.is_none())
    })?;
    Ok(found)
}

/// Copies everything from `first` on that is not zero; offset `from` becomes the start of the new file.
fn copy(file: &File, from: u64, first: u64, segment: &Segment, to: &Path) -> io::Result<()> {
    let new = File::create_new(to)?;
    failpoint::tell(Event::Created(to));
    let copied = each_piece(file, first, segment, |at, bytes| {
        if let Some(last) = bytes.iter().rposition(|byte| *byte != 0) {
            new.write_all_at(&bytes[..=last], at - from)?;
        }
        Ok(true)
    });
    failpoint::tell(Event::Syncing(&new, 0, segment.len() as u64));
    copied.and_then(|()| new.sync_all()).inspect_err(|_| _ = remove(to))?;
    failpoint::tell(Event::Synced(&new));
    Ok(())
}

/// Reads the file from an offset on, without its holes, until `each` returns false.
fn each_piece(
    file: &File,
    from: u64,
    segment: &Segment,
    mut each: impl FnMut(u64, &[u8]) -> io::Result<bool>,
) -> io::Result<()> {
    let mut buffer = vec![0; CHUNK.min(segment.len())];
    for Range { start: mut at, end: hole } in data_ranges(file, from..segment.len() as u64)? {
        while at < hole {
            let len = buffer.len().min((hole - at) as usize);
            file.read_exact_at(&mut buffer[..len], at)?;
            if !each(at, &buffer[..len])? {
                return Ok(());
            }
            at += len as u64;
        }
    }
    Ok(())
}

/// The parts of a range that are not holes. They are listed before the first read: reserved blocks count as data while
/// they are cached, so a reader that asks after each part follows its own read-ahead to the end of the file.
fn data_ranges(file: &File, range: Range<u64>) -> io::Result<Vec<Range<u64>>> {
    let (mut ranges, mut at) = (Vec::new(), range.start);
    while at < range.end
        && let Some(data) = platform::next_data(file, at)?
    {
        at = platform::next_hole(file, data)?.min(range.end);
        ranges.push(data..at);
    }
    Ok(ranges)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: usize = 1 << 16;

    fn log(dir: &Path) -> SegmentSeq {
        let log = SegmentSeq::load(dir.join("commitlog"), FILE).unwrap();
        for at in 0..3 {
            let segment = log.create(at * FILE as u64).unwrap();
            let mut writer = segment.writer().unwrap();
            writer.append(FILE / 2, |free| free.fill(at as u8 + 1)).unwrap();
        }
        log
    }

    fn kept(dir: &Path) -> Vec<PathBuf> {
        let mut files: Vec<_> =
            fs::read_dir(dir.join("commitlog-cut")).into_iter().flatten().map(|entry| entry.unwrap().path()).collect();
        files.sort();
        files
    }

    #[test]
    fn what_is_not_zero_is_kept_as_it_was() {
        let dir = tempfile::tempdir().unwrap();
        let log = log(dir.path());
        // Zeros alone.
        assert_eq!(save(&log, 2 * FILE as u64 + FILE as u64 / 2, dir.path()).unwrap(), [] as [PathBuf; 0]);
        assert!(!dir.path().join("commitlog-cut").exists());
        let end = FILE as u64 + 100;
        let files = save(&log, end, dir.path()).unwrap();
        assert_eq!(files, kept(dir.path()));
        let names: Vec<_> = files.iter().map(|file| file.file_name().unwrap().to_str().unwrap()).collect();
        assert!(names[0].starts_with("00000000000000065636-") && names[1].starts_with("00000000000000131072-"));
        assert_eq!(fs::read(&files[0]).unwrap(), vec![2; FILE / 2 - 100]);
        assert!(fs::read(&files[1]).unwrap().starts_with(&vec![3; FILE / 2]));
        assert!(!log.path_of(2 * FILE as u64).exists(), "moved");
        log.truncate(end).unwrap();
        let again = SegmentSeq::load(log.dir().into(), FILE).unwrap();
        assert_eq!(again.snapshot().len(), 2);
    }

    #[test]
    fn a_log_on_a_disk_of_its_own_leaves_them_in_the_stores_directory() {
        let (dir, root) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let log = log(dir.path());
        // Like a parent directory that belongs to root.
        fs::write(dir.path().join("commitlog-cut"), "").unwrap();
        let error = save(&log, 5, &dir.path().join("commitlog-cut")).unwrap_err();
        assert!(error.to_string().contains("commitlog-cut"), "{error}");
        let files = save(&log, FILE as u64 + 100, root.path()).unwrap();
        assert_eq!(files, kept(root.path()));
        assert_eq!((files.len(), fs::read(&files[0]).unwrap()), (2, vec![2; FILE / 2 - 100]));
    }

    #[test]
    fn reserved_blocks_are_read_only_as_far_as_they_were_cached() {
        const LEN: usize = 64 << 20;
        let dir = tempfile::tempdir().unwrap();
        let segment = SegmentSeq::load(dir.path().join("commitlog"), LEN).unwrap().create(0).unwrap();
        let file = File::options().read(true).write(true).open(segment.path()).unwrap();
        // Without reservations the test holds trivially.
        _ = platform::allocate(&file, platform::Allocation::Reserve, 0, LEN as u64);
        (0..256).for_each(|page| file.read_exact_at(&mut [0], page * 4096).unwrap());
        let cached: u64 = data_ranges(&file, 0..LEN as u64).unwrap().iter().map(|range| range.end - range.start).sum();
        let mut read = 0;
        each_piece(&file, 0, &segment, |_, bytes| {
            read += bytes.len() as u64;
            Ok(true)
        })
        .unwrap();
        assert!(read <= cached, "{read} of {cached}");
    }

    #[test]
    fn their_number_is_limited() {
        let dir = tempfile::tempdir().unwrap();
        let log = log(dir.path());
        let cut = dir.path().join("commitlog-cut");
        fs::create_dir(&cut).unwrap();
        (0..40).for_each(|time| fs::write(cut.join(format!("{:020}-{time}", 99 - time)), "x").unwrap());
        fs::write(cut.join("note"), "not ours").unwrap();
        assert_eq!(save(&log, 5, dir.path()).unwrap().len(), 3);
        let left = kept(dir.path());
        assert_eq!(left.len(), KEPT + 3 + 1);
        assert!(left.iter().any(|path| path.ends_with("00000000000000000060-39")) && cut.join("note").exists());
    }
}
