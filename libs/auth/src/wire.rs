//! Users and policies as the admin requests have them: with names instead of numbers, and members that may be missing.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::codes::{Action, Decision, PolicyType, UserStatus, UserType};
use crate::old_password::{OldPassword, OldPasswordStatus, PasswordRotation};
use crate::policy::{Entry, Environment, Policies, Policy, Resource};
use crate::snapshot::Snapshot;
use crate::user::{Password, User};

/// A user in a request or an answer.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct UserInfo {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) password: Option<Password>,
    #[serde(skip_serializing_if = "Option::is_none")]
    user_status: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    user_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) username: Option<String>,
    /// Only a request has it.
    #[serde(skip_serializing)]
    pub(crate) rotation: Option<PasswordRotation>,
    /// Only a response with passwords has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    old_password: Option<OldPassword>,
    #[serde(skip_serializing_if = "Option::is_none", skip_deserializing)]
    old_password_status: Option<OldPasswordStatus>,
}

impl UserInfo {
    pub(crate) fn new(user: &User, with_password: bool) -> UserInfo {
        UserInfo {
            password: with_password.then(|| user.password.clone()),
            user_status: Some(user.user_status.name().to_owned()),
            user_type: Some(user.user_type.name().to_owned()),
            username: Some(user.username.clone()),
            rotation: None,
            old_password: user.valid_old_password().filter(|_| with_password).cloned(),
            old_password_status: None,
        }
    }

    /// As [`UserInfo::new`], with what `users` know about an old password.
    pub(crate) fn with_status(users: &Snapshot, user: &User, with_password: bool) -> UserInfo {
        UserInfo {
            old_password_status: users.old_password_status(&user.username),
            ..UserInfo::new(user, with_password)
        }
    }

    /// Returns the user of a broker's response; `None` if the broker has withheld the password.
    pub(crate) fn into_user(self) -> Option<User> {
        let user_status = self.status().unwrap_or(UserStatus::Enable);
        let user_type = self.user_type().unwrap_or(UserType::Normal);
        Some(User {
            user_status,
            old_password: self.old_password,
            ..User::new(self.username?, self.password?, user_type)
        })
    }

    /// Rejects an unknown status or type, which Java ignores.
    pub(crate) fn check_spelling(&self) -> Result<(), String> {
        word(self.user_status.as_deref(), UserStatus::from_name, "The userStatus must be enable or disable.")?;
        word(self.user_type.as_deref(), UserType::from_name, "The userType must be Super or Normal.").map(drop)
    }

    /// The status; `None` for an unknown word, as in Java.
    pub(crate) fn status(&self) -> Option<UserStatus> {
        UserStatus::from_name(self.user_status.as_deref()?)
    }

    /// The type; `None` for an unknown word, as in Java.
    pub(crate) fn user_type(&self) -> Option<UserType> {
        UserType::from_name(self.user_type.as_deref()?)
    }
}

/// The policies of a subject in a request or an answer.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AclInfo {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) policies: Option<Vec<PolicyInfo>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) subject: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PolicyInfo {
    #[serde(skip_serializing_if = "Option::is_none")]
    entries: Option<Vec<EntryInfo>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    policy_type: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct EntryInfo {
    #[serde(skip_serializing_if = "Option::is_none")]
    actions: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    decision: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    resource: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    source_ips: Option<Vec<String>>,
}

impl AclInfo {
    pub(crate) fn new(user: &str, policies: &[Policy]) -> AclInfo {
        let entry = |entry: &Entry| EntryInfo {
            actions: Some(entry.actions.iter().map(|action| action.name().to_owned()).collect()),
            decision: Some(entry.decision.name().to_owned()),
            resource: Some(entry.resource.to_string()),
            source_ips: Some(entry.environment.source_ips.clone()).filter(|sources| !sources.is_empty()),
        };
        let policies = policies.iter().map(|policy| PolicyInfo {
            entries: Some(policy.entries.iter().map(entry).collect()),
            policy_type: Some(policy.policy_type.name().to_owned()),
        });
        AclInfo { policies: Some(policies.collect()), subject: Some(subject_of(user)) }
    }
}

/// Rejects unknown actions and policy types, which Java ignores.
pub(crate) fn check_spelling(infos: &[PolicyInfo]) -> Result<(), String> {
    let action = |name: &str| Action::from_name(name).filter(|action| *action != Action::Unknown);
    for info in infos {
        policy_type(info.policy_type.as_deref())?;
        for name in info.entries.iter().flatten().flat_map(|entry| entry.actions.iter().flatten()) {
            word(Some(name), action, "An action must be All, Pub, Sub, Create, Update, Delete, Get or List.")?;
        }
    }
    Ok(())
}

