//! The ordinary deployments with their applications, and the defaults that could harm them.

use compat_tests::harness::ClientVersion;

use self::Deployment::*;

/// Where the servers and the application run. `Site::start` has the settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Deployment {
    /// The name server, the broker and the application share a machine, and use `localhost`.
    OneMachine,
    /// Two machines have a master each, and the first has the name server. The application runs on a third.
    TwoMasters,
    /// The application comes from a public address.
    PublicClient,
    /// A master waits for its slave on another machine.
    SyncMaster(Protection),
    /// A master and its slave have a machine each, and nobody has asked for a wait.
    Slave(Fault),
    /// The same with a controller.
    ControlledReplica(Fault),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protection {
    None,
    /// Each broker states its address as `bindAddress`.
    BindAddress,
    Users,
}

/// What a slave does while the application sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// It starts with an empty store.
    Joins,
    /// It responds only every 0.7 s.
    Crawls,
    Hangs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Client {
    Newest,
    WithTls,
    Version4,
}

impl Client {
    pub(super) fn version(self) -> ClientVersion {
        if self == Client::Version4 { ClientVersion::V4_9_8 } else { ClientVersion::V5_5_1 }
    }
}

/// The lowest test level that has a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    Default,
    Full,
}

pub(super) struct Row {
    pub(super) name: &'static str,
    pub(super) deployment: Deployment,
    /// The name of a scenario in `OrdinaryScenarios.java`.
    pub(super) application: &'static str,
    pub(super) client: Client,
    pub(super) level: Level,
}

const fn row(name: &'static str, deployment: Deployment, application: &'static str) -> Row {
    Row { name, deployment, application, client: Client::Newest, level: Level::Default }
}

impl Row {
    const fn full_only(self, client: Client) -> Row {
        Row { client, level: Level::Full, ..self }
    }
}

/// Neighbours with the same deployment share its servers.
pub(super) const ROWS: &[Row] = &[
    row("each kind of message", OneMachine, "each-kind"),
    row("a transaction", OneMachine, "transactions"),
    row("a rare tag", OneMachine, "rare-tag"),
    row("own offsets", OneMachine, "own-offsets"),
    row("a new group for each start", OneMachine, "new-groups"),
    row("one send at a time", OneMachine, "steady"),
    // The first check comes after 30 s.
    row("a checked transaction", OneMachine, "checked-transactions").full_only(Client::Newest),
    row("a client of version 4", OneMachine, "each-kind").full_only(Client::Version4),
    row("a client with TLS", OneMachine, "own-offsets").full_only(Client::WithTls),
    row("two machines", TwoMasters, "own-topic"),
    row("a public address that creates its topic", PublicClient, "own-topic"),
    row("a public address that consumes", PublicClient, "each-kind"),
    row("an awaited slave", SyncMaster(Protection::None), "own-offsets"),
    row("an awaited slave with bindAddress", SyncMaster(Protection::BindAddress), "own-offsets"),
    row("an awaited slave with users", SyncMaster(Protection::Users), "own-offsets"),
    row("a new slave", Slave(Fault::Joins), "steady"),
    row("a slow slave", Slave(Fault::Crawls), "steady"),
    row("a hanging slave", Slave(Fault::Hangs), "steady"),
    row("a slow replica with a controller", ControlledReplica(Fault::Crawls), "steady").full_only(Client::Newest),
    row("a hanging replica with a controller", ControlledReplica(Fault::Hangs), "steady"),
];

const SLUGGISH_GROUPS: &[&str] = &["a rare tag", "own offsets", "a new group for each start"];

/// Each default that differs from Java's, with the rows that could show its harm. A default is a key of
/// `config::safe_defaults::TABLE`, or the beginning of a row about access in `docs/configuration.md`.
pub(super) const HARMS: &[(&str, &[&str])] = &[
    ("flushDiskType", &["one send at a time"]),
    ("flushCommitLogLeastPages", &["one send at a time"]),
    ("cleanFileForciblyEnable", SLUGGISH_GROUPS),
    ("fileReservedTime", SLUGGISH_GROUPS),
    ("allAckInSyncStateSet", &["a slow replica with a controller", "a hanging replica with a controller"]),
    ("inSyncReplicas", &["a slow slave", "a hanging slave"]),
    ("syncFromLastFile", &["a new slave"]),
    ("transactionCheckMax", &["a transaction", "a checked transaction"]),
    ("enabledAppendPropCRC", &["each kind of message", "a transaction", "a client of version 4"]),
    ("A server that nobody has opened", &["each kind of message", "two machines", "an awaited slave"]),
    ("A public address", &["a public address that creates its topic", "a public address that consumes"]),
    ("Authentication protects the replication port", &["an awaited slave with users"]),
    ("Replication, metrics and the advertised addresses", &["an awaited slave with bindAddress"]),
    ("A TLS or proxy key", &["a client with TLS"]),
    // An application notices the permissions of files only if the broker cannot use them.
    ("Other accounts cannot read", &["each kind of message"]),
];
