//! GET_COMPACTED_LOG (900003): a replica with an empty commit log asks which compacted queues have messages before the
//! start of its log, and then for those messages.

use std::borrow::Cow;
use std::sync::Arc;

use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode, ResponseCode};
use store::{All, ReadRequest, ReadResult, Store};

use crate::base::identity::Identity;
use crate::base::message::refusal::Refusal;
use crate::requests::handlers::access::Access;
use crate::requests::handlers::answers::json;
use crate::requests::handlers::route::{Commit, OnReplica, Route};
use crate::roles::failover::CompactedQueue;

pub(super) const ROUTE: Route = Route {
    code: RequestCode::GET_COMPACTED_LOG,
    lane: Lane::Blocking,
    replica: OnReplica::Serve,
    commit: Commit::NoWait,
    access: &[Access::Super(|_| true)],
    create: |parts| Arc::new(CompactedLog { identity: parts.tables.identity.clone(), store: parts.store.clone() }),
};

/// A response ends with the first read that reaches this size.
const PAGE_BYTES: usize = 1 << 20;

remoting::header! {
    /// Either `logStart`, or the other fields.
    pub struct Request<'a> {
        "logStart" log_start: Option<i64>,
        "topic" topic: Option<Cow<'a, str>>,
        "queueId" queue_id: Option<i32>,
        "queueOffset" queue_offset: Option<i64>,
    }
}

struct CompactedLog {
    identity: Arc<Identity>,
    store: Arc<Store>,
}

impl CompactedLog {
    fn queues(&self, log_start: u64) -> Result<Reply, Refusal> {
        if self.store.dispatched() < log_start {
            return Err(Refusal::new(ResponseCode::SYSTEM_BUSY, "the commit log before logStart is not confirmed yet"));
        }
        let queues = self.store.topics_except_lite().into_iter().flat_map(|topic| self.store.queues_of(&topic));
        let queues = queues.filter(|queue| queue.is_compacted()).map(|queue| CompactedQueue {
            topic: queue.topic().to_owned(),
            queue_id: queue.id(),
            end: queue.first_offset_from(log_start),
        });
        Ok(json(&queues.filter(|queue| queue.end > 0).collect::<Vec<_>>()))
    }

    /// The body is empty if there are no more messages.
    fn messages(&self, topic: &str, queue_id: i32, mut offset: i64) -> Result<Reply, Refusal> {
        let Some(queue) = self.store.queue(topic, queue_id).filter(|queue| queue.is_compacted()) else {
            return Ok(Reply::ok());
        };
        offset = offset.max(queue.min_offset());
        let (mut body, mut read) = (Vec::new(), ReadResult::default());
        while body.len() < PAGE_BYTES {
            let request = ReadRequest { offset, max_messages: i32::MAX, max_bytes: PAGE_BYTES as i32 };
            self.store.read_queue(&queue, &request, &All, &mut read)?;
            read.records.iter().for_each(|record| body.extend_from_slice(record));
            if read.next_offset <= offset {
                break;
            }
            offset = read.next_offset;
        }
        Ok(Reply::ok().body(body))
    }
}

impl Handler for CompactedLog {
    type Request<'a> = Request<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Request<'_>) -> Outcome {
        if let Err(error) = self.identity.check_broker(cx.conn().peer().ip()) {
            return Reply::error(ResponseCode::NO_PERMISSION, error.to_string()).into();
        }
        let reply = match request {
            // A former master may be deleting its copy.
            _ if self.store.log_range().is_empty() => Err(Refusal::busy()),
            Request { log_start: Some(start @ 0..), .. } => self.queues(start.cast_unsigned()),
            Request { topic: Some(topic), queue_id: Some(id), queue_offset: Some(offset @ 0..), .. } => {
                self.messages(&topic, id, offset)
            }
            _ => Err(Refusal::new(ResponseCode::INVALID_PARAMETER, "logStart, or a queue and an offset, are required")),
        };
        reply.unwrap_or_else(Reply::from).into()
    }
}