pub(crate) fn policy_type(name: Option<&str>) -> Result<Option<PolicyType>, String> {
    word(name, PolicyType::from_name, "The policyType must be Custom or Default.")
}

/// Parses an optional name of a value. A blank one counts as missing.
fn word<T>(name: Option<&str>, parse: impl Fn(&str) -> Option<T>, error: &str) -> Result<Option<T>, String> {
    name.filter(|name| !name.trim().is_empty()).map(|name| parse(name).ok_or_else(|| error.to_owned())).transpose()
}

/// Reads policies. The error is Java's text for what is wrong.
pub(crate) fn policies(infos: Vec<PolicyInfo>) -> Result<Policies, &'static str> {
    let mut policies = Vec::new();
    for info in infos {
        let entries = info.entries.unwrap_or_default();
        if entries.is_empty() {
            continue;
        }
        let entries = entries.into_iter().map(entry).collect::<Result<_, _>>()?;
        let policy_type = info.policy_type.and_then(|name| PolicyType::from_name(&name));
        policies.push(Policy { entries, policy_type: policy_type.unwrap_or(PolicyType::Custom) });
    }
    if policies.is_empty() { Err("The policies is empty.") } else { Ok(policies) }
}

fn entry(info: EntryInfo) -> Result<Entry, &'static str> {
    let resource = info.resource.and_then(|resource| Resource::parse(&resource)).ok_or("The resource is null.")?;
    let actions = info.actions.unwrap_or_default();
    let actions: Vec<_> = actions.iter().filter_map(|name| Action::from_name(name)).collect();
    if actions.is_empty() {
        return Err("The actions is empty.");
    }
    if actions.contains(&Action::Any) {
        return Err("The actions can not be Any.");
    }
    let source_ips = info.source_ips.unwrap_or_default();
    for source in &source_ips {
        if source.trim().is_empty() {
            return Err("The source ip is empty.");
        }
        if config::Network::parse(source).is_none() {
            return Err("The source ip is invalid.");
        }
    }
    let decision = info.decision.and_then(|name| Decision::from_name(&name));
    let decision = decision.ok_or("The decision is null or illegal.")?;
    Ok(Entry { actions, decision, environment: Environment { source_ips }, resource })
}

/// The name of the user in a subject such as `User:alice`.
pub fn user_of(subject: &str) -> Option<&str> {
    let (kind, name) = subject.split_once(':').unwrap_or((subject, ""));
    kind.eq_ignore_ascii_case("User").then_some(name)
}

/// The subject of a user: the inverse of [`user_of`].
pub(crate) fn subject_of(user: &str) -> String {
    format!("User:{user}")
}

/// Reads JSON that may hold a password. The error says where it is wrong, and never shows the text.
pub(crate) fn read_json<T: DeserializeOwned>(text: &[u8]) -> Result<T, String> {
    serde_json::from_slice(text).map_err(|error| {
        let what = if error.is_data() { "a member is missing or has a wrong type" } else { "it is not JSON" };
        format!("{what} (line {}, column {})", error.line(), error.column())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_do_not_show_the_text() {
        for text in [r#"{"password":["secret"]}"#, r#"{"password":"secret"#, r#"{"userType":"secret","userType":{}}"#] {
            let error = read_json::<UserInfo>(text.as_bytes()).unwrap_err();
            assert!(!error.contains("secret") && error.contains("column"), "{error}");
        }
    }

    #[test]
    fn wrong_entries_get_javas_texts() {
        let refused = |entry: &str| {
            let policies: Vec<PolicyInfo> = serde_json::from_str(&format!(r#"[{{"entries":[{entry}]}}]"#)).unwrap();
            super::policies(policies).map(|policies| policies.len())
        };
        let with = |actions: &str, source: &str, decision: &str| {
            format!(r#"{{"resource":"Topic:T","actions":[{actions}],"sourceIps":[{source}],"decision":"{decision}"}}"#)
        };
        assert_eq!(refused(r#"{"resource":"Topics:T"}"#), Err("The resource is null."));
        assert_eq!(refused(&with("\"Publish\"", "", "Allow")), Err("The actions is empty."));
        assert_eq!(refused(&with("\"Any\"", "", "Allow")), Err("The actions can not be Any."));
        assert_eq!(refused(&with("\"Pub\"", "\" \"", "Allow")), Err("The source ip is empty."));
        assert_eq!(refused(&with("\"Pub\"", "\"host\"", "Allow")), Err("The source ip is invalid."));
        assert_eq!(refused(&with("\"Pub\"", "", "Perhaps")), Err("The decision is null or illegal."));
        assert_eq!(refused(&with("\"Pub\"", "\"10.0.0.0/8\"", "deny")), Ok(1));
        assert_eq!(super::policies(Vec::new()), Err("The policies is empty."));
    }
}
