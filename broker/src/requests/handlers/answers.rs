//! Answers that many handlers give.

use remoting::body::fastjson::{self, JsonError};
use remoting::{Reply, ResponseCode};
use serde::Serialize;

/// The remark of answers for which Java sets none.
pub(crate) const NOT_SET: &str = "not set any response code";

/// SUCCESS with a JSON body.
pub(crate) fn json<T: Serialize>(body: &T) -> Reply {
    match fastjson::to_vec(body) {
        Ok(body) => Reply::ok().body(body),
        Err(error) => Reply::error(ResponseCode::SYSTEM_ERROR, error.to_string()),
    }
}

/// The answer to a body that cannot be read.
pub(crate) fn bad_body(error: &JsonError) -> Reply {
    Reply::error(ResponseCode::SYSTEM_ERROR, format!("the body cannot be read: {error}"))
}

/// SUCCESS with a body in plain JSON, which the requests have that only FerroMQ knows.
pub(crate) fn plain_json<T: Serialize>(body: &T) -> Reply {
    match serde_json::to_vec(body) {
        Ok(body) => Reply::ok().body(body),
        Err(error) => Reply::error(ResponseCode::SYSTEM_ERROR, error.to_string()),
    }
}
