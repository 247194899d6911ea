//! Requests about RocksDB, which this broker does not use: CHECK_ROCKSDB_CQ_WRITE_PROGRESS (354),
//! EXPORT_ROCKSDB_CONFIG_TO_JSON (355). Java's broker without RocksDB gives the same answers.

use std::sync::Arc;

use remoting::header::{CheckRocksdbCqWriteProgress, ExportRocksDBConfigToJson};
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode, ResponseCode};

use crate::requests::handlers::access::{Access, Action, Names};
use crate::requests::handlers::answers::NOT_SET;
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const CHECK_QUEUES: Route = Route {
    code: RequestCode::CHECK_ROCKSDB_CQ_WRITE_PROGRESS,
    lane: Lane::Inline,
    replica: OnReplica::Serve,
    commit: Commit::NoWait,
    access: &[Access::Topic(Names::Field("topic"), &[Action::Get])],
    create: |_| Arc::new(CheckQueues),
};

pub(super) const EXPORT: Route = Route {
    code: RequestCode::EXPORT_ROCKSDB_CONFIG_TO_JSON,
    lane: Lane::Inline,
    replica: OnReplica::Serve,
    commit: Commit::NoWait,
    access: &[Access::Cluster(&[Action::Get])],
    create: |_| Arc::new(ExportSettings),
};

/// Answers that the comparison is running. Its result would be in the log.
struct CheckQueues;

impl Handler for CheckQueues {
    type Request<'a> = CheckRocksdbCqWriteProgress<'a>;

    fn handle(&self, _: &mut Cx<'_>, _: Self::Request<'_>) -> Outcome {
        tracing::info!("consume queues are in files only: there is nothing to compare");
        Reply::ok().remark(NOT_SET).body(&br#"{"checkStatus":2}"#[..]).into()
    }
}

/// Exports no tables, because they are JSON files already.
struct ExportSettings;

impl Handler for ExportSettings {
    type Request<'a> = ExportRocksDBConfigToJson<'a>;

    fn handle(&self, _: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        const KINDS: [&str; 3] = ["topics", "subscriptionGroups", "consumerOffsets"];
        let mut asked = request.config_type.split(';').filter(|kind| !kind.is_empty());
        match asked.find(|kind| !KINDS.iter().any(|known| known.eq_ignore_ascii_case(kind))) {
            None => Reply::ok().remark("export done.").into(),
            Some(kind) => Reply::error(ResponseCode::SYSTEM_ERROR, format!("Unknown config type: {kind}")).into(),
        }
    }
}
