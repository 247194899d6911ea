//! The sequence of commits. Each one is created only if its number is free, and the highest number is the state.
//!
//! A writer never trusts its own request: it lists the commits afterwards. So a lost response, another writer, and a
//! number that is free again because old commits are deleted all take the same path.
//!
//! A versioned bucket keeps a delete marker for each old commit, and a listing has to skip them all. So each listing
//! begins at a known commit. A broker that knows none reads a recent number from the object `recent`.

use std::sync::Arc;

use crate::bucket::Bucket;
use crate::error::{Error, Result};
use crate::format::{Manifest, ObjectId};
use crate::s3::Condition;

const DIRECTORY: &str = "commits";
const RECENT: &str = "recent";
/// That object is replaced after this many commits.
const RECENT_INTERVAL: u64 = 256;
/// Older commits are deleted once there are twice as many.
const RETAINED_COMMITS: usize = 16;

fn name(sequence: u64) -> String {
    format!("{DIRECTORY}/{sequence:020}")
}

/// The numbers of the commits from `first` on.
async fn sequences(bucket: &Bucket, first: u64) -> Result<Vec<u64>> {
    let before = first.checked_sub(1).map_or_else(String::new, |before| format!("{before:020}"));
    let names = bucket.list_after(DIRECTORY, &before).await.map_err(|error| match error {
        Error::Missing(_) => Error::Unreachable(format!("the bucket of {} does not exist", bucket.location)),
        error => error,
    });
    Ok(names?.iter().filter_map(|name| name.parse().ok()).collect())
}

/// The number of a recent commit, or 0. It only saves time, so it may be missing or wrong.
async fn recent(bucket: &Bucket) -> u64 {
    let bytes = bucket.get(RECENT).await.unwrap_or_default();
    String::from_utf8_lossy(&bytes).trim().parse().unwrap_or(0)
}

/// The newest commit; `None` if the bucket has no tier. It is not downloaded again if it is `known`.
pub(crate) async fn latest(bucket: &Bucket, known: Option<Arc<Manifest>>) -> Result<Option<Arc<Manifest>>> {
    let first = if let Some(known) = &known { known.sequence } else { recent(bucket).await };
    latest_from(bucket, first, known).await
}

async fn latest_from(bucket: &Bucket, first: u64, known: Option<Arc<Manifest>>) -> Result<Option<Arc<Manifest>>> {
    let mut listed = sequences(bucket, first).await?;
    if listed.is_empty() && first > 0 {
        // The objects were deleted or replaced.
        listed = sequences(bucket, 0).await?;
    }
    let Some(&sequence) = listed.last() else { return Ok(None) };
    if let Some(known) = known.filter(|known| known.sequence == sequence) {
        return Ok(Some(known));
    }
    let name = name(sequence);
    Ok(Some(Arc::new(Manifest::decode(&name, &bucket.get(&name).await?)?)))
}

/// Writes a commit after its objects, and returns the newest one. That is another one if this one has lost a race.
pub(crate) async fn commit(bucket: &Bucket, next: Manifest) -> Result<Arc<Manifest>> {
    let (sequence, is_conditional) = (next.sequence, bucket.dialect.condition() != Condition::None);
    let mut own = None;
    // Without a condition, only a look before and a download afterwards can show another writer.
    if is_conditional || sequences(bucket, sequence).await?.is_empty() {
        match bucket.create(&name(sequence), next.encode()).await {
            Ok(()) if is_conditional => own = Some(Arc::new(next)),
            Ok(()) | Err(Error::Exists(_)) => {}
            Err(error) => return Err(error),
        }
    }
    latest_from(bucket, sequence, own).await?.ok_or_else(|| Error::Missing(DIRECTORY.to_owned()))
}

/// Whether it is time for [`prune`], if the previous one has succeeded.
pub(crate) fn is_prune_due(newest: &Manifest) -> bool {
    newest.sequence.is_multiple_of(RETAINED_COMMITS as u64)
}

/// Deletes old commits. `recent` moves only after that, so a failure leaves none behind for good.
pub(crate) async fn prune(bucket: &Bucket, newest: &Manifest) -> Result<()> {
    let recent = if newest.sequence < RECENT_INTERVAL { 0 } else { recent(bucket).await };
    let first = recent.min(newest.sequence).saturating_sub(RETAINED_COMMITS as u64);
    for sequence in sequences(bucket, first).await?.into_iter().rev().skip(RETAINED_COMMITS).rev() {
        bucket.delete(&name(sequence)).await?;
    }
    if newest.sequence.abs_diff(recent) >= RECENT_INTERVAL {
        bucket.put(RECENT, vec![format!("{}\n", newest.sequence).into()]).await?;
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
