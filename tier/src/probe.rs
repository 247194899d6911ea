//! Finds out by trial what a server supports.

use bytes::Bytes;

use crate::bucket::Bucket;
use crate::error::{Error, Result};
use crate::s3::Condition;

const CONTENT: &[u8] = b"ferromq\n";
const DIRECTORY: &str = "probes";

/// Finds the condition with which the server rejects the creation of an existing object, and uses it from now on. With
/// [`Condition::None`] two masters could both commit. No other task may create an object meanwhile.
pub(crate) async fn find_condition(bucket: &Bucket) -> Result<Condition> {
    for (condition, name) in [
        (Condition::Standard, "probe"),
        // Google Cloud Storage limits the writes to one name.
        (Condition::Oss, "probe-oss"),
        (Condition::Cos, "probe-cos"),
        (Condition::Google, "probe-gcs"),
    ] {
        bucket.dialect.set_condition(condition);
        for _ in 0..2 {
            match bucket.create(name, Bytes::from_static(CONTENT)).await {
                Ok(()) => {}
                Err(Error::Exists(_)) => return Ok(condition),
                Err(_) if bucket.dialect.is_condition_rejected() => break,
                Err(error) => return Err(error),
            }
        }
    }
    // This fails if the server has rejected the requests for another reason than their conditions.
    bucket.put("probe-plain", vec![Bytes::from_static(CONTENT)]).await?;
    bucket.dialect.set_condition(Condition::None);
    Ok(Condition::None)
}

/// Sends each other kind of request that a broker needs, for an object of its own.
pub(crate) async fn try_requests(bucket: &Bucket) -> Result<()> {
    let id = format!("{:016x}", fastrand::u64(..));
    let name = format!("{DIRECTORY}/{id}");
    let is_listed = async || Ok(bucket.list_after(DIRECTORY, &id[..1]).await?.contains(&id));
    let expect = |request: &str, is_right: Result<bool>| match is_right {
        Ok(true) => Ok(()),
        Ok(false) => Err(Error::Local(format!("{request} has a wrong result at {}", bucket.location))),
        Err(error) => Err(Error::Local(format!("{request} has failed at {}: {error}", bucket.location))),
    };
    expect("PUT", bucket.put(&name, vec![Bytes::from_static(CONTENT)]).await.map(|()| true))?;
    expect("GET", bucket.get(&name).await.map(|bytes| bytes == CONTENT))?;
    expect("LIST", is_listed().await)?;
    expect(
        "DELETE",
        async {
            bucket.delete(&name).await?;
            is_listed().await
        }
        .await
        .map(|is_listed| !is_listed),
    )
}
