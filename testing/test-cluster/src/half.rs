//! Half messages, and the requests that end their transactions.

use remoting::Command;
use store::record::MessageId;

use crate::requests::{end_transaction, set};
use crate::responses::number;

/// The position of a half message.
#[derive(Clone, Copy, Debug)]
pub struct Half {
    queue_offset: i64,
    /// The commit log offset.
    pub log_offset: i64,
}

impl Half {
    /// Reads the response to its send.
    pub fn of_response(response: &Command) -> Half {
        let id = MessageId::parse(response.get("msgId").unwrap()).unwrap();
        Half { queue_offset: number(response, "queueOffset"), log_offset: id.phys_offset as i64 }
    }

    /// Reads the broker's transaction check.
    pub fn of_check(check: &Command) -> Half {
        Half { queue_offset: number(check, "tranStateTableOffset"), log_offset: number(check, "commitLogOffset") }
    }

    /// Builds the commit or rollback. `outcome` is a transaction type of `sys_flag`.
    pub fn end(self, outcome: i32) -> Command {
        set(end_transaction(self.queue_offset, self.log_offset, outcome), "fromTransactionCheck", true)
    }
}
