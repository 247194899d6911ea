//! EndTransaction, and the ids of transactions.
//!
//! An id is `commit log offset:queue offset:broker name` of the half message. So any server can end a transaction, at
//! any time. Clients can make ids up, so the half message is read and compared with the request first.

use std::fmt;
use std::sync::Arc;

use auth::Action;
use config::system_names::HALF_TOPIC;
use remoting::header::{EndTransaction, ViewMessage};
use remoting::trace::{Resolution, Step};
use remoting::{Command, RequestCode, ResponseCode};
use store::clock::now_millis;
use store::record::{RecordView, sys_flag};

use super::request::BROKER_TIMEOUT;
use super::trace::{PRODUCER_GROUP, Subject};
use super::{Service, validate};
use crate::proto::{self, Code, Status, TransactionResolution, TransactionSource};
use crate::{Caller, Error};

/// The position of a half message. Clients get its `Display` form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TransactionId<'a> {
    pub(super) broker: &'a str,
    pub(super) queue_offset: i64,
    pub(super) log_offset: i64,
}

impl<'a> TransactionId<'a> {
    /// The id that a CHECK_TRANSACTION_STATE request of `broker` asks about; `None` if the request is malformed.
    pub(super) fn of_check(broker: &'a str, request: &Command) -> Option<TransactionId<'a>> {
        let number = |name| request.get(name)?.parse().ok();
        Some(TransactionId {
            broker,
            queue_offset: number("tranStateTableOffset")?,
            log_offset: number("commitLogOffset")?,
        })
    }

    fn parse(text: &'a str) -> Option<TransactionId<'a>> {
        let mut parts = text.splitn(3, ':');
        let mut offset = || parts.next()?.parse().ok().filter(|offset| *offset >= 0);
        let (log_offset, queue_offset) = (offset()?, offset()?);
        Some(TransactionId { broker: parts.next()?, queue_offset, log_offset })
    }
}

impl fmt::Display for TransactionId<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.log_offset, self.queue_offset, self.broker)
    }
}

impl Service {
    pub(crate) async fn end_transaction(
        self: &Arc<Self>,
        caller: &Caller,
        request: proto::EndTransactionRequest,
    ) -> Result<proto::EndTransactionResponse, Error> {
        let topic = validate::topic(&request.topic)?;
        self.authorize_topic(caller, topic, &[Action::Pub]).await?;
        if validate::is_blank(&request.transaction_id) {
            return Err(invalid_id("transaction id cannot be empty"));
        }
        let id = TransactionId::parse(&request.transaction_id).ok_or_else(|| {
            invalid_id("the transaction id was issued by another server; a transaction check will resolve it")
        })?;
        let ok = proto::EndTransactionResponse { status: Some(Status::ok()) };
        let (commit_or_rollback, resolution) = match request.resolution() {
            TransactionResolution::Commit => (sys_flag::TRANSACTION_COMMIT, Resolution::Commit),
            TransactionResolution::Rollback => (sys_flag::TRANSACTION_ROLLBACK, Resolution::Rollback),
            // The transaction stays open until the next check.
            TransactionResolution::Unspecified => return Ok(ok),
        };
        let broker = self.backend.broker(id.broker, topic).await?;

        let view = ViewMessage { topic: Some(topic.into()), offset: id.log_offset };
        let view = Command::request(RequestCode::VIEW_MESSAGE_BY_ID).header(&view);
        let half = broker.call(caller, view, BROKER_TIMEOUT).await?;
        let half = match ResponseCode(half.code) {
            // There is no message, or one of another topic. The remark could reveal that topic.
            ResponseCode::SYSTEM_ERROR | ResponseCode::NO_PERMISSION => None,
            _ => Some(Error::check(half)?.body),
        };
        let half = half.as_deref().and_then(|half| RecordView::parse(half).ok());
        let Some(half) = half.filter(|half| is_half_message(half, id, topic, &request.message_id)) else {
            return Err(invalid_id("the topic has no transaction with this transaction id and message id"));
        };
        // A consumer may get the message before the broker's response is here.
        let (started_at, is_from_check) = (now_millis(), request.source() == TransactionSource::SourceServerCheck);

        let end = EndTransaction {
            bname: Some(id.broker.into()),
            topic: Some(topic.into()),
            producer_group: topic.into(),
            tran_state_table_offset: id.queue_offset,
            commit_log_offset: id.log_offset,
            commit_or_rollback,
            from_transaction_check: is_from_check,
            msg_id: Some(request.message_id.as_str().into()),
            transaction_id: Some(request.message_id.as_str().into()),
            ..EndTransaction::default()
        };
        let end = Command::request(RequestCode::END_TRANSACTION).header(&end);
        let response = broker.call(caller, end, BROKER_TIMEOUT).await?;
        if ResponseCode(response.code) == ResponseCode::ILLEGAL_OPERATION {
            let reason = "the recovery duration of the transaction has passed; a transaction check will resolve it";
            return Err(Error::new(Code::BadRequest, reason));
        }
        Error::check(response)?;
        if self.backend.is_traced(topic) {
            let step = Step::TransactionEnded {
                tag: half.properties().get("TAGS").unwrap_or_default(),
                store_host: &half.store_host().to_string(),
                transaction_id: &request.transaction_id,
                resolution,
                is_from_check,
            };
            self.trace(caller, Subject::of_record(id.broker, topic, PRODUCER_GROUP, &half), started_at, step);
        }
        Ok(ok)
    }
}

/// Whether a record is the half message that a request means. Brokers compare only the producer group, which a
/// remoting client may name after any topic. After a crash or a failover, another message may have the same offsets.
fn is_half_message(record: &RecordView<'_>, id: TransactionId<'_>, topic: &str, message_id: &str) -> bool {
    let properties = record.properties();
    record.topic_bytes() == HALF_TOPIC.as_bytes()
        && record.queue_offset() == id.queue_offset
        && properties.get("REAL_TOPIC") == Some(topic)
        && properties.get("UNIQ_KEY").is_none_or(|key| message_id.is_empty() || key == message_id)
}

fn invalid_id(reason: &str) -> Error {
    Error::new(Code::InvalidTransactionId, reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_carry_the_position_of_the_half_message() {
        let check = Command::request(RequestCode::CHECK_TRANSACTION_STATE).field("tranStateTableOffset", 7);
        assert_eq!(TransactionId::of_check("a:b", &check), None);
        let id = TransactionId::of_check("a:b", &check.field("commitLogOffset", 4096)).unwrap();
        assert_eq!(id.to_string(), "4096:7:a:b");
        assert_eq!(TransactionId::parse("4096:7:a:b"), Some(id));
        for text in ["01DDC372DEAA2F5BD10B3525DB00000001", "1:2", "-1:2:a", "1:x:a"] {
            assert_eq!(TransactionId::parse(text), None, "{text}");
        }
    }
}
