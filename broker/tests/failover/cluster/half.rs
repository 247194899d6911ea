//! Half messages, and the requests that end their transactions.

use remoting::{Command, RequestCode};
use store::record::MessageId;

use crate::common::number;

/// The position of a half message.
#[derive(Clone, Copy, Debug)]
pub struct Half {
    queue_offset: i64,
    log_offset: i64,
}

impl Half {
    pub fn of_response(response: &Command) -> Half {
        let id = MessageId::parse(response.get("msgId").unwrap()).unwrap();
        Half { queue_offset: number(response, "queueOffset"), log_offset: id.phys_offset as i64 }
    }

    pub fn of_check(check: &Command) -> Half {
        Half { queue_offset: number(check, "tranStateTableOffset"), log_offset: number(check, "commitLogOffset") }
    }

    /// `outcome` is a transaction type of `sys_flag`.
    pub fn end(self, outcome: i32) -> Command {
        Command::request(RequestCode::END_TRANSACTION)
            .field("producerGroup", "PG")
            .field("tranStateTableOffset", self.queue_offset)
            .field("commitLogOffset", self.log_offset)
            .field("commitOrRollback", outcome)
            .field("fromTransactionCheck", true)
            .field("msgId", "id")
    }
}
