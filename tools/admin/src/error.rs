//! Why an operation failed.

use std::time::Duration;

use remoting::ResponseCode;
use remoting::client::ClientError;
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};

use crate::Settings;
use crate::text::one_line;

/// A broker that responds with `SYSTEM_ERROR` and one of these remarks has not stored the message.
const REJECTED_BEFORE_APPEND: [&str; 5] = [
    "in-sync replicas not enough",
    "create mapped file failed",
    "broker unable to service",
    "accurate timer message is not enabled",
    "timer message is under flow control",
];

/// Brokers reject a wrong user or rule with `NO_PERMISSION`. These are the beginnings of such remarks, with their remedies.
const ACCESS_MISTAKES: [(&str, &str); 10] = [
    ("The user is existed", "a user with this name exists already; choose another name, or change that user"),
    ("The user is not exist", "no user has this name; check the name, or create the user"),
    ("The subject of ", UNKNOWN_SUBJECT),
    ("The subject is not exist", UNKNOWN_SUBJECT),
    ("The subject is null", "write the subject as User:NAME"),
    ("The acl is not exist", NO_SUCH_RULE),
    ("The policy of ", NO_SUCH_RULE),
    ("The entry for ", "change the resource, the actions or the decision of the rule"),
    ("The replicas log in as ", "the user stays as it is"),
    ("password can not be blank", "enter a password"),
];
const UNKNOWN_SUBJECT: &str = "the subject names no user; check the name, or create the user first";
const NO_SUCH_RULE: &str = "the subject has no such rule; check its resource in the list of rules";

/// Why an operation failed. It displays as one line. In JSON it is an object with `message` and, if a server rejected
/// the request, `code`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// There is no connection to a server, so the request was not sent.
    #[error("cannot reach {address}: {cause}")]
    Unreachable {
        /// The server.
        address: String,
        /// The error of the connection.
        cause: String,
    },
    /// The connection to a server closed before the response. It may have carried out the request.
    #[error("the connection to {0} closed before the response")]
    Disconnected(String),
    /// A server did not respond in time. It may still carry out the request.
    #[error("no response from {address} within {} ms", .after.as_millis())]
    Timeout {
        /// The server.
        address: String,
        /// The timeout.
        after: Duration,
    },
    /// A broker stored a message, but could not flush or replicate it in time.
    #[error("{address} stored the message with the status {status}")]
    Unconfirmed {
        /// The broker.
        address: String,
        /// The status of the send.
        status: &'static str,
    },
    /// The replica group with this broker name has no master.
    #[error("broker {0} has no master")]
    NoMaster(String),
    /// A server responded with a code other than success.
    #[error("{address} rejected the request with {code}{}", suffix(.remark))]
    Rejected {
        /// The server.
        address: String,
        /// The response code.
        code: ResponseCode,
        /// The server's explanation; may be empty.
        remark: String,
    },
    /// The object does not exist. Holds its kind and name, such as `topic orders`.
    #[error("{0} not found")]
    NotFound(String),
    /// A response does not have the expected form.
    #[error("invalid response from {address}: {cause}")]
    InvalidResponse {
        /// The server.
        address: String,
        /// What is wrong with it.
        cause: String,
    },
    /// The caller's arguments or settings cannot be used.
    #[error("{0}")]
    InvalidInput(String),
    /// The state of the cluster does not allow the operation.
    #[error("{0}")]
    Failed(String),
}

impl Error {
    /// Creates an [`Error::InvalidResponse`].
    pub(crate) fn invalid_response(address: &str, cause: impl ToString) -> Error {
        Error::InvalidResponse { address: address.to_owned(), cause: cause.to_string() }
    }

