//! The objects that a request changes, and their values before and after it.

use std::fmt;
use std::sync::Arc;

use auth::Password;
use config::LiveFile;
use config::secret::MASK;
use program::audit;
use remoting::{Request, RequestCode};
use serde_json::{Value, json};

use crate::access::authorization::Resource;
use crate::access::users::Users;
use crate::base::identity::Identity;
use crate::metadata::tables::groups::Groups;
use crate::metadata::tables::topics::TopicTable;
use crate::requests::handlers::access::{Access, Action, ResourceKind, needs};
use crate::requests::handlers::route::Route;
use crate::wiring::parts::Parts;

/// What a record is about.
pub(super) enum Object {
    Topic(String),
    Group(String),
    /// A user with its policies.
    User(String),
    /// The keys in this body of a change of the configuration.
    Settings(Vec<u8>),
    /// The resources of a request whose parameters say what it does, such as a reset of offsets.
    Resources(Vec<String>),
}

impl Object {
    /// The list is empty if the request only reads.
    pub(super) fn all_of(route: &Route, request: &Request<'_>, identity: &Identity) -> Vec<Object> {
        let field = |name| request.fields.get(name).map(|value| audit::truncated(&value.to_cow()).to_owned());
        let user_of_policies = || Some(field("subject")?.split_once(':')?.1.to_owned());
        let resources = needs(route.access, request, &|_| None).unwrap_or_default();
        let names =
            || resources.iter().filter_map(|it| Some((it.kind, audit::truncated(it.name.as_deref()?).to_owned())));
        let label = |resource: &Resource<'_>| {
            let all = if resource.kind == ResourceKind::Cluster { &identity.cluster } else { "*" };
            format!("{}:{}", resource.kind.name(), audit::truncated(resource.name.as_deref().unwrap_or(all)))
        };
        let is_about_accounts = route.code.is_about_accounts()
            || (RequestCode::UPDATE_AND_CREATE_ACL_CONFIG..=RequestCode::DELETE_ACL_CONFIG).contains(&route.code);
        let user = field("username").or_else(|| field("accessKey")).or_else(user_of_policies);
        match (route.code, user.filter(|_| is_about_accounts)) {
            (_, Some(user)) => vec![Object::User(user)],
            (RequestCode::AUTH_LIST_USER | RequestCode::GET_BROKER_CLUSTER_ACL_CONFIG, _) => {
                vec![Object::Resources(vec!["User:*".to_owned()])]
            }
            (RequestCode::UPDATE_BROKER_CONFIG, _) => vec![Object::Settings(request.body.to_vec())],
            (RequestCode::UPDATE_AND_GET_GROUP_FORBIDDEN, _) if field("readable").is_none() => Vec::new(),
            (RequestCode::PURGE_TOPIC, _) if field("dryRun").as_deref() == Some("true") => Vec::new(),
            (code, _)
                if code != RequestCode::UPDATE_AND_CREATE_STATIC_TOPIC
                    && (has_action(route, Action::Create) || has_action(route, Action::Delete))
                    && names().next().is_some() =>
            {
                let object =
                    |(kind, name)| if kind == ResourceKind::Topic { Object::Topic(name) } else { Object::Group(name) };
                names().map(object).collect()
            }
            _ => vec![Object::Resources(resources.iter().map(label).collect())],
        }
    }

    /// Returns the message keys under which a search finds the records of this object.
    pub(super) fn keys(&self) -> String {
        self.to_string().replace(|char: char| char.is_control() || char == ',', "")
    }
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Object::Topic(name) => write!(f, "Topic:{name}"),
            Object::Group(name) => write!(f, "Group:{name}"),
            Object::User(name) => write!(f, "User:{name}"),
            Object::Settings(_) => f.write_str("Configuration"),
            Object::Resources(labels) => f.write_str(&labels.join(", ")),
        }
    }
}

/// Whether a request has no effect if it leaves the value of its object as it is. Other requests also act on things that
/// the value does not show: a deletion removes offsets, and a secret key has only a mask.
pub(super) fn is_idempotent(route: &Route) -> bool {
    has_action(route, Action::Create) || route.code.is_about_accounts()
}

fn has_action(route: &Route, action: Action) -> bool {
    route
        .access
        .iter()
        .any(|access| matches!(access, Access::Topic(_, actions) | Access::Group(_, actions) if *actions == [action]))
}

/// The value of an object at one time.
#[derive(PartialEq)]
pub(super) struct State {
    /// It is null if the object does not exist.
    value: Value,
    password: Option<Password>,
}

impl State {
    /// Returns the value for a record. It says only whether the password differs from that of the `earlier` state.
    pub(super) fn shown_after(&self, earlier: Option<&State>) -> Value {
        let mut value = self.value.clone();
        if self.password.is_some() {
            let has_changed =
                earlier.is_some_and(|earlier| earlier.password.is_some() && earlier.password != self.password);
            value["password"] = if has_changed { "changed" } else { MASK }.into();
        }
        value
    }
}

/// Reads the tables that have the objects.
pub(super) struct States {
    topics: Arc<TopicTable>,
    groups: Arc<Groups>,
    users: Arc<Users>,
    settings: Arc<LiveFile>,
}

impl States {
    pub(super) fn new(parts: &Parts) -> States {
        let topics = parts.tables.topics.clone();
        let groups = parts.tables.groups.clone();
        States { topics, groups, users: parts.users.clone(), settings: parts.settings.clone() }
    }

    /// Returns `None` for an object that has no value.
    pub(super) fn read(&self, object: &Object) -> Option<State> {
        let value = match object {
            Object::Topic(name) => json!(self.topics.get(name).as_ref().map(|topic| topic.config())),
            Object::Group(name) => json!(self.groups.get(name).as_deref()),
            Object::User(name) => return self.read_user(name),
            Object::Settings(body) => audit::settings_in(body, &self.settings),
            Object::Resources(_) => return None,
        };
        Some(State { value, password: None })
    }

    fn read_user(&self, name: &str) -> Option<State> {
        let current = self.users.directory.as_ref()?.current();
        let user = current.user(name);
        let describe = |user: &auth::User| {
            let policies = current.describe_policies(name);
            let mut value =
                json!({"userType": user.user_type.name(), "userStatus": user.user_status.name(), "policies": policies});
            if let Some(old) = user.valid_old_password() {
                value["oldPasswordExpiresAt"] = json!(old.expires_at);
            }
            value
        };
        Some(State { value: json!(user.map(describe)), password: user.map(|user| user.password.clone()) })
    }
}
