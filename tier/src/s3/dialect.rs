//! How a server wants its uploads.

use std::sync::atomic::{AtomicBool, Ordering};

use http::StatusCode;
use parking_lot::Mutex;

/// How a PUT says that its object must not exist.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Condition {
    #[default]
    Standard,
    Oss,
    Cos,
    Google,
    /// The server has no way.
    None,
}

impl Condition {
    /// The name and the value.
    pub(crate) fn header(self) -> Option<(&'static str, &'static str)> {
        match self {
            Condition::Standard => Some(("if-none-match", "*")),
            Condition::Oss => Some(("x-oss-forbid-overwrite", "true")),
            Condition::Cos => Some(("x-cos-forbid-overwrite", "true")),
            Condition::Google => Some(("x-goog-if-generation-match", "0")),
            Condition::None => None,
        }
    }
}

/// What is known of a server so far.
#[derive(Debug, Default)]
pub(crate) struct Dialect {
    condition: Mutex<Condition>,
    is_condition_rejected: AtomicBool,
    /// A bucket with Object Lock has asked for `Content-MD5`. Others are spared its CPU time.
    pub(super) needs_md5: AtomicBool,
}

impl Dialect {
    pub(crate) fn condition(&self) -> Condition {
        *self.condition.lock()
    }

    pub(crate) fn set_condition(&self, condition: Condition) {
        *self.condition.lock() = condition;
        self.is_condition_rejected.store(false, Ordering::Relaxed);
    }

    /// Whether the last response to a conditional PUT says that the server does not understand it. An outage does not.
    pub(crate) fn is_condition_rejected(&self) -> bool {
        self.is_condition_rejected.load(Ordering::Relaxed)
    }

    pub(super) fn note_response(&self, condition: Condition, status: StatusCode) {
        let is_rejected = match status {
            StatusCode::BAD_REQUEST | StatusCode::NOT_IMPLEMENTED => true,
            // Other servers do not know its signature.
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => condition == Condition::Google,
            _ => false,
        };
        self.is_condition_rejected.store(is_rejected, Ordering::Relaxed);
    }
}
