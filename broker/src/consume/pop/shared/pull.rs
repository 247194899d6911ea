//! The frames around the pulls of a group with `consume.mode=SHARED`. The parent module has their rules.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use remoting::attributes::has_shared_queues;
use remoting::body::subscription_group::SubscriptionGroupConfig;
use remoting::header::PullMessage;
use remoting::server::{ConnHandle, Cx, Outcome, ReplyTo};
use remoting::{Reply, ResponseCode};
use store::RecordSlice;
use store::clock::now_millis;
use store::lmq::is_lmq;

use super::groups::{Member, PullAlignment, Service, SharedGroups};
use super::timing::MIN_LONG_POLL;
use super::{ConsumedQueue, GroupTopic, PullResponder, Pulled, SharedPull};
use crate::access::clients::{ClientThreading, RequestedStart};
use crate::base::message::refusal::Refusal;
use crate::consume::pull::{GroupPull, Page, Puller, Request, SharedQueues, Status, stopping};
use crate::metadata::tables::topics::Topic;

/// A pull that waits in the pop core.
struct WaitingPull {
    reply_to: ReplyTo,
    puller: Arc<Puller>,
    groups: Arc<SharedGroups>,
    group: Arc<SubscriptionGroupConfig>,
    topic: Arc<Topic>,
    empty_page: Page,
    audience_version: u64,
}

/// The response to a shared pull.
enum Response {
    Now(Page, Vec<RecordSlice>),
    /// The records have to be read from the disk.
    Cold(Page, Vec<RecordSlice>),
    After(Duration, Page),
    Error(Reply),
}

impl GroupPull<'_> {
    /// Returns the client's commit. A client omits the flag for the offset 0, which is a commit like any other here.
    fn commit(&self) -> Option<i64> {
        let has_flag = self.header.sys_flag & PullMessage::COMMIT_OFFSET_FLAG != 0;
        self.header.commit_offset.filter(|offset| *offset == 0 || has_flag)
    }

    fn queue(&self) -> ConsumedQueue<'_> {
        ConsumedQueue { group: self.request.group, topic: self.request.topic, queue_id: self.request.queue_id }
    }

    /// Returns the page that makes the client pull from the master, at this offset.
    fn pull_again(&self, offset: i64) -> Page {
        Page { suggest: 0, ..Page::pull_again(self.config, self.checked, offset) }
    }
}

impl SharedQueues for Arc<SharedGroups> {
    fn has_former_members(&self) -> bool {
        self.former_members.exist()
    }

    fn serve(
        &self,
        puller: &Arc<Puller>,
        cx: &mut Cx<'_>,
        pull: &GroupPull<'_>,
        commit: &mut Option<i64>,
    ) -> Option<Outcome> {
        puller.answer_shared(cx, self, pull, commit)
    }
}

impl Puller {
    fn answer_shared(
        self: &Arc<Self>,
        cx: &mut Cx<'_>,
        groups: &Arc<SharedGroups>,
        pull: &GroupPull<'_>,
        commit: &mut Option<i64>,
    ) -> Option<Outcome> {
        if !has_shared_queues(&pull.checked.group) {
            return self.redirect_former_member(cx, groups, pull, commit);
        }
        let language = cx.request().language;
        let committed = self.committed_offset(pull.queue());
        match groups.service_in_shared_group(&pull.checked.group, cx.conn(), language) {
            Some(Service::Ordinary) => {
                groups.note_ordinary_pull(pull.queue());
                None
            }
            Some(Service::Unverified) => {
                commit.take_if(|offset| !groups.may_commit_unverified(pull.queue(), *offset));
                None
            }
            // Only the result of a pull changes the broker that a client pulls from.
            Some(Service::Shared(_)) if self.tables.identity.role.is_slave() && !pull.config.enable_controller_mode => {
                let response = Response::After(MIN_LONG_POLL, pull.pull_again(pull.request.offset));
                Some(Outcome::Later(Box::pin(response.into_reply(cx.conn().clone()))))
            }
            Some(Service::Shared(member)) => {
                Some(self.pull_as_member(cx, groups, &member, pull, committed).unwrap_or_else(Outcome::from))
            }
            None => {
                self.note_first_pull(pull, committed);
                let page = pull.pull_again(pull.header.queue_offset);
                let client = (language, ClientThreading::of(cx.request()));
                Some(match groups.identify_puller(pull.request.group, cx.conn(), client, pull.commit()) {
                    Ok(wait) => {
                        Outcome::Later(Box::pin(async move { wait.await.map_or_else(Reply::from, |()| reply(&page)) }))
                    }
                    Err(refusal) => refusal.into(),
                })
            }
        }
    }

