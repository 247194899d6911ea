//! QUERY_MESSAGE (12): searches a topic by key or tag and store time.

use std::sync::Arc;

use config::{Live, MessageStoreConfig};
use remoting::header::{self, QueryMessageResponse};
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode, ResponseCode};
use store::Store;
use store::index::KeyKind;
use store::record::RecordView;

use crate::access::authorization::TraceReader;
use crate::access::users::Users;
use crate::base::message::refusal::Refusal;
use crate::produce::forward::is_deleted_message;
use crate::requests::handlers::access::{Access, Action, Names};
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::QUERY_MESSAGE,
    lane: Lane::Blocking,
    replica: OnReplica::SERVE_IN_SYNC,
    commit: Commit::NoWait,
    access: &[Access::Topic(Names::Field("topic"), &[Action::Sub, Action::Get])],
    create: |parts| {
        Arc::new(QueryMessage {
            config: parts.tables.store_config.clone(),
            store: parts.store.clone(),
            users: parts.users.clone(),
        })
    },
};

/// Set for queries by unique key, which return at most `defaultQueryMaxNum` messages.
const UNIQUE_FLAG: &str = "_UNIQUE_KEY_QUERY";
/// The `indexType` of a query by tag; any other value is a query by key.
const TAG_INDEX: &str = "T";

/// Searches the index.
struct QueryMessage {
    config: Arc<Live<MessageStoreConfig>>,
    store: Arc<Store>,
    users: Arc<Users>,
}

impl Handler for QueryMessage {
    type Request<'a> = header::QueryMessage<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let config = self.config.load();
        let unique = cx.request().fields.get(UNIQUE_FLAG);
        let unique = unique.is_some_and(|flag| flag.to_cow().eq_ignore_ascii_case("true"));
        let max = if unique { config.default_query_max_num } else { request.max_num };
        let max = usize::try_from(max.min(config.max_msgs_num_batch)).unwrap_or(0);
        let time = request.begin_timestamp..request.end_timestamp.saturating_add(1);
        self.store.catch_up();
        let kind =
            if request.index_type.as_deref() == Some(TAG_INDEX) && !unique { KeyKind::Tag } else { KeyKind::Key };
        let mut found = match self.store.search_key(&request.topic, &request.key, kind, max, time) {
            Ok(found) => found,
            Err(error) => return Refusal::from(error).into(),
        };
        found.records.retain(|record| RecordView::parse(record).is_ok_and(|it| !is_deleted_message(&self.store, &it)));
        if let Some(reader) = TraceReader::of(&request.topic, || self.users.principal(cx.conn(), cx.request())) {
            found.records.retain(|record| reader.may_see(record));
        }
        let header = QueryMessageResponse {
            index_last_update_timestamp: found.last_update_timestamp,
            index_last_update_phy_offset: found.last_update_phys_offset,
        };
        if found.records.is_empty() {
            let remark = "can not find message, maybe time range not correct";
            return Reply::error(ResponseCode::QUERY_NOT_FOUND, remark).header(&header).into();
        }
        let mut body = Vec::with_capacity(found.records.iter().map(|record| record.len()).sum());
        found.records.iter().for_each(|record| store::copy_record(record, &mut body));
        Reply::ok().header(&header).body(body).into()
    }
}
