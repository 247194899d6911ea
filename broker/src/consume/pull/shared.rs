//! The frames around the pulls of a group with `consume.mode=SHARED`. `pop::shared` has their rules.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use config::BrokerConfig;
use remoting::body::heartbeat::SubscriptionData;
use remoting::body::subscription_group::SubscriptionGroupConfig;
use remoting::header::PullMessage;
use remoting::server::{ConnHandle, Cx, Outcome, ReplyTo};
use remoting::{Reply, ResponseCode};
use store::RecordSlice;
use store::clock::now_millis;
use store::lmq::is_lmq;

use super::wait::stopping;
use super::{Checked, Page, Puller, Request, Status};
use crate::access::authorization::Principal;
use crate::base::message::refusal::Refusal;
use crate::consume::pop::Popper;
use crate::consume::pop::shared::{PullResponder, Pulled, SharedPull};
use crate::consume::shared_groups::{Member, Service, SharedGroups};
use crate::metadata::tables::topics::Topic;
use crate::produce::send::Durable;

/// A pull of a group with shared queues, after its checks.
pub(super) struct GroupPull<'a> {
    pub(super) config: &'a BrokerConfig,
    pub(super) header: &'a PullMessage<'a>,
    pub(super) request: &'a Request<'a>,
    pub(super) checked: &'a Checked,
    pub(super) is_static: bool,
    pub(super) principal: &'a dyn Fn() -> Principal,
}

/// A pull that waits in the pop core.
struct WaitingPull {
    reply_to: ReplyTo,
    puller: Arc<Puller>,
    runtime: tokio::runtime::Handle,
    group: Arc<SubscriptionGroupConfig>,
    topic: Arc<Topic>,
    empty_page: Page,
    subscription: Option<Arc<SubscriptionData>>,
}

/// The response to a shared pull.
enum Response {
    Now(Page, Vec<RecordSlice>),
    /// The records have to be read from the disk, or their checkpoint is not durable yet.
    Deferred {
        page: Page,
        records: Vec<RecordSlice>,
        is_cold: bool,
        durable: Option<Durable>,
    },
    After(Duration, Page),
    Error(Reply),
}

impl Puller {
    /// Handles the pull, unless its client gets ordinary queues.
    pub(super) fn answer_shared(
        self: &Arc<Self>,
        cx: &mut Cx<'_>,
        groups: &Arc<SharedGroups>,
        pull: &GroupPull<'_>,
    ) -> Option<Outcome> {
        let language = cx.request().language;
        match groups.service_in_shared_group(&pull.checked.group, cx.conn(), language) {
            Some(Service::Ordinary) => None,
            Some(Service::Shared(member)) => Some(self.pull_as_member(cx, groups, &member, pull)),
            None => {
                let page = Page::pull_again(pull.config, pull.checked, pull.header.queue_offset);
                let groups = groups.clone();
                let group = pull.checked.group.clone();
                let conn = cx.conn().clone();
                Some(Outcome::Later(Box::pin(async move {
                    groups.try_identify(group.name(), &conn, language).await.map_or_else(Reply::from, |_| reply(&page))
                })))
            }
        }
    }

    fn pull_as_member(
        self: &Arc<Self>,
        cx: &mut Cx<'_>,
        groups: &SharedGroups,
        member: &Member,
        pull: &GroupPull<'_>,
    ) -> Outcome {
        let GroupPull { config, header, request, checked, .. } = *pull;
        if let Err(refusal) = self.check_shared(member, pull) {
            return refusal.into();
        }
        checked.group_pulls.state.note_shared_pull(now_millis());
        let timeout =
            header.suspend_timeout_millis.filter(|_| header.sys_flag & PullMessage::SUSPEND_FLAG != 0).unwrap_or(0);
        let shared_pull = SharedPull {
            topic: &checked.topic,
            group: &checked.group,
            queue_id: request.queue_id,
            offset: request.offset,
            // A client omits the flag for the offset 0, which is a commit like any other here.
            commit: header
                .commit_offset
                .filter(|offset| *offset == 0 || header.sys_flag & PullMessage::COMMIT_OFFSET_FLAG != 0),
            max_messages: request.wanted_messages(),
            filter: &checked.filter,
            timeout: Duration::from_millis(u64::try_from(timeout).unwrap_or(0)),
        };
        // Only the master serves shared queues, so the page suggests no other broker.
        let empty_page = Page { suggest: 0, ..Page::nothing_new(config, checked, request.offset) };
        let pulled = groups.popper.pull_shared(config, &member.queues, &shared_pull, || {
            let waiting = WaitingPull {
                reply_to: cx.park().ok_or_else(|| Refusal::new(ResponseCode::SYSTEM_BUSY, cx.park_limit_remark()))?,
                puller: self.clone(),
                runtime: groups.popper.runtime.clone(),
                group: checked.group.clone(),
                topic: checked.topic.clone(),
                empty_page,
                subscription: self.subscription_on(request.group, request.topic, cx.conn()),
            };
            Ok((waiting, (pull.principal)()))
        });
        match pulled.map(|pulled| self.response(empty_page, pulled)) {
            None => Outcome::Parked,
            Some(Response::Now(page, records)) => {
                cx.write_with(page.code, page.remark(), &page, |out| append(&records, out))
            }
            Some(response) => Outcome::Later(Box::pin(response.into_reply(cx.conn().clone()))),
        }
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

    fn subscription_on(&self, group: &str, topic: &str, conn: &ConnHandle) -> Option<Arc<SubscriptionData>> {
        self.parts.consumers.find_for_pull(group, topic, Some(conn.id()))?.0.subscription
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
            Pulled::Messages { records, next, is_cold: false, durable: None } => {
                Response::Now(page(Status::Found, next), records)
            }
            Pulled::Messages { records, next, is_cold, durable } => {
                Response::Deferred { page: page(Status::Found, next), records, is_cold, durable }
            }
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
        let current = self.puller.subscription_on(group, topic, self.reply_to.conn());
        current.as_ref().map(Arc::as_ptr) != self.subscription.as_ref().map(Arc::as_ptr)
            || self.puller.parts.groups.is_read_forbidden(group, topic)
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
                self.runtime.spawn(async move { reply_to.send(&reply.await) });
            }
        }
    }
}

impl Response {
    async fn into_reply(self, conn: ConnHandle) -> Reply {
        match self {
            Response::Now(page, records) => reply_with(&page, &records),
            Response::Deferred { page, records, is_cold, durable } => {
                // After an error the client repeats its pull, which returns the messages.
                if let Err(refusal) = Popper::confirm_ordered(durable).await {
                    return refusal.into();
                }
                let _reservation = conn.reserve_response(records.iter().map(|record| record.len()).sum()).await;
                if !is_cold {
                    return reply_with(&page, &records);
                }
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
