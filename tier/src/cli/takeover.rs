//! What a command must know before it changes a tier, or gives it to a store. The command holds the store's lock.

use std::io::Write;

use config::BrokerSetup;
use store::restore_mark::RestoreMark;

use super::say;
use crate::alignment::{Conflict, Marker};
use crate::bucket::Bucket;
use crate::error::{Error, Result};
use crate::format::Manifest;
use crate::ownership::Ownership;
use crate::writer::{Challenge, Liveness, MAX_POLL_INTERVAL, Writer};
use crate::{commits, probe};

pub(super) struct Takeover<'a> {
    pub(super) bucket: &'a Bucket,
    pub(super) setup: &'a BrokerSetup,
    pub(super) ownership: Ownership,
    /// The value of `--tier`.
    pub(super) named_id: Option<&'a str>,
}

impl Takeover<'_> {
    fn own(&self) -> Writer {
        Writer::new(&self.setup.broker, &self.setup.store)
    }

    /// Whether the last commit names another address or directory than this store's.
    pub(super) fn was_written_elsewhere(&self) -> bool {
        self.ownership.manifest.writer.as_ref().is_some_and(|writer| !writer.has_place_of(&self.own()))
    }

    /// Fails unless the tier is the store's own, or the operator has named it.
    pub(super) fn check_id(&self) -> Result<()> {
        match self.named_id {
            Some(id) if id != self.ownership.manifest.id() => {
                Err(Error::Local(format!("the tier at {} does not have the id {id}", self.bucket.location)))
            }
            None if !self.ownership.is_proven => Err(self.ownership.explain(&Conflict::Unnamed)),
            _ => Ok(()),
        }
    }

    /// Fails if the tier's master is running.
    pub(super) async fn check_stopped(&self, out: &mut dyn Write) -> Result<()> {
        let writer = self.ownership.manifest.writer.as_ref();
        let Some(writer) = writer.filter(|writer| !writer.shares_store_with(&self.own())) else { return Ok(()) };
        say(out, "checking that the last writer of the tier has stopped")?;
        let challenge = Challenge::begin(self.bucket, writer).await?;
        loop {
            match challenge.poll(self.bucket).await? {
                Liveness::Unknown => {}
                Liveness::Running => return Err(self.ownership.explain(&Conflict::InUse)),
                Liveness::Stopped => return Ok(()),
            }
        }
    }

    /// Writes a commit after which the tier matches the store.
    pub(super) async fn commit(&self, next: Manifest, out: &mut dyn Write) -> Result<()> {
        self.check_stopped(out).await?;
        probe::find_condition(self.bucket).await?;
        let (attempt, writer) = (next.attempt, Some(self.own().stamped(MAX_POLL_INTERVAL)));
        let latest = commits::commit(self.bucket, Manifest { writer, ..next }).await?;
        if latest.attempt != attempt {
            return Err(Error::local("a running broker is writing to the tier: nothing was changed"));
        }
        self.finish(&latest)
    }

    /// Notes in the store that it matches a commit.
    pub(super) fn finish(&self, manifest: &Manifest) -> Result<()> {
        let root = self.setup.store.root_dir();
        if manifest.last_record.is_some() {
            Marker::new(manifest, &self.bucket.location).save(&root)?;
        }
        RestoreMark::new(&root).remove().map_err(Error::local)
    }
}
