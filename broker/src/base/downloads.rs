//! Lets a request wait for tiered storage without blocking a thread or its connection.

use std::sync::Arc;
use std::time::Duration;

use remoting::Reply;
use remoting::server::Outcome;
use store::{ReadError, Store};

use crate::base::message::refusal::Refusal;

/// Clients wait 3 s for a response.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(2);

/// The asynchronous form of [`Store::with_downloads`].
pub(crate) async fn retry<T>(store: &Store, mut read: impl FnMut() -> Result<T, ReadError>) -> Result<T, ReadError> {
    let deadline = tokio::time::Instant::now() + DOWNLOAD_TIMEOUT;
    loop {
        match read() {
            Err(ReadError::Unavailable(missing)) if missing.is_remote() && tokio::time::Instant::now() < deadline => {
                tokio::time::timeout_at(deadline, store.fetch(missing)).await.map_err(|_| missing)?;
            }
            result => return result,
        }
    }
}

/// Responds at once, or after the downloads that `read` needs.
pub(crate) fn respond(
    store: &Arc<Store>,
    mut read: impl FnMut(&Store) -> Result<Reply, ReadError> + Send + 'static,
) -> Outcome {
    read(store).map(Outcome::from).unwrap_or_else(|_| {
        let store = store.clone();
        Outcome::Later(Box::pin(async move {
            retry(&store, || read(&store)).await.unwrap_or_else(|error| Refusal::from(error).into())
        }))
    })
}
