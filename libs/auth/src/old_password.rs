//! A replaced password that stays valid for a while, so that clients can move to the new one without an outage.

use std::net::IpAddr;
use std::time::Duration;

use chrono::Utc;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::user::{Password, User};

/// `mqadmin -c` repeats a request for each replica. A repetition within this time changes no expiry time.
const REPETITION_TOLERANCE: Duration = Duration::from_secs(30);

/// A point in time, in milliseconds since the epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct EpochMillis(pub i64);

impl EpochMillis {
    pub(crate) fn now() -> EpochMillis {
        EpochMillis(Utc::now().timestamp_millis())
    }

    fn after(self, duration: Duration) -> EpochMillis {
        EpochMillis(self.0.saturating_add(duration.as_millis().try_into().unwrap_or(i64::MAX)))
    }
}

/// It is a member of its user's record. Java and earlier releases ignore it, and drop it when they change that user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OldPassword {
    pub(crate) password: Password,
    /// From this time on, brokers reject the password.
    pub expires_at: EpochMillis,
}

impl OldPassword {
    pub(crate) fn is_valid(&self) -> bool {
        EpochMillis::now() < self.expires_at
    }
}

/// The member `rotation` in the body of AUTH_UPDATE_USER. A broker that does not know it changes nothing.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PasswordRotation {
    pub(crate) password: Password,
    keep_old_millis: u64,
}

impl PasswordRotation {
    /// Sets a new password, and keeps the present one valid for `keep_old`.
    pub fn new(password: Password, keep_old: Duration) -> PasswordRotation {
        PasswordRotation { password, keep_old_millis: keep_old.as_millis().try_into().unwrap_or(u64::MAX) }
    }

    /// Returns the user after the rotation. With the present password, only the expiry time of the old one changes.
    ///
    /// # Errors
    /// The user would have three valid passwords. The error is the remark of the response.
    pub(crate) fn applied_to(&self, user: &User) -> Result<User, &'static str> {
        let expires_at = EpochMillis::now().after(Duration::from_millis(self.keep_old_millis));
        let is_repetition =
            |old: &OldPassword| (old.expires_at..old.expires_at.after(REPETITION_TOLERANCE)).contains(&expires_at);
        let old_password = match user.valid_old_password() {
            Some(old) if self.password == user.password && is_repetition(old) => Some(old.clone()),
            old if self.password == user.password => old.map(|old| OldPassword { expires_at, ..old.clone() }),
            Some(old) if old.password != self.password => {
                return Err("The user still has an old password. End it first with `updateUser -p PRESENT_PASSWORD`.");
            }
            _ => Some(OldPassword { password: user.password.clone(), expires_at }),
        };
        Ok(User { password: self.password.clone(), old_password, ..user.clone() })
    }
}

/// A request that was signed with an old password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PasswordUse {
    /// The time of the request.
    pub time: EpochMillis,
    /// The address of its client.
    pub address: IpAddr,
}

/// What one process has seen of an old password. It is neither stored nor replicated.
#[derive(Debug)]
pub(crate) struct PasswordUsage {
    observed_since: EpochMillis,
    last_use: Mutex<Option<PasswordUse>>,
}

impl PasswordUsage {
    pub(crate) fn new() -> PasswordUsage {
        PasswordUsage { observed_since: EpochMillis::now(), last_use: Mutex::default() }
    }

    pub(crate) fn record(&self, address: IpAddr) {
        *self.last_use.lock() = Some(PasswordUse { time: EpochMillis::now(), address });
    }

    pub(crate) fn status(&self, old: &OldPassword) -> OldPasswordStatus {
        let last_use = *self.last_use.lock();
        OldPasswordStatus { expires_at: old.expires_at, observed_since: self.observed_since, last_use }
    }
}

/// What a broker reports about a valid old password. It has no secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OldPasswordStatus {
    /// From this time on, brokers reject the password.
    pub expires_at: EpochMillis,
    /// The time of the rotation, or of the broker's startup if that is later.
    pub observed_since: EpochMillis,
    /// The last use on this broker since then.
    pub last_use: Option<PasswordUse>,
}
