//! GET_ALL_CONSUMER_OFFSET (43): the offset tables, as the file has them.

use std::sync::Arc;

use remoting::header::Empty;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode};

use crate::handlers::access::{Access, Action};
use crate::handlers::route::{Commit, OnReplica, Route};
use crate::tables::offsets::Offsets;

pub(super) const ROUTE: Route = Route {
    code: RequestCode::GET_ALL_CONSUMER_OFFSET,
    lane: Lane::Blocking,
    replica: OnReplica::Serve,
    commit: Commit::NoWait,
    access: &[Access::Cluster(&[Action::Get])],
    create: |parts| Arc::new(ConsumerOffsets { offsets: parts.offsets.clone() }),
};

/// For the offsets of lite topics. A server accepts a response of 64 MiB, and parsing takes several times its size.
const MAX_LITE_BYTES: u64 = 48 << 20;
const LITE_MEMORY_DIVISOR: u64 = 16;

/// Answers with all offset tables.
struct ConsumerOffsets {
    offsets: Arc<Offsets>,
}

impl Handler for ConsumerOffsets {
    type Request<'a> = Empty;

    fn handle(&self, _: &mut Cx<'_>, _: Empty) -> Outcome {
        let max_lite_bytes = MAX_LITE_BYTES.min(config::memory::heap_limit() / LITE_MEMORY_DIVISOR);
        Reply::ok().body(self.offsets.encode_within(max_lite_bytes as usize)).into()
    }
}
