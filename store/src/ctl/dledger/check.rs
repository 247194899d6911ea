//! Reads the log of a DLedger member for `store-ctl check`.

use std::path::Path;

use super::member::Member;
use super::records::Records;
use crate::ctl::log::LogFile;
use crate::ctl::scan::Walked;
use crate::ctl::{CtlError, StoreDir, list};
use crate::last_broker::LastBroker;
use crate::record::RecordView;

/// The log of a member.
pub(in crate::ctl) struct MemberLog(Member);

impl MemberLog {
    /// Whether a store has a directory `dledger-ID`, and Java has used it last.
    pub(in crate::ctl) fn exists(root: &Path) -> bool {
        let is_log = |dir: &Path| dir.is_dir() && super::files::named(dir).starts_with("dledger-");
        let is_ours = || matches!(LastBroker::read(root), Ok(Some(LastBroker::FerroMq)));
        list(root).is_ok_and(|entries| entries.iter().any(|dir| is_log(dir))) && !is_ours()
    }

    /// Returns `None` unless the newest messages of the store are in a DLedger log.
    pub(in crate::ctl) fn open(store: &StoreDir) -> Result<Option<MemberLog>, CtlError> {
        if !MemberLog::exists(&store.root) {
            return Ok(None);
        }
        let member = Member::open(&store.root, &super::configuration(&store.root, store.conf.as_deref())?)?;
        for file in store.log_files()?.iter().filter(|file| file.base >= member.entries_from) {
            if file.read_at(file.base, &mut Vec::new())?.is_some_and(|bytes| RecordView::parse(bytes).is_ok()) {
                return Ok(None);
            }
        }
        Ok(Some(MemberLog(member)))
    }

    pub(in crate::ctl) fn files(&self) -> &[LogFile] {
        &self.0.files
    }

    /// Visits the records. Also returns an error text if the log ends before what the group has acknowledged.
    pub(in crate::ctl) fn walk(
        &self,
        mut visit: impl FnMut(u64, &RecordView<'_>) -> Result<(), CtlError>,
    ) -> Result<(Walked, Option<String>), CtlError> {
        let mut records = Records::from(&self.0, self.0.files.first().map_or(0, |file| file.base));
        while let Some(found) = records.next()? {
            if let Ok(record) = RecordView::parse(found.record) {
                visit(record.phys_offset().cast_unsigned(), &record)?;
            }
        }
        let ((end, cause), committed) = (records.end(), self.0.committed);
        let error = (records.last().map_or(-1, |last| last.index) < committed).then(|| {
            format!(
                "the DLedger log ends at {end}, before the acknowledged index {committed}: {}",
                cause.unwrap_or("nothing follows")
            )
        });
        Ok((Walked { end, ..Walked::default() }, error))
    }
}
