//! Users, and passwords that are not printed.

use std::fmt;

use serde::de::{Deserializer, Error, Visitor};
use serde::{Deserialize, Serialize};

use crate::codes::{UserStatus, UserType};
use crate::old_password::OldPassword;
use crate::placeholder::{self, UnresolvedReference};

/// The text that a password is printed as.
const MASK: &str = "******";

/// A password. Signatures are made with it, so it is stored as it is; `Debug` does not show it.
#[derive(Clone, Default, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Password(String);

impl Password {
    /// Wraps a password.
    pub fn new(password: impl Into<String>) -> Password {
        Password(password.into())
    }

    /// The password itself. It must not reach a log.
    pub fn reveal(&self) -> &str {
        &self.0
    }

    /// Whether it has no characters but blanks.
    pub fn is_blank(&self) -> bool {
        self.0.trim().is_empty()
    }

    /// Checks a text that is about to become a password. Stored passwords are not checked.
    pub fn check_new(&self) -> Result<(), UnresolvedReference> {
        placeholder::check(&self.0)
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(MASK)
    }
}

/// Accepts a number as text, as Java does, because operators write `12345678` without quotes.
impl<'de> Deserialize<'de> for Password {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Password, D::Error> {
        struct Text;
        impl Visitor<'_> for Text {
            type Value = Password;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a password")
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<Password, E> {
                Ok(Password::new(text))
            }

            fn visit_u64<E: Error>(self, number: u64) -> Result<Password, E> {
                Ok(Password::new(number.to_string()))
            }

            fn visit_i64<E: Error>(self, number: i64) -> Result<Password, E> {
                Ok(Password::new(number.to_string()))
            }
        }
        deserializer.deserialize_any(Text)
    }
}

/// A user, with the members and their order as Java stores them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct User {
    /// The key of the user's signatures.
    #[serde(default)]
    pub password: Password,
    #[serde(default)]
    pub(crate) subject_type: SubjectType,
    /// Whether the user may log in.
    #[serde(default = "enabled")]
    pub user_status: UserStatus,
    /// Whether the user may do everything.
    #[serde(default = "normal")]
    pub user_type: UserType,
    /// The name, which requests have as `AccessKey`.
    pub username: String,
    /// The password before the last rotation. It may have expired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) old_password: Option<OldPassword>,
}

impl User {
    /// An enabled user.
    pub fn new(username: impl Into<String>, password: Password, user_type: UserType) -> User {
        let (username, user_status) = (username.into(), UserStatus::Enable);
        User { password, subject_type: SubjectType, user_status, user_type, username, old_password: None }
    }

    /// The password before the last rotation, unless it has expired.
    pub fn valid_old_password(&self) -> Option<&OldPassword> {
        self.old_password.as_ref().filter(|old| old.is_valid())
    }
}

fn enabled() -> UserStatus {
    UserStatus::Enable
}

fn normal() -> UserType {
    UserType::Normal
}

/// The kind of a subject: always 1, a user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SubjectType;

impl Serialize for SubjectType {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u8(1)
    }
}

impl<'de> Deserialize<'de> for SubjectType {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<SubjectType, D::Error> {
        serde::de::IgnoredAny::deserialize(deserializer).map(|_| SubjectType)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_is_written_as_java_does() {
        let text = r#"{"password":"b0b&Söhne","subjectType":1,"userStatus":2,"userType":2,"username":"bob"}"#;
        let user: User = serde_json::from_str(text).unwrap();
        assert_eq!((user.user_status, user.user_type), (UserStatus::Disable, UserType::Normal));
        assert_eq!(serde_json::to_string(&user).unwrap(), text);
    }

    #[test]
    fn a_password_is_not_printed() {
        let user = User::new("bob", Password::new("b0b"), UserType::Normal);
        let printed = format!("{user:?}");
        assert!(printed.contains("bob") && !printed.contains("b0b"), "{printed}");
    }

    #[test]
    fn a_password_may_be_a_number() {
        assert_eq!(serde_json::from_str::<Password>("12345678").unwrap().reveal(), "12345678");
    }
}
