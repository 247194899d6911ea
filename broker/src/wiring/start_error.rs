//! Why a broker does not start.

use std::net::SocketAddr;

use config::setup::SetupError;
use program::listen::BadAddress;
use program::metrics::BadPort;
use store::StoreError;
use thiserror::Error;

use crate::access::users::UsersError;
use crate::base::message::delay_levels::BadDelayLevel;
use crate::consume::pop::KvStoreError;
use crate::roles::controller_link::IdentityError;

/// Why a broker does not start: the operator's mistake, the files, or the system.
#[derive(Debug, Error)]
pub enum StartError {
    /// Values that contradict each other.
    #[error(transparent)]
    Setup(#[from] SetupError),
    /// `messageDelayLevel` cannot be read.
    #[error(transparent)]
    DelayLevels(#[from] BadDelayLevel),
    /// An unknown header encoding in the environment.
    #[error(transparent)]
    SerializeType(#[from] remoting::UnknownSerializeType),
    /// The store or a file of `config/` cannot be read.
    #[error("cannot open the store: {0}")]
    Store(#[from] StoreError),
    /// Users and their rights cannot be read. Without them the broker would serve everybody.
    #[error(transparent)]
    Users(#[from] UsersError),
    /// A certificate, a key or another setting of TLS cannot be used.
    #[error(transparent)]
    Tls(#[from] remoting::tls::TlsError),
    /// Popped messages that Java keeps in RocksDB cannot be imported. They would not be redelivered.
    #[error("cannot import the pop state from RocksDB: {0}")]
    PoppedMessages(#[from] KvStoreError),
    /// The files with the broker's id in its group cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// A port cannot be opened.
    #[error("cannot listen on {addr}: {source}")]
    Listen {
        /// The address.
        addr: SocketAddr,
        /// The system's error.
        source: std::io::Error,
    },
    /// `bindAddress` or `listenPort` cannot be used.
    #[error(transparent)]
    Address(#[from] BadAddress),
    /// The port for Prometheus cannot be opened.
    #[error(transparent)]
    Metrics(#[from] BadPort),
    /// A thread cannot be started, or a file cannot be written.
    #[error(transparent)]
    System(#[from] std::io::Error),
}
