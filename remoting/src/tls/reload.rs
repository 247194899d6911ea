//! Reads certificates and keys again when their files change.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio_util::sync::CancellationToken;

use super::Tls;
use super::settings::Settings;

/// Interval of the looks at the files.
const INTERVAL: Duration = Duration::from_secs(1);

/// What changes when a file is written or replaced; `None` while it is away.
pub(super) type Stamp = (PathBuf, Option<(SystemTime, u64, u64)>);

pub(super) fn stamps(settings: &Settings) -> Vec<Stamp> {
    use std::os::unix::fs::MetadataExt;
    let stamp = |path: &PathBuf| {
        let file = std::fs::metadata(path).ok()?;
        Some((file.modified().ok()?, file.len(), file.ino()))
    };
    settings.files().into_iter().map(|path| (path.clone(), stamp(&path))).collect()
}

impl Tls {
    /// Reads the files again after each change, until `stop`. If they cannot be used, the old ones stay in use.
    pub async fn watch(self: Arc<Self>, stop: CancellationToken) {
        if self.files.is_empty() {
            return;
        }
        let (mut read, mut seen) = (self.files.clone(), self.files.clone());
        loop {
            if stop.run_until_cancelled(tokio::time::sleep(INTERVAL)).await.is_none() {
                return;
            }
            let now = stamps(&self.settings);
            // Files are replaced one after another, so they are read once nothing has changed for a while.
            let is_quiet = now == seen;
            seen = now;
            if !is_quiet || seen == read || seen.iter().any(|(_, stamp)| stamp.is_none()) {
                continue;
            }
            read.clone_from(&seen);
            let tls = self.clone();
            let done = tokio::task::spawn_blocking(move || workers::supervise("tls-reload", || tls.reload())).await;
            if let Err(error) = done {
                tracing::error!(%error, "the TLS files could not be read again");
            }
        }
    }

    fn reload(&self) {
        match self.base.read(&self.settings) {
            Ok(configs) => {
                *self.current.lock() = configs;
                tracing::info!("new connections use the changed TLS files");
            }
            Err(error) => tracing::warn!("changed TLS files are not used, the old ones stay in use: {error}"),
        }
    }
}
