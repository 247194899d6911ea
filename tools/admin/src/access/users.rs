//! Users.

use std::time::Duration;

use auth::{OldPasswordStatus, Password, PasswordRotation, UserStatus, UserType};
use remoting::header::{BROKER_USER, CreateUser, DeleteUser, GetUser, ListUsers, UpdateUser};
use remoting::{Command, RequestCode};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{Admin, Error};

/// A user. In a change, `None` means the default or the current value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct User {
    /// The name, which is the access key.
    pub username: String,
    /// The secret key. Brokers return it only to super users. `Serialize` and `Debug` never show it.
    #[serde(skip_serializing)]
    pub password: Option<Password>,
    /// `Super` or `Normal`.
    pub user_type: Option<String>,
    /// `enable` or `disable`.
    pub user_status: Option<String>,
    /// What the responding broker knows about an old password that is still valid. A change ignores it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub old_password_status: Option<OldPasswordStatus>,
}

impl User {
    /// Whether the user may do everything.
    pub fn is_super(&self) -> bool {
        self.user_type.as_deref().and_then(UserType::from_name) == Some(UserType::Super)
    }

    /// Whether brokers reject the user's requests.
    pub fn is_disabled(&self) -> bool {
        self.user_status.as_deref().and_then(UserStatus::from_name) == Some(UserStatus::Disable)
    }

    /// Rejects unknown words and a blank password, which a Java broker ignores although it reports success.
    pub fn validate(&self) -> Result<(), Error> {
        if let Some(word) = self.user_type.as_deref().filter(|word| UserType::from_name(word).is_none()) {
            return Err(Error::InvalidInput(format!("the user type must be Super or Normal, not {word:?}")));
        }
        if let Some(word) = self.user_status.as_deref().filter(|word| UserStatus::from_name(word).is_none()) {
            return Err(Error::InvalidInput(format!("the user status must be enable or disable, not {word:?}")));
        }
        if self.password.as_ref().is_some_and(Password::is_blank) {
            return Err(Error::InvalidInput("the password is blank".into()));
        }
        self.password.iter().try_for_each(Password::check_new).map_err(|error| Error::InvalidInput(error.to_string()))
    }

    /// The body of a request, with the password.
    fn to_body(&self) -> Result<String, Error> {
        self.validate()?;
        let User { username, password, user_type, user_status, .. } = self;
        let body =
            json!({"username": username, "password": password, "userType": user_type, "userStatus": user_status});
        Ok(body.to_string())
    }
}

impl Admin {
    /// Returns the users of a broker whose names contain `filter`.
    pub async fn users(&self, address: &str, filter: Option<&str>) -> Result<Vec<User>, Error> {
        let request =
            Command::request(RequestCode::AUTH_LIST_USER).header(&ListUsers { filter: filter.map(Into::into) });
        Ok(self.call_json::<Option<_>>(address, request).await?.unwrap_or_default())
    }

    /// Returns a user, or `None` if the broker has none of that name.
    pub async fn user(&self, address: &str, name: &str) -> Result<Option<User>, Error> {
        let header = GetUser { username: Some(name.into()) };
        self.call_json(address, Command::request(RequestCode::AUTH_GET_USER).header(&header)).await
    }

    /// Whether a broker says that it signs its own requests as this user. Java brokers and FerroMQ 0.7.0 never do.
    pub async fn is_broker_user(&self, address: &str, name: &str) -> Result<bool, Error> {
        let request = Command::request(RequestCode::AUTH_GET_USER).header(&GetUser { username: Some(name.into()) });
        Ok(self.call(address, request).await?.get(BROKER_USER).is_some())
    }

    /// Creates a user, which needs a password.
    pub async fn create_user(&self, address: &str, user: &User) -> Result<(), Error> {
        let header = CreateUser { username: Some(user.username.as_str().into()) };
        let request = Command::request(RequestCode::AUTH_CREATE_USER).header(&header).body(user.to_body()?);
        self.call(address, request).await.map(drop)
    }

    /// Changes those fields of a user that are `Some`.
    pub async fn update_user(&self, address: &str, user: &User) -> Result<(), Error> {
        let header = UpdateUser { username: Some(user.username.as_str().into()) };
        let request = Command::request(RequestCode::AUTH_UPDATE_USER).header(&header).body(user.to_body()?);
        self.call(address, request).await.map(drop)
    }

    /// Gives a user a new password, and keeps the present one valid for `keep_old`.
    pub async fn rotate_password(
        &self,
        address: &str,
        name: &str,
        password: &Password,
        keep_old: Duration,
    ) -> Result<(), Error> {
        let body = json!({"username": name, "rotation": PasswordRotation::new(password.clone(), keep_old)});
        let request =
            Command::request(RequestCode::AUTH_UPDATE_USER).header(&UpdateUser { username: Some(name.into()) });
        if self.call(address, request.body(body.to_string())).await?.body.is_empty() {
            return Err(Error::Failed(format!("{address} is too old to keep two passwords, and has changed nothing")));
        }
        Ok(())
    }

    /// Deletes a user with its ACL. A missing user is no error.
    pub async fn delete_user(&self, address: &str, name: &str) -> Result<(), Error> {
        let header = DeleteUser { username: Some(name.into()) };
        self.call(address, Command::request(RequestCode::AUTH_DELETE_USER).header(&header)).await.map(drop)
    }

    /// Creates or overwrites a user that was read from another broker.
    pub async fn copy_user(&self, address: &str, user: &User) -> Result<(), Error> {
        let name = &user.username;
        if user.password.is_none() {
            return Err(Error::InvalidInput(format!("only a super user can read the password of {name} to copy it")));
        }
        match self.user(address, name).await? {
            Some(_) => self.update_user(address, user).await,
            None => self.create_user(address, user).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn alice() -> User {
        User { username: "alice".into(), password: Some(Password::new("s3cret")), ..User::default() }
    }

    #[test]
    fn only_requests_contain_the_password() {
        assert!(alice().to_body().unwrap().contains(r#""password":"s3cret""#));
        assert!(!serde_json::to_string(&alice()).unwrap().contains("s3cret"));
        assert!(!format!("{:?}", alice()).contains("s3cret"));
    }

    #[test]
    fn changes_that_a_java_broker_would_ignore_are_rejected() {
        for user in [
            User { user_type: Some("Admin".into()), ..alice() },
            User { user_status: Some("disabled".into()), ..alice() },
            User { password: Some(Password::new(" ")), ..alice() },
            User { password: Some(Password::new("${PASSWORD}")), ..alice() },
        ] {
            assert!(matches!(user.to_body(), Err(Error::InvalidInput(_))), "{user:?}");
        }
    }
}
