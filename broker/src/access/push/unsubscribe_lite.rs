//! NOTIFY_UNSUBSCRIBE_LITE (200073): another client of an exclusive group has taken over a lite topic.

use remoting::header::NotifyUnsubscribeLite;
use remoting::{Command, RequestCode};

pub(crate) fn notice(group: &str, client_id: &str, lite_topic: &str) -> Command {
    let header = NotifyUnsubscribeLite {
        lite_topic: lite_topic.into(),
        consumer_group: group.into(),
        client_id: client_id.into(),
        ..Default::default()
    };
    Command::request(RequestCode::NOTIFY_UNSUBSCRIBE_LITE).header(&header)
}
