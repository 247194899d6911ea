//! Asks the members of a group with shared queues what kind of consumer they are.
//!
//! No heartbeat says whether a listener is orderly, and after a restart requests arrive before any heartbeat. So the broker asks
//! each connection (GET_CONSUMER_RUNNING_INFO), until a response has the evidence.
//!
//! That request can [block Java's client](ClientThreading) while it has queues without an offset. So a new member is asked at its
//! first heartbeat, before it has queues. While the question to any other member is postponed, its pulls get responses, from
//! which the client takes its offsets.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use remoting::body::heartbeat::{ConsumeType, ConsumerData, MessageModel};
use remoting::server::ConnHandle;
use remoting::{Language, ResponseCode};

use super::member::{Member, Origin};
use super::report::{ConsumerKind, MemberReport};
use super::{Service, SharedGroups};
use crate::access::clients::{ClientThreading, ObservedPulls, Question, Report, Respondent};
use crate::base::message::refusal::Refusal;
use crate::consume::pop::shared::timing::{MIN_QUESTION_INTERVAL, PULL_ROUND_TIME, QUESTION_BACKOFF_DIVISOR};

impl SharedGroups {
    /// Asks the client on a connection what kind of consumer it is. The requests of a connection share one question.
    pub(crate) async fn identify(
        self: &Arc<Self>,
        group: &str,
        conn: &ConnHandle,
        language: Language,
    ) -> Result<Service, Refusal> {
        let member = self.find_or_create(group, conn, language, Origin::Unknown)?;
        self.await_report(&member, group).await?;
        member.service().ok_or_else(|| unidentified(group, "this client has not said what kind of consumer it is"))
    }

    /// Registers the sender of a pull that needs its report. The result waits for that report, but only for a short time.
    pub(crate) fn identify_puller(
        self: &Arc<Self>,
        group: &str,
        conn: &ConnHandle,
        (language, threading): (Language, ClientThreading),
        commit: Option<i64>,
    ) -> Result<impl Future<Output = Result<(), Refusal>> + use<>, Refusal> {
        let member = self.find_or_create(group, conn, language, Origin::Unknown)?;
        member.note_main_connection();
        let can_block = threading == ClientThreading::CallbackThread;
        member.lacks_offsets.fetch_or(can_block && commit.is_none(), Ordering::Relaxed);
        let (groups, group) = (self.clone(), group.to_owned());
        Ok(async move {
            if can_block {
                tokio::time::sleep_until((member.created_at + PULL_ROUND_TIME).into()).await;
            }
            groups.await_report(&member, &group).await
        })
    }

    /// Begins to identify a member of Java's client at its heartbeat, which usually precedes its first queue.
    pub(crate) fn identify_early(
        self: &Arc<Self>,
        heartbeat: &ConsumerData,
        conn: &ConnHandle,
        threading: ClientThreading,
    ) {
        let group = &heartbeat.group_name;
        if !self.asks_members(group) {
            return;
        }
        if let Some(known) = self.find(group, conn) {
            return known.note_main_connection();
        }
        if threading == ClientThreading::NotJava || self.service(group, conn, Language::JAVA).is_some() {
            return;
        }
        // After a failure, the member's next request tries again, and gets the error.
        let Ok(member) = self.find_or_create(group, conn, Language::JAVA, Origin::Unknown) else { return };
        member.note_main_connection();
        if heartbeat.consume_type == Some(ConsumeType::Actively)
            || heartbeat.message_model == Some(MessageModel::Broadcasting)
        {
            member.report.get_or_init(|| MemberReport::of_kind(ConsumerKind::Other));
        } else {
            _ = self.ask(&member, Respondent { pulls: ObservedPulls::NotStarted, ..member.respondent(group) });
        }
    }

    /// Asks a member that is served without a report. No request of that member waits for one.
    pub(super) fn ask_again(self: &Arc<Self>, member: &Arc<Member>, group: &str) {
        if matches!(member.clone().service(), Some(Service::Unverified)) && !member.has_left() {
            _ = self.ask(member, member.respondent(group));
        }
    }

    async fn await_report(self: &Arc<Self>, member: &Arc<Member>, group: &str) -> Result<(), Refusal> {
        if member.report.get().is_some() {
            return Ok(());
        }
        let question = self.ask(member, member.respondent(group))?;
        let is_open = question.as_ref().is_some_and(Question::is_open);
        if let Some(question) = question
            && let Some(report) = question.wait().await
        {
            self.take_report(member, group, &report);
        }
        if !is_open && member.report.get().is_none() {
            tokio::time::sleep(MIN_QUESTION_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns a recent question about a member's kind, unless a new one could block its client. A late report counts too.
    fn ask(self: &Arc<Self>, member: &Arc<Member>, respondent: Respondent<'_>) -> Result<Option<Question>, Refusal> {
        let group = respondent.group;
        // Go's client responds only if the request has its id.
        if member.language == Language::GO && self.consumers.client_id_on(group, &member.conn).is_none() {
            return Err(unidentified(group, "this connection has sent no heartbeat yet"));
        }
        let interval = MIN_QUESTION_INTERVAL.max(member.created_at.elapsed() / QUESTION_BACKOFF_DIVISOR);
        let oldest = member.created_at.max(Instant::now() - interval);
        let runtime = &self.popper.runtime;
        let Some(question) = self.consumers.ask(runtime, respondent, oldest)? else { return Ok(None) };
        let on_report = {
            let (groups, member, group) = (self.clone(), member.clone(), group.to_owned());
            move |report: &Report| groups.take_report(&member, &group, report)
        };
        member.kind_reader.read(runtime, &question, on_report);
        Ok(Some(question))
    }

    fn take_report(&self, member: &Member, group: &str, report: &Report) {
        // An earlier question may describe a consumer that the client has replaced.
        if report.asked_at < member.created_at || member.report.get().is_some() {
            return;
        }
        let has_heartbeat = self.consumers.has_subscriptions(group, &member.conn);
        let model = self.consumers.find(group, "").filter(|_| has_heartbeat).and_then(|found| found.message_model);
        self.record_cached_starts(group, report);
        let Some(report) = MemberReport::read(report, group, model) else { return };
        if !has_heartbeat && let Some(table) = self.table.write().get_mut(group) {
            // The other members must know its filters before it can pull.
            table.reported.add(&report.subscriptions);
        }
        _ = member.report.set(report);
    }

    /// Records where a member's unfinished messages begin. A member commits nothing until it has finished one, so after a restart
    /// or a failover only its report shows where its group has started.
    fn record_cached_starts(&self, group: &str, report: &Report) {
        for (topic, queue_id, cache) in report.caches_of(&self.tables.identity.name) {
            let (first, count) = cache.extent();
            if count > 0 && self.popper.stored_queue(topic, queue_id).is_some() {
                self.tables.offsets.record_member_start(group, topic, queue_id, first);
            }
        }
    }
}

fn unidentified(group: &str, reason: &str) -> Refusal {
    Refusal::new(ResponseCode::SYSTEM_BUSY, format!("the group {group} has shared queues, and {reason}"))
}
