//! Starts a name server and a broker, FerroMQ's or Java's, for a measurement. They use default file sizes and
//! an empty store in the target directory. Java's get the heap size of their own scripts and write no log.

use std::fs;
use std::path::{Path, PathBuf};

use compat_tests::harness::servers::{ADMIN, Broker, BrokerOptions, Namesrv, ServerKind};
use compat_tests::harness::{Connection, Frame, binaries};
use test_cluster::requests;

type Error = Box<dyn std::error::Error>;

/// JVM options of the Java name server.
pub(crate) const NAMESRV_JVM: [&str; 3] = ["-Xms1g", "-Xmx1g", NO_LOG];
/// JVM options of the Java broker.
pub(crate) const BROKER_JVM: [&str; 3] = ["-Xms2g", "-Xmx2g", NO_LOG];
/// Name and password of the user of [`Servers::start_with_users`].
pub(crate) const USER: &str = "sender:a-password";
/// This JVM option turns the log off.
pub(crate) const NO_LOG: &str = "-Drmq.logback.configurationFile=/dev/null";

/// A running name server and broker. Dropping this kills both and removes the store.
pub(crate) struct Servers {
    broker: Broker,
    namesrv: Namesrv,
    store: Store,
}

/// A directory that is removed when dropped. It is in the target directory, because temporary directories may
/// be in memory.
pub(crate) struct Store(pub PathBuf);

impl Store {
    /// Creates an empty directory, in place of one that an earlier run has left.
    pub(crate) fn create(path: PathBuf) -> std::io::Result<Store> {
        let _ = fs::remove_dir_all(&path);
        fs::create_dir_all(&path).map(|()| Store(path))
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

impl Servers {
    /// Starts both and waits until the broker answers.
    ///
    /// # Errors
    /// The store's directory cannot be created.
    ///
    /// # Panics
    /// A program does not start.
    pub(crate) fn start(kind: ServerKind, settings: &[(&str, &str)]) -> Result<Servers, Error> {
        Servers::start_in(&scratch(), kind, settings)
    }

    /// As [`Servers::start`], with the store in the subdirectory `store` of `dir`.
    ///
    /// # Errors
    /// As [`Servers::start`].
    ///
    /// # Panics
    /// As [`Servers::start`].
    pub(crate) fn start_in(dir: &Path, kind: ServerKind, settings: &[(&str, &str)]) -> Result<Servers, Error> {
        Servers::start_with(dir, BrokerOptions::new("bench"), kind, settings)
    }

    /// Like [`Servers::start`], but the broker checks users, and there is a user [`USER`] who may send.
    ///
    /// # Errors
    /// The store's directory cannot be created.
    ///
    /// # Panics
    /// A program does not start, or refuses the user.
    pub(crate) fn start_with_users(kind: ServerKind) -> Result<Servers, Error> {
        let servers = Servers::start_with(&scratch(), BrokerOptions::new("bench").protected(), kind, &[])?;
        let (name, password) = USER.split_once(':').unwrap_or_default();
        for request in [requests::create_user((name, password)), requests::create_acl(name, &[("Topic:Bench*", "Pub")])]
        {
            Connection::open(&servers.address()).ok(Frame::from(request).signed(ADMIN.0, ADMIN.1));
        }
        Ok(servers)
    }

    fn start_with(
        dir: &Path,
        options: BrokerOptions,
        kind: ServerKind,
        settings: &[(&str, &str)],
    ) -> Result<Servers, Error> {
        let store = Store::create(dir.join("store"))?;
        let namesrv = Namesrv::start_on(kind, &NAMESRV_JVM, "JSON", &[]);
        let options = options
            .kind(kind)
            .jvm(&BROKER_JVM)
            .store(&store.0)
            .set("mappedFileSizeCommitLog", "1073741824")
            .set("diskMaxUsedSpaceRatio", "95")
            // FerroMQ's defaults. Java's would cut a large pull to 32 messages.
            .set("maxTransferCountOnMessageInMemory", "1024")
            .set("maxTransferBytesOnMessageInMemory", "1048576")
            .set("sendThreadPoolQueueCapacity", "100000")
            .set("osPageCacheBusyTimeOutMills", "1000")
            .set("enablePropertyFilter", "true")
            .settings(settings);
        let broker = Broker::start(&options, &[&namesrv]);
        Ok(Servers { broker, namesrv, store })
    }

    /// Returns the address of the broker.
    pub(crate) fn address(&self) -> String {
        self.broker.address()
    }

    /// Returns the milliseconds from the broker's start to its first answer.
    pub(crate) fn start_ms(&self) -> f64 {
        self.broker.start_time().as_secs_f64() * 1e3
    }

    /// Returns the process id of the broker.
    pub(crate) fn broker_pid(&self) -> u32 {
        self.broker.pid()
    }

    /// Stops both cleanly and removes the store.
    pub(crate) fn stop(mut self) {
        self.broker.stop();
        self.namesrv.stop();
        drop(self.store);
    }
}

/// Returns the directory for large files of the measurements.
pub(crate) fn scratch() -> PathBuf {
    binaries::target().join("bench-scratch")
}
