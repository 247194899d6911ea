//! Asks a broker what the client's user may do. Only the broker knows which permissions a request needs.

use std::collections::BTreeSet;

use remoting::body::permissions::IntendedRequest;
use remoting::{Command, RequestCode};

use crate::topics::retry_topic;
use crate::{Admin, Error, json_body};

/// A change of the cluster that needs a permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation<'a> {
    /// Creates a topic whose name is not known yet.
    CreateTopic,
    /// Creates this topic, or changes its settings.
    ChangeTopic(&'a str),
    /// Deletes this topic.
    DeleteTopic(&'a str),
    /// Purges this topic.
    PurgeTopic(&'a str),
    /// Lets a broker delete the route of this topic.
    DeleteRoute(&'a str),
    /// Sends a message to this topic.
    Send(&'a str),
    /// Cancels a scheduled message of this topic.
    CancelScheduled(&'a str),
    /// Restarts the checks of a transaction of this topic.
    RecheckTransaction(&'a str),
    /// Creates a group whose name is not known yet.
    CreateGroup,
    /// Changes the settings of this group.
    ChangeGroup(&'a str),
    /// Deletes this group.
    DeleteGroup(&'a str),
    /// Resets the offsets of a group in a topic.
    Reset { group: &'a str, topic: &'a str },
    /// Skips a message of a topic for a group.
    Skip { group: &'a str, topic: &'a str },
    /// Redrives dead letters of this group.
    Redrive(&'a str),
    /// Changes the configuration of a broker.
    ChangeBroker,
    /// Creates or deletes users and their rules.
    ManageUsers,
}

/// The operations that brokers would reject. The default rejects none.
#[derive(Clone, Debug, Default)]
pub struct Permissions {
    denied: BTreeSet<IntendedRequest>,
}

impl Permissions {
    /// Whether an operation is not known to be rejected.
    pub fn allows(&self, operation: Operation<'_>) -> bool {
        !self.denied.contains(&operation.request())
    }

    /// Returns the permissions that allow what one of the two allows.
    #[must_use]
    pub fn union(self, other: Permissions) -> Permissions {
        Permissions { denied: &self.denied & &other.denied }
    }
}

impl Admin {
    /// Returns which of the operations a broker would reject, with one request. Java brokers and FerroMQ 0.7.0 reject it.
    pub async fn permissions(&self, address: &str, operations: &[Operation<'_>]) -> Result<Permissions, Error> {
        let requests = BTreeSet::from_iter(operations.iter().map(|operation| operation.request()));
        let request = Command::request(RequestCode::CHECK_PERMISSIONS).body(json_body(&requests)?);
        let allowed: Vec<bool> = self.call_json(address, request).await?;
        let denied = requests.into_iter().zip(allowed).filter(|(_, is_allowed)| !is_allowed);
        Ok(Permissions { denied: denied.map(|(request, _)| request).collect() })
    }
}

impl Operation<'_> {
    /// Returns a request without which the operation cannot succeed.
    fn request(self) -> IntendedRequest {
        let request = |code: RequestCode, topic: Option<&str>, group: Option<&str>| IntendedRequest {
            code: code.0,
            topic: topic.map(str::to_owned),
            group: group.map(str::to_owned),
        };
        match self {
            Self::CreateTopic => request(RequestCode::UPDATE_AND_CREATE_TOPIC, None, None),
            Self::ChangeTopic(topic) => request(RequestCode::UPDATE_AND_CREATE_TOPIC, Some(topic), None),
            Self::DeleteTopic(topic) => request(RequestCode::DELETE_TOPIC_IN_BROKER, Some(topic), None),
            Self::PurgeTopic(topic) => request(RequestCode::PURGE_TOPIC, Some(topic), None),
            Self::DeleteRoute(topic) => request(RequestCode::DELETE_TOPIC_ROUTE, Some(topic), None),
            Self::Send(topic) => request(RequestCode::SEND_MESSAGE_V2, Some(topic), None),
            Self::CancelScheduled(topic) => request(RequestCode::CANCEL_SCHEDULED_MESSAGE, Some(topic), None),
            Self::RecheckTransaction(topic) => request(RequestCode::RESUME_CHECK_HALF_MESSAGE, Some(topic), None),
            Self::CreateGroup => request(RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, None, None),
            Self::ChangeGroup(group) => request(RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, None, Some(group)),
            Self::DeleteGroup(group) => request(RequestCode::DELETE_SUBSCRIPTIONGROUP, None, Some(group)),
            Self::Reset { group, topic } => {
                request(RequestCode::INVOKE_BROKER_TO_RESET_OFFSET, Some(topic), Some(group))
            }
            Self::Skip { group, topic } => request(RequestCode::SKIP_MESSAGE, Some(topic), Some(group)),
            Self::Redrive(group) => request(RequestCode::SEND_MESSAGE_V2, Some(&retry_topic(group)), None),
            Self::ChangeBroker => request(RequestCode::UPDATE_BROKER_CONFIG, None, None),
            Self::ManageUsers => request(RequestCode::AUTH_CREATE_USER, None, None),
        }
    }
}
