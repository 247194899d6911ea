//! Access control lists.

use auth::{Action, Decision, Resource, ResourceKind};
use config::Network;
use remoting::header::{CreateAcl, DeleteAcl, GetAcl, ListAcls, UpdateAcl};
use remoting::{Command, RequestCode};
use serde::{Deserialize, Serialize};

use crate::{Admin, Error, json_body};

/// The policies of a subject.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Acl {
    /// Who they apply to, such as `User:alice`.
    pub subject: String,
    /// At most one of each type.
    pub policies: Vec<Policy>,
}

/// Rules of the same precedence.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Policy {
    /// `Custom`, which `None` also means, or `Default`, which applies where no custom rule does.
    pub policy_type: Option<String>,
    /// The rules.
    pub entries: Vec<PolicyEntry>,
}

/// A rule for one resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PolicyEntry {
    /// A name or a pattern, such as `Topic:orders` or `Group:app*`.
    pub resource: String,
    /// Such as `Pub`, `Sub` or `All`.
    pub actions: Vec<String>,
    /// The addresses and networks that it is limited to.
    pub source_ips: Option<Vec<String>>,
    /// `Allow` or `Deny`.
    pub decision: String,
}

/// The policy that a rule belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PolicyKind {
    /// Its rules decide first.
    Custom,
    /// Its rules apply where no custom rule does.
    Default,
}

impl Acl {
    /// Creates an ACL with custom rules.
    pub fn new(subject: impl Into<String>, entries: Vec<PolicyEntry>) -> Acl {
        Acl { subject: subject.into(), policies: vec![Policy { policy_type: None, entries }] }
    }

    /// Returns all rules, each with its policy.
    pub fn entries(&self) -> impl Iterator<Item = (&Policy, &PolicyEntry)> {
        self.policies.iter().flat_map(|policy| policy.entries.iter().map(move |entry| (policy, entry)))
    }

    /// Returns the name of the user in the subject.
    pub fn user(&self) -> Result<&str, Error> {
        let subject = &self.subject;
        let invalid =
            || Error::InvalidInput(format!("invalid subject {subject:?}: write it as User:NAME, such as User:alice"));
        auth::user_of(subject).filter(|name| !name.is_empty()).ok_or_else(invalid)
    }

    /// Rejects what brokers reject without naming the field, and unknown actions, which a Java broker ignores.
    pub fn validate(&self) -> Result<(), Error> {
        self.user()?;
        self.entries().try_for_each(|(_, entry)| entry.validate().map_err(Error::InvalidInput))
    }
}

impl PolicyEntry {
    fn validate(&self) -> Result<(), String> {
        let PolicyEntry { resource, actions, source_ips, decision } = self;
        if Resource::parse(resource).is_none() {
            return Err(format!(
                "invalid resource {resource:?}: begin it with its type, as in Topic:orders or Group:app*"
            ));
        }
        if let Some(action) = actions.iter().find(|action| Action::from_name(action).is_none()) {
            return Err(format!(
                "an action must be All, Pub, Sub, Create, Update, Delete, Get or List, not {action:?}"
            ));
        }
        if let Some(source) = source_ips.iter().flatten().find(|source| Network::parse(source).is_none()) {
            return Err(format!("invalid source IP {source:?}: write an address or a network, such as 10.0.0.0/8"));
        }
        match Decision::from_name(decision) {
            Some(_) => Ok(()),
            None => Err(format!("the decision must be Allow or Deny, not {decision:?}")),
        }
    }
}

/// Checks that the name or the prefix of a resource can match a legal name. Brokers accept any text there.
///
/// # Errors
/// A rule for this resource would have no effect, or would cover only a part of the text.
pub fn check_resource(text: &str) -> Result<(), Error> {
    let Some(kind) = Resource::parse(text).map(|it| it.resource_type).filter(|kind| *kind != ResourceKind::Any) else {
        return Ok(());
    };
    let name = text.split_once(':').map_or("", |(_, name)| name);
    let is_legal = |char: char| match char {
        ',' | ';' | '*' | '?' | '"' | '\'' => false,
        ':' => kind != ResourceKind::Topic,
        ' ' => kind == ResourceKind::Cluster,
        _ => char.is_ascii_graphic() || char.is_alphanumeric() && kind != ResourceKind::Topic,
    };
    let problem = match name.trim_end_matches('*').chars().find(|char| !is_legal(*char)) {
        Some(char) => format!("no name has the character {char:?}"),
        None if name.is_empty() => "its name is missing".to_owned(),
        None => return Ok(()),
    };
    Err(Error::InvalidInput(format!("invalid resource {text:?}: {problem}; write Topic:orders or Group:app*")))
}

impl Admin {
    /// Returns the ACLs of a broker whose subjects contain `subject`, with the rules whose resources contain
    /// `resource`.
    pub async fn acls(&self, address: &str, subject: Option<&str>, resource: Option<&str>) -> Result<Vec<Acl>, Error> {
        let header = ListAcls { subject_filter: subject.map(Into::into), resource_filter: resource.map(Into::into) };
        let request = Command::request(RequestCode::AUTH_LIST_ACL).header(&header);
        Ok(self.call_json::<Option<_>>(address, request).await?.unwrap_or_default())
    }

    /// Returns the ACL of a subject, or `None` if it has none. An unknown subject is an error.
    pub async fn acl(&self, address: &str, subject: &str) -> Result<Option<Acl>, Error> {
        let header = GetAcl { subject: Some(subject.into()) };
        self.call_json(address, Command::request(RequestCode::AUTH_GET_ACL).header(&header)).await
    }

    /// Adds rules to a subject. Each replaces the rule for the same resource.
    pub async fn create_acl(&self, address: &str, acl: &Acl) -> Result<(), Error> {
        acl.validate()?;
        let header = CreateAcl { subject: Some(acl.subject.as_str().into()) };
        let request = Command::request(RequestCode::AUTH_CREATE_ACL).header(&header).body(json_body(acl)?);
        self.call(address, request).await.map(drop)
    }

    /// Has the effect of [`Admin::create_acl`], with a request code of its own.
    pub async fn update_acl(&self, address: &str, acl: &Acl) -> Result<(), Error> {
        acl.validate()?;
        let header = UpdateAcl { subject: Some(acl.subject.as_str().into()) };
        let request = Command::request(RequestCode::AUTH_UPDATE_ACL).header(&header).body(json_body(acl)?);
        self.call(address, request).await.map(drop)
    }

    /// Deletes a subject's rule for one resource, or all its rules.
    pub async fn delete_acl(
        &self,
        address: &str,
        subject: &str,
        policy: Option<PolicyKind>,
        resource: Option<&str>,
    ) -> Result<(), Error> {
        // For a resource that it cannot parse, a Java broker deletes all rules.
        if let Some(resource) = resource.filter(|resource| Resource::parse(resource).is_none()) {
            return Err(Error::InvalidInput(format!("{resource:?} is not a resource, such as Topic:orders")));
        }
        let policy_type = policy.map(|policy| if policy == PolicyKind::Default { "Default" } else { "Custom" }.into());
        let header = DeleteAcl { subject: Some(subject.into()), policy_type, resource: resource.map(Into::into) };
        self.call(address, Command::request(RequestCode::AUTH_DELETE_ACL).header(&header)).await.map(drop)
    }
}
