//! Finds the reason under which the metrics count a refused send.

use remoting::ResponseCode;

use super::Sender;
use crate::base::message::refusal::Refusal;
use crate::metadata::stats::RejectionReason;

impl Sender {
    #[cold]
    pub(super) fn count_refusal(&self, topic: &str, refusal: &Refusal) {
        self.tables.topics.count_rejected_send(topic, self.reason_of(topic, refusal));
    }

    /// Java's codes are ambiguous, so the broker's state decides between the causes of a server's error.
    fn reason_of(&self, topic: &str, refusal: &Refusal) -> RejectionReason {
        match refusal.code {
            ResponseCode::NO_PERMISSION => RejectionReason::NoPermission,
            ResponseCode::TOPIC_NOT_EXIST => RejectionReason::UnknownTopic,
            ResponseCode::MESSAGE_ILLEGAL | ResponseCode::INVALID_PARAMETER => RejectionReason::InvalidMessage,
            ResponseCode::NOT_LEADER_FOR_QUEUE => RejectionReason::WrongBroker,
            _ if self.tables.identity.role.is_slave() => RejectionReason::WrongBroker,
            ResponseCode::SYSTEM_BUSY => RejectionReason::Busy,
            _ if self.need(true).is_err_and(|lack| lack == *refusal) => RejectionReason::TooFewReplicas,
            _ if self.store.health().disk_full => RejectionReason::DiskFull,
            ResponseCode::SERVICE_NOT_AVAILABLE if self.tables.topics.drain_of(Some(topic)).is_some() => {
                RejectionReason::WrongBroker
            }
            _ => RejectionReason::Other,
        }
    }
}