    fn committed_offset(&self, queue: ConsumedQueue<'_>) -> Option<i64> {
        self.tables.offsets.query(queue.group, queue.topic, queue.queue_id)
    }

    #[cold]
    fn redirect_former_member(
        &self,
        cx: &Cx<'_>,
        groups: &SharedGroups,
        pull: &GroupPull<'_>,
        commit: &mut Option<i64>,
    ) -> Option<Outcome> {
        let queue = pull.queue();
        match groups.former_members.align(cx.conn(), queue, pull.request.offset, || self.committed_offset(queue)) {
            PullAlignment::Served { min_commit } => {
                commit.take_if(|offset| *offset < min_commit);
                None
            }
            PullAlignment::Forward(offset) => Some(reply(&pull.pull_again(offset)).into()),
            PullAlignment::Restart(offset) => Some(reply(&Page::reset(pull.checked, offset)).into()),
        }
    }

    fn pull_as_member(
        self: &Arc<Self>,
        cx: &mut Cx<'_>,
        groups: &Arc<SharedGroups>,
        member: &Member,
        pull: &GroupPull<'_>,
        committed: Option<i64>,
    ) -> Result<Outcome, Refusal> {
        let GroupPull { config, header, request, checked, .. } = *pull;
        self.check_shared(member, pull)?;
        member.note_main_connection();
        checked.group_pulls.state.note_shared_pull(now_millis());
        self.note_first_pull(pull, committed);
        let timeout =
            header.suspend_timeout_millis.filter(|_| header.sys_flag & PullMessage::SUSPEND_FLAG != 0).unwrap_or(0);
        let conn = cx.conn().clone();
        let shared_pull = SharedPull {
            topic: &checked.topic,
            group: &checked.group,
            queue_id: request.queue_id,
            offset: request.offset,
            commit: pull.commit(),
            max_messages: request.wanted_messages(),
            timeout: Duration::from_millis(u64::try_from(timeout).unwrap_or(0)),
            start: committed.unwrap_or_else(|| self.start_of_group(pull, &conn)),
        };
        // A pull before its heartbeat is not filtered, and the client would drop the messages of other members.
        let version = header.sub_version.filter(|_| checked.hints.filters_by_tags);
        let filter = version.and_then(|version| member.reported_tags(request.topic, version));
        let place = GroupTopic { group: request.group, topic: request.topic };
        let filter = filter.unwrap_or_else(|| checked.filter.clone());
        let (audience, audience_version) = groups.audience(&self.filters, member, place, filter)?;
        // Only the master serves shared queues, so the page suggests no other broker.
        let empty_page = Page { suggest: 0, ..Page::nothing_new(config, checked, request.offset) };
        let pulled = groups.popper.pull_shared(config, &member.queues, &shared_pull, audience, || {
            let waiting = WaitingPull {
                reply_to: cx.park().ok_or_else(|| Refusal::new(ResponseCode::SYSTEM_BUSY, cx.park_limit_remark()))?,
                puller: self.clone(),
                groups: groups.clone(),
                group: checked.group.clone(),
                topic: checked.topic.clone(),
                empty_page,
                audience_version,
            };
            Ok((waiting, (pull.principal)()))
        });
        Ok(match pulled.map(|pulled| self.response(empty_page, pulled)) {
            None => Outcome::Parked,
            Some(Response::Now(page, records)) => {
                cx.write_with(page.code, page.remark(), &page, |out| append(&records, out))
            }
            Some(response) => Outcome::Later(Box::pin(response.into_reply(conn))),
        })
    }

    /// Records that the group reads the queue, as an ordinary pull does. So a topic that is created again starts at its first
    /// message, and a new group starts where its first member has chosen to.
    fn note_first_pull(&self, pull: &GroupPull<'_>, committed: Option<i64>) {
        let Request { group, topic, queue_id, offset, .. } = *pull.request;
        let pulls = &pull.checked.group_pulls.state;
        if pulls.offsets.lock().contains_key(&queue_id) {
            return;
        }
        self.tables.offsets.record_pull(pulls, queue_id, committed.unwrap_or(offset).min(offset), || {
            self.tables.offsets.record_member_start(group, topic, queue_id, offset);
        });
    }

