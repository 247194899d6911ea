//! `lmqConsumerOffset.journal`, which a crash of release 0.3.0 can leave.
//!
//! Each line has the format of `lmqConsumerOffset.json`, with only the changed entries. A line counts if it has the file's
//! `journalId`, which the next save drops. The last line may be incomplete.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use remoting::body::fastjson;
use store::StoreError;

use super::QueueOffsets;
use super::loaded::{LoadedFile, Pairs};
use super::snapshot::merge_light;

/// Applies the lines that belong to `file`, which was loaded from `offsets`.
pub(super) fn replay(offsets: &Path, file: &mut LoadedFile) -> Result<(), StoreError> {
    let path = offsets.with_extension("journal");
    let text = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        read => read.map_err(|source| StoreError::Io { path: path.clone(), source })?,
    };
    let mut table = merge_light(take_table(file), file.lmq_offset_table.take());
    for line in text.split_inclusive(|byte| *byte == b'\n').map_while(|line| line.strip_suffix(b"\n")) {
        let Ok(mut line) = fastjson::from_slice::<LoadedFile>(line) else {
            let path = path.display();
            tracing::error!(%path, "a line of the journal is corrupt: some messages of lite topics may come again");
            continue;
        };
        if file.journal_id.is_none() || line.journal_id != file.journal_id {
            break;
        }
        line.removed.iter().for_each(|key| _ = table.remove(key));
        table.extend(merge_light(take_table(&mut line), line.lmq_offset_table.take()));
        *file = line;
    }
    let rows = table.into_iter().map(|(key, queues)| (key.into(), Pairs(queues.into_iter().collect())));
    file.offset_table = Pairs(rows.collect());
    Ok(())
}

fn take_table(file: &mut LoadedFile) -> BTreeMap<String, QueueOffsets> {
    let rows = std::mem::take(&mut file.offset_table).0.into_iter();
    rows.map(|(key, queues)| (key.into(), queues.0.into_iter().collect())).collect()
}

/// After a save of the whole table. A journal that stays does not count any more.
pub(super) fn remove(offsets: &Path) {
    _ = fs::remove_file(offsets.with_extension("journal"));
}