    /// Returns the response code if a server rejected the request.
    pub fn code(&self) -> Option<ResponseCode> {
        match self {
            Error::Rejected { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Returns the remedy if a broker has rejected a user or a rule as wrong.
    pub fn access_mistake(&self) -> Option<&'static str> {
        let Error::Rejected { code: ResponseCode::NO_PERMISSION, remark, .. } = self else { return None };
        ACCESS_MISTAKES.iter().find(|(start, _)| remark.starts_with(start)).map(|(_, remedy)| *remedy)
    }

    /// Names the mistake in the input or in the connection settings that has probably caused the error.
    pub fn hint(&self, settings: &Settings) -> Option<&'static str> {
        let has_port = |address: &str| address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        Some(match self {
            Error::Unreachable { address, .. } if address.contains([',', ' ', '，', '；']) => {
                "separate several addresses with semicolons, and quote the list"
            }
            Error::Unreachable { address, .. } if !has_port(address) || address.contains('/') => {
                "an address has the form HOST:PORT, usually with 9876 for a name server and 10911 for a broker"
            }
            Error::Disconnected(_) if settings.tls.is_none() => {
                "the server may require TLS (--tls-ca FILE for mqadmin, tls.enable=true for the console)"
            }
            _ if self.is_denied() && settings.credentials.is_none() => {
                "if the cluster requires a user, set ROCKETMQ_ACCESS_KEY and ROCKETMQ_SECRET_KEY"
            }
            Error::Rejected { address, .. } if self.is_unsupported() && settings.name_servers.contains(address) => {
                "this may be the wrong kind of server: a name server usually has port 9876, and a broker 10911"
            }
            _ => return self.access_mistake(),
        })
    }

    /// Whether authentication or authorization failed.
    pub fn is_denied(&self) -> bool {
        // ACL 1.0 has no response code of its own.
        self.code() == Some(ResponseCode::NO_PERMISSION) && self.access_mistake().is_none()
            || matches!(self, Error::Rejected { remark, .. } if remark.starts_with("org.apache.rocketmq.acl.common.AclException"))
    }

    /// Whether only a super user may send the request. An earlier release says so of each request that it lacks.
    pub(crate) fn is_for_super_users(&self) -> bool {
        matches!(self, Error::Rejected { remark, .. } if remark.contains("only super users may send it"))
    }

    /// Whether the server's version lacks the request.
    pub fn is_unsupported(&self) -> bool {
        self.code() == Some(ResponseCode::REQUEST_CODE_NOT_SUPPORTED)
    }

    /// Whether no server responded, so that its state is unknown.
    pub fn is_unreachable(&self) -> bool {
        matches!(self, Error::Unreachable { .. } | Error::Disconnected(_) | Error::Timeout { .. } | Error::NoMaster(_))
    }

    /// Whether the server may have carried out the request in spite of the error.
    pub fn may_have_effect(&self) -> bool {
        match self {
            // A proxy or a forwarding replica also responds with this code if it has lost the master's response.
            Error::Rejected { code: ResponseCode::SYSTEM_ERROR, remark, .. } => {
                !REJECTED_BEFORE_APPEND.iter().any(|start| remark.starts_with(start))
            }
            Error::Disconnected(_)
            | Error::Timeout { .. }
            | Error::Unconfirmed { .. }
            | Error::InvalidResponse { .. } => true,
            _ => false,
        }
    }
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Error {
        match error {
            ClientError::Connect { addr, source } => Error::Unreachable { address: addr, cause: source.to_string() },
            ClientError::Broken(address) => Error::Disconnected(address),
            ClientError::Timeout { addr, after } => Error::Timeout { address: addr, after },
        }
    }
}

impl Serialize for Error {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut object = serializer.serialize_map(None)?;
        object.serialize_entry("message", &self.to_string())?;
        if let Some(code) = self.code() {
            object.serialize_entry("code", &code.0)?;
        }
        object.end()
    }
}

/// Formats a remark for the end of a message. Java's servers put stack traces into remarks.
fn suffix(remark: &str) -> String {
    match remark.lines().find(|line| !line.trim().is_empty()) {
        Some(line) => format!(": {}", one_line(line.trim())),
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_system_error_may_have_an_effect_unless_its_cause_is_known() {
        for (code, remark, expected) in [
            (ResponseCode::SYSTEM_ERROR, "the connection to b:1 broke", true),
            (ResponseCode::SYSTEM_ERROR, "no answer from b:1 within 3s", true),
            (ResponseCode::SYSTEM_ERROR, "the master may have stored the message or applied the change", true),
            (ResponseCode::SYSTEM_ERROR, "", true),
            (ResponseCode::SYSTEM_ERROR, "in-sync replicas not enough", false),
            (ResponseCode::SYSTEM_ERROR, "create mapped file failed, server is busy or broken.", false),
            (ResponseCode::SYSTEM_ERROR, "broker unable to service, until 5", false),
            (ResponseCode::SYSTEM_ERROR, "accurate timer message is not enabled, timerWheelEnable is false", false),
            (ResponseCode::SYSTEM_ERROR, "timer message is under flow control, max num limit is 2", false),
            (ResponseCode::SYSTEM_BUSY, "", false),
        ] {
            let error = Error::Rejected { address: "b:1".to_owned(), code, remark: remark.to_owned() };
            assert_eq!(error.may_have_effect(), expected, "{error}");
        }
    }

    #[test]
    fn a_remark_stays_one_line_of_text() {
        let remark = "\nno \x1b[2J\n\tat Processor.java".to_owned();
        let error = Error::Rejected { address: "b:1".to_owned(), code: ResponseCode::NO_PERMISSION, remark };
        assert_eq!(error.to_string(), r"b:1 rejected the request with NO_PERMISSION(16): no \u001b[2J");
        assert_eq!(serde_json::to_value(&error).unwrap()["code"], 16);
        assert!(error.is_denied() && !error.is_unreachable());
    }
}