    /// Returns where a group without an offset starts. A member's own offset says only how far that member has pulled.
    fn start_of_group(&self, pull: &GroupPull<'_>, conn: &ConnHandle) -> i64 {
        let Request { group, topic, queue_id, offset, .. } = *pull.request;
        let wants_all = || self.consumers.requested_start(group, conn) == RequestedStart::FirstMessage;
        if self.tables.offsets.has_reuse(group, topic, queue_id) || pull.commit().is_none() && wants_all() {
            return 0;
        }
        let first_pull = pull.checked.group_pulls.state.first_offset(queue_id);
        first_pull.into_iter().chain(pull.commit()).fold(offset, i64::min)
    }

    fn check_shared(&self, member: &Member, pull: &GroupPull<'_>) -> Result<(), Refusal> {
        let GroupPull { request, checked, .. } = *pull;
        let obstacle = match () {
            () if self.is_stopping.load(Ordering::Relaxed) || member.has_left() => return Err(Refusal::busy()),
            () if pull.is_static => "it is a static topic",
            () if request.lite_topic.is_some() || is_lmq(request.topic) => "it is a light queue",
            () if checked.queue.as_ref().is_some_and(|queue| queue.is_batch()) => "it has queue.type=BatchCQ",
            () => return Ok(()),
        };
        let Request { group, topic, .. } = request;
        let remark = format!(
            "the queues of {topic} cannot be shared, because {obstacle}: remove consume.mode from the group {group}"
        );
        Err(Refusal::new(ResponseCode::NO_PERMISSION, remark))
    }

    fn response(&self, empty_page: Page, pulled: Pulled) -> Response {
        let page = |status: Status, next| Page {
            status,
            code: status.code(next),
            next,
            max: empty_page.max.max(next),
            ..empty_page
        };
        match pulled {
            Pulled::Messages { records, next, is_cold: false } => Response::Now(page(Status::Found, next), records),
            Pulled::Messages { records, next, is_cold: true } => Response::Cold(page(Status::Found, next), records),
            Pulled::Nothing if self.is_stopping.load(Ordering::Relaxed) => Response::Error(stopping()),
            Pulled::Nothing => Response::Now(empty_page, Vec::new()),
            Pulled::AtLimit { wait } => Response::After(wait, empty_page),
            Pulled::Restart { position } => Response::Now(page(Status::OffsetReset, position), Vec::new()),
            Pulled::Rejected(refusal) => Response::Error(refusal.into()),
        }
    }
}

impl PullResponder for WaitingPull {
    fn is_open(&self) -> bool {
        self.reply_to.is_awaited()
    }

    fn has_new_filter(&self) -> bool {
        let (group, topic) = (self.group.name(), self.topic.topic_name.as_str());
        self.groups.audience_version(group, self.reply_to.conn()) != self.audience_version
            || self.puller.tables.groups.is_read_forbidden(group, topic)
    }

    fn respond(self, pulled: Pulled) {
        let reply_to = self.reply_to;
        match self.puller.response(self.empty_page, pulled) {
            Response::Now(page, records) => {
                reply_to.send_with(page.code, page.remark(), &page, |out| append(&records, out));
            }
            Response::Error(reply) => reply_to.send(&reply),
            response => {
                let reply = response.into_reply(reply_to.conn().clone());
                self.groups.popper.runtime.spawn(async move { reply_to.send(&reply.await) });
            }
        }
    }
}

impl Response {
    async fn into_reply(self, conn: ConnHandle) -> Reply {
        match self {
            Response::Now(page, records) => reply_with(&page, &records),
            Response::Cold(page, records) => {
                let _reservation = conn.reserve_response(records.iter().map(|record| record.len()).sum()).await;
                let encoded = tokio::task::spawn_blocking(move || reply_with(&page, &records));
                encoded.await.unwrap_or_else(|error| Reply::error(ResponseCode::SYSTEM_ERROR, error.to_string()))
            }
            Response::After(wait, page) => {
                tokio::time::sleep(wait).await;
                reply(&page)
            }
            Response::Error(reply) => reply,
        }
    }
}

fn reply(page: &Page) -> Reply {
    Reply::code(page.code).remark(page.status.name()).header(page)
}

fn reply_with(page: &Page, records: &[RecordSlice]) -> Reply {
    let mut body = Vec::new();
    append(records, &mut body);
    reply(page).body(body)
}

fn append(records: &[RecordSlice], out: &mut Vec<u8>) {
    records.iter().for_each(|record| store::copy_record(record, out));
}
