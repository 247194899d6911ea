//! The sequence of commits. Each one is created only if its number is free, and the highest number is the state.
//!
//! A writer never trusts its own request: it lists the commits afterwards. So a lost response, another writer, and a
//! number that is free again because old commits are deleted all take the same path.

use std::sync::Arc;

use bytes::Bytes;

use crate::bucket::Bucket;
use crate::error::{Error, Result};
use crate::format::{Manifest, ObjectId};

const DIRECTORY: &str = "commits";
const PROBE: &str = "probe";
/// Older commits are deleted once there are twice as many.
const RETAINED_COMMITS: usize = 16;

fn name(sequence: u64) -> String {
    format!("{DIRECTORY}/{sequence:020}")
}

async fn sequences(bucket: &Bucket) -> Result<Vec<u64>> {
    let names = bucket.list(DIRECTORY).await.map_err(|error| match error {
        Error::Missing(_) => Error::Unreachable(format!("the bucket of {} does not exist", bucket.location)),
        error => error,
    });
    Ok(names?.iter().filter_map(|name| name.parse().ok()).collect())
}

/// The newest commit; `None` if the bucket has no tier. It is not downloaded again if it is `known`.
pub(crate) async fn latest(bucket: &Bucket, known: Option<Arc<Manifest>>) -> Result<Option<Arc<Manifest>>> {
    let Some(&sequence) = sequences(bucket).await?.last() else { return Ok(None) };
    if let Some(known) = known.filter(|known| known.sequence == sequence) {
        return Ok(Some(known));
    }
    let name = name(sequence);
    Ok(Some(Arc::new(Manifest::decode(&name, &bucket.get(&name).await?)?)))
}

/// Writes a commit after its objects, and returns the newest one. That is another one if this one has lost a race.
pub(crate) async fn commit(bucket: &Bucket, next: Manifest) -> Result<Arc<Manifest>> {
    let own = match bucket.create(&name(next.sequence), next.encode()).await {
        Ok(()) => Some(Arc::new(next)),
        Err(Error::Exists(_)) => None,
        Err(error) => return Err(error),
    };
    latest(bucket, own).await?.ok_or_else(|| Error::Missing(DIRECTORY.to_owned()))
}

/// Whether it is time for [`prune`], if the previous one has succeeded.
pub(crate) fn is_prune_due(newest: &Manifest) -> bool {
    newest.sequence.is_multiple_of(RETAINED_COMMITS as u64)
}

/// Deletes old commits.
pub(crate) async fn prune(bucket: &Bucket) -> Result<()> {
    for sequence in sequences(bucket).await?.into_iter().rev().skip(RETAINED_COMMITS).rev() {
        bucket.delete(&name(sequence)).await?;
    }
    Ok(())
}

/// Deletes the objects of the other attempts at the number of the newest commit, which can never be committed.
pub(crate) async fn delete_orphans(bucket: &Bucket, newest: &Manifest) -> Result<()> {
    let (directory, stem) = (ObjectId::directory(newest.sequence), ObjectId::stem(newest.attempt));
    for name in bucket.list(&directory).await?.iter().filter(|name| !name.starts_with(&stem)) {
        bucket.delete(&format!("{directory}/{name}")).await?;
    }
    Ok(())
}

/// Whether the server rejects the creation of an existing object. Otherwise two masters could both commit.
pub(crate) async fn rejects_overwrites(bucket: &Bucket) -> Result<bool> {
    for _ in 0..2 {
        match bucket.create(PROBE, Bytes::from_static(b"\n")).await {
            Err(Error::Exists(_)) => return Ok(true),
            created => created?,
        }
    }
    Ok(false)
}
