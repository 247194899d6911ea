//! SyncLiteSubscription: changes a client's subscriptions to lite topics on every broker of their parent topic.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use remoting::body::fastjson;
use remoting::body::lite::{LiteAction, LiteSubscription, LiteSubscriptionCtlBody, OffsetKind, OffsetOption};
use remoting::{Command, RequestCode};
use tokio::time::Instant;

use super::clients::unknown_client;
use super::receive::{is_readable, no_readable_queue};
use super::{Service, validate};
use crate::proto::offset_option::{OffsetType, Policy};
use crate::proto::{ClientType, Code, LiteSubscriptionAction, Status};
use crate::{Caller, Error, proto};

const SYNC_TIMEOUT: Duration = Duration::from_secs(2);

/// By how much a request may exceed the group's quota, which the SDKs enforce.
const QUOTA_TOLERANCE: i64 = 300;

impl Service {
    pub(crate) async fn sync_lite_subscription(
        self: &Arc<Self>,
        caller: &Caller,
        request: proto::SyncLiteSubscriptionRequest,
    ) -> Result<proto::SyncLiteSubscriptionResponse, Error> {
        let client_id = caller.client_id()?;
        let (topic, group_name) = (validate::topic(&request.topic)?, validate::group(&request.group)?);
        let action = action(request.action)?;
        let mut offset = None;
        if action == LiteAction::PartialAdd {
            request.lite_topic_set.iter().try_for_each(|name| validate::lite_topic(&self.config, name))?;
            offset = request.offset_option.map(offset_option).transpose()?;
        }
        // Java checks nothing for an empty set, although that can remove subscriptions.
        self.authorize_subscription(caller, group_name, topic, None).await?;

        let group = self.consumer_group(group_name, Some(topic)).await?;
        group.check_lite_parent(topic)?;
        let quota = group.lite_subscription_quota();
        if request.lite_topic_set.len() as i64 > i64::from(quota) + QUOTA_TOLERANCE {
            let reason = format!("lite subscription quota exceeded: {quota}");
            return Err(Error::new(Code::LiteSubscriptionQuotaExceeded, reason));
        }
        let session = self.sessions.open(caller)?;
        if session.is_terminated() {
            return Err(unknown_client());
        }
        if action == LiteAction::PartialAdd {
            self.lite_rate_limiter.acquire(self.config.max_sync_lite_subscription_rate, Instant::now())?;
        }
        let command = command(LiteSubscription {
            action: Some(action),
            client_id: client_id.to_owned(),
            group: group_name.to_owned(),
            lite_topic_set: request.lite_topic_set.into_iter().collect(),
            offset_option: offset,
            topic: topic.to_owned(),
            version: request.version.unwrap_or_default(),
        })?;
        let route = self.backend.route(topic).await?;
        let updates = route.brokers.iter().filter(|broker| is_readable(broker)).map(|broker| async {
            let broker = self.backend.broker(&broker.name, topic).await?;
            let link = self
                .register_consumer(caller, &session, group_name, None, ClientType::LitePushConsumer, &broker)
                .await?;
            Error::check(link.connection.call(caller, command.clone(), SYNC_TIMEOUT).await?)
        });
        join_all(updates).await.into_iter().reduce(Result::and).ok_or_else(no_readable_queue)??;
        Ok(proto::SyncLiteSubscriptionResponse { status: Some(Status::ok()) })
    }
}

/// The request that removes all subscriptions of a client.
pub(super) fn remove_all(client_id: &str, group: &str, topic: &str) -> Result<Command, Error> {
    command(LiteSubscription {
        action: Some(LiteAction::CompleteRemove),
        client_id: client_id.to_owned(),
        group: group.to_owned(),
        topic: topic.to_owned(),
        ..LiteSubscription::default()
    })
}

fn command(subscription: LiteSubscription) -> Result<Command, Error> {
    let body = fastjson::to_vec(&LiteSubscriptionCtlBody { subscription_set: vec![subscription] });
    let body = body.map_err(|error| Error::new(Code::InternalServerError, error.to_string()))?;
    Ok(Command::request(RequestCode::LITE_SUBSCRIPTION_CTL).body(body))
}

fn action(number: i32) -> Result<LiteAction, Error> {
    match LiteSubscriptionAction::try_from(number) {
        Ok(LiteSubscriptionAction::PartialAdd) => Ok(LiteAction::PartialAdd),
        Ok(LiteSubscriptionAction::PartialRemove) => Ok(LiteAction::PartialRemove),
        Ok(LiteSubscriptionAction::CompleteAdd) => Ok(LiteAction::CompleteAdd),
        Ok(LiteSubscriptionAction::CompleteRemove) => Ok(LiteAction::CompleteRemove),
        Err(_) => Err(Error::new(Code::BadRequest, format!("unknown subscription action {number}"))),
    }
}

fn offset_option(option: proto::OffsetOption) -> Result<OffsetOption, Error> {
    let unknown = || Error::new(Code::BadRequest, "unknown offset option");
    Ok(match option.offset_type.ok_or_else(unknown)? {
        OffsetType::Policy(policy) => match Policy::try_from(policy).map_err(|_| unknown())? {
            Policy::Last => OffsetOption::LAST,
            Policy::Min => OffsetOption::MIN,
            Policy::Max => OffsetOption::MAX,
        },
        OffsetType::Offset(value) => OffsetOption { kind: OffsetKind::Offset, value },
        OffsetType::TailN(value) => OffsetOption { kind: OffsetKind::TailN, value },
        OffsetType::Timestamp(value) => OffsetOption { kind: OffsetKind::Timestamp, value },
    })
}

/// Limits the rate of new subscriptions, with a burst of one second.
#[derive(Default)]
pub(super) struct RateLimiter {
    /// When the admitted requests would have ended at exactly the permitted rate.
    busy_until: Mutex<Option<Instant>>,
}

impl RateLimiter {
    fn acquire(&self, per_second: i32, now: Instant) -> Result<(), Error> {
        const SECOND: Duration = Duration::from_secs(1);
        let mut busy_until = self.busy_until.lock();
        let end = busy_until.unwrap_or(now).max(now) + SECOND / per_second.max(1).unsigned_abs();
        if end > now + SECOND {
            return Err(Error::new(Code::TooManyRequests, "too many SyncLiteSubscription requests"));
        }
        *busy_until = Some(end);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_limit_allows_a_burst_of_one_second() {
        let (limiter, start) = (RateLimiter::default(), Instant::now());
        let admitted =
            |millis| (0..100).filter(|_| limiter.acquire(10, start + Duration::from_millis(millis)).is_ok()).count();
        assert_eq!([admitted(0), admitted(50), admitted(300), admitted(60_000)], [10, 0, 3, 10]);
    }
}
