//! Authentication and authorization of remoting requests, by the broker's own table of permissions.

use std::cell::Cell;
use std::sync::Arc;

use auth::{ACCESS_KEY, Account, Action, Need, Refusal, ResourceKind, SIGNATURE, Signed};
use broker::handlers::access::{self, Access, Names};
use broker::names;
use remoting::header::DELETED_TOPIC;
use remoting::{Command, Request, RequestCode, ResponseCode};
use store::record::RecordView;

use super::session::Session;
use super::{Failure, Gateway};
use crate::users::{Client, owner_of};

/// The permissions that a request code needs; `None` leaves it to super users.
pub(super) type Rules = Option<&'static [Access]>;

pub(super) fn of(code: RequestCode) -> Rules {
    if code == RequestCode::GET_ROUTEINFO_BY_TOPIC {
        return Some(&[Access::Topic(Names::Field("topic"), &[Action::Pub, Action::Sub, Action::Get])]);
    }
    broker::handlers::routes().find(|route| route.code == code).map(|route| route.access)
}

/// A resource's kind and name, and the actions of which one is needed.
type OwnedNeed = (ResourceKind, Option<String>, &'static [Action]);

/// The permissions that one request needs.
pub(super) struct Needs {
    resources: Result<Vec<OwnedNeed>, Denial>,
    /// The commit log offset of the message whose topic is the one without a name.
    message: Option<u64>,
}

/// Why no policy can allow a request.
enum Denial {
    SuperOnly,
    Malformed,
}

impl Needs {
    pub(super) fn of(rules: Rules, request: &Request<'_>) -> Needs {
        let message = Cell::new(None);
        let note_message = |offset| {
            message.set(Some(offset));
            None
        };
        let is_for_super = |rule: &Access| matches!(rule, Access::Super(applies) if applies(request));
        let rules = rules.filter(|rules| !rules.iter().any(is_for_super)).ok_or(Denial::SuperOnly);
        let resources =
            rules.and_then(|rules| access::needs(rules, request, &note_message).map_err(|_| Denial::Malformed));
        let resources =
            resources.map(|all| all.into_iter().map(|it| (it.kind, it.name.map(Into::into), it.actions)).collect());
        Needs { resources, message: message.get() }
    }
}

impl Gateway {
    /// Returns the sender of a request; `None` if the request needs no signature.
    pub(super) async fn authenticate(
        &self,
        session: &Session,
        request: &Command,
    ) -> Result<Option<Arc<Account>>, Failure> {
        if !self.users.checks.needs_login(request.code) {
            return Ok(None);
        }
        let (client, signature) = (client(session, request), request.get(SIGNATURE).unwrap_or_default());
        let fields = || request.fields.iter().map(|(name, value)| (name, value.as_str()));
        let signed = Signed { version: request.version, body: &request.body };
        let account =
            self.users.authenticate(client, |users| users.authenticate(client.user, signature, fields, signed));
        Ok(Some(account.await?))
    }

    pub(super) async fn authorize(
        &self,
        session: &Session,
        account: &Account,
        request: &Command,
        needs: Needs,
        broker: Option<&str>,
    ) -> Result<(), Failure> {
        if account.is_super() {
            return Ok(());
        }
        let client = client(session, request);
        let resources = needs.resources.map_err(|denial| match denial {
            Denial::SuperOnly => client.deny(&Refusal::NoRight { user: account.name().to_owned(), code: request.code }),
            Denial::Malformed => client.deny(&Refusal::NoResource),
        })?;
        let message_topic = match needs.message.zip(broker) {
            Some((offset, broker)) => self.topic_of_message(broker, offset).await?,
            None => None,
        };
        let needs = resources.iter().map(|(kind, name, actions)| {
            let name = name.as_deref().or(message_topic.as_deref().filter(|_| *kind == ResourceKind::Topic));
            Need { kind: *kind, name, actions }
        });
        // These two name the retry topic of a message that the group has popped.
        let is_lease =
            matches!(RequestCode(request.code), RequestCode::ACK_MESSAGE | RequestCode::CHANGE_MESSAGE_INVISIBLETIME);
        let group = request.get("consumerGroup").filter(|_| is_lease);
        let authorized = account.authorize_with_owners(client.address, needs, |topic| owner_of(topic, group));
        Ok(authorized.map_err(|refusal| client.deny(&refusal))?)
    }

    /// The topic to which the message at a commit log offset was sent. The topic in the request proves nothing.
    async fn topic_of_message(&self, broker: &str, offset: u64) -> Result<Option<String>, Failure> {
        let request = Command::request(RequestCode::VIEW_MESSAGE_BY_ID).field("offset", offset);
        let response = self.remote.request(broker, request).await?;
        if let Some(topic) = response.get(DELETED_TOPIC) {
            return Ok(Some(topic.to_owned()));
        }
        let record = RecordView::parse(&response.body).ok().filter(|_| response.code == ResponseCode::SUCCESS.0);
        Ok(record.filter(|record| u64::try_from(record.phys_offset()) == Ok(offset)).map(|record| {
            // In other topics the producer may have set the property.
            let real_topic = record.properties().get("REAL_TOPIC").filter(|_| names::is_internal_topic(record.topic()));
            real_topic.unwrap_or(record.topic()).to_owned()
        }))
    }
}

fn client<'a>(session: &Session, request: &'a Command) -> Client<'a> {
    let user = request.get(ACCESS_KEY).unwrap_or_default();
    Client { user, address: session.conn.peer().ip(), code: RequestCode(request.code) }
}
