//! The transport of the WebDriver protocol: one JSON request and response for each HTTP connection.

use std::time::Duration;

use serde_json::Value;
use test_support::{HttpClient, block_on};

/// Sends a command to the driver on `port`, and returns its `value` or the driver's error message.
pub(super) fn command(port: u16, method: &str, path: &str, body: &Value, timeout: Duration) -> Result<Value, String> {
    let content = (!body.is_null()).then(|| ("application/json", body.to_string()));
    let request = HttpClient { timeout, ..HttpClient::local(port) }.request(method, path, content);
    let (_, response) = block_on(request).map_err(|error| error.to_string())?;
    let mut response: Value = serde_json::from_str(&response).map_err(|error| error.to_string())?;
    let value = response["value"].take();
    match (value["error"].as_str(), value["message"].as_str()) {
        (Some(_), Some(message)) => Err(message.to_owned()),
        _ => Ok(value),
    }
}
