//! A client for one server.

use std::net::SocketAddr;
use std::sync::Arc;

use auth::{ACCESS_KEY, Password, SIGNATURE, Signed, Signer};
use remoting::client::ClientError;
use remoting::{Command, RequestCode, ResponseCode};
use test_support::LIMIT;

use super::requests;
use crate::common::client::json;
use crate::common::{Stored, message, number, pull, records};

/// It connects on demand, also after a restart of the server. Clones share the connection.
#[derive(Clone)]
pub struct Client {
    connection: Arc<Connection>,
    addr: SocketAddr,
    signer: Option<Arc<Signer>>,
}

/// Closes the connection when it is dropped.
struct Connection(remoting::client::Client);

impl Drop for Connection {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl Client {
    /// `user` is a name and a password.
    pub fn new(addr: SocketAddr, user: Option<(&str, &str)>) -> Client {
        let signer = user.map(|(name, password)| Arc::new(Signer::new(name, &Password::new(password))));
        Client { connection: Arc::new(Connection(remoting::client::Client::new(None))), addr, signer }
    }

    /// Returns a client for the same server that signs as another user.
    pub fn as_user(&self, name: &str, password: &str) -> Client {
        Client::new(self.addr, Some((name, password)))
    }

    pub async fn try_call(&self, mut request: Command) -> Result<Command, ClientError> {
        if let Some(signer) = &self.signer {
            request = request.field(ACCESS_KEY, signer.access_key());
            let fields = request.fields.iter().map(|(name, value)| (name, value.as_str()));
            let signature = signer.sign(fields, Signed { version: request.version, body: &request.body });
            request = request.field(SIGNATURE, signature);
        }
        self.connection.0.call(&self.addr.to_string(), request, LIMIT).await
    }

    /// Returns the response, whatever its code.
    pub async fn call(&self, request: Command) -> Command {
        let code = RequestCode(request.code);
        self.try_call(request).await.unwrap_or_else(|error| panic!("{code}: {error}"))
    }

    /// Returns the response, which must be a success.
    pub async fn ok(&self, request: Command) -> Command {
        let code = RequestCode(request.code);
        let response = self.call(request).await;
        assert_eq!(response.code, 0, "{code} at {}: {:?}", self.addr, response.remark);
        response
    }

    pub async fn create_topic(&self, topic: &str, queues: i32) {
        self.ok(requests::create_topic(topic, queues)).await;
    }

    pub async fn create_group(&self, group: &str) {
        self.ok(requests::create_group(group, "")).await;
    }

    pub async fn update_config(&self, key: &str, value: impl std::fmt::Display) {
        self.ok(Command::request(RequestCode::UPDATE_BROKER_CONFIG).body(format!("{key}={value}").into_bytes())).await;
    }

    /// Sends a message, which must be acknowledged. `properties` is written as `A=1;B=2`.
    pub async fn send(&self, topic: &str, queue_id: i32, properties: &str, body: &str) -> Command {
        self.ok(message(topic, queue_id, properties, body)).await
    }

    /// Pulls all messages of a queue.
    pub async fn messages(&self, topic: &str, queue_id: i32) -> Vec<Stored> {
        let (mut messages, mut offset) = (Vec::new(), 0);
        loop {
            let response = self.call(pull("TOOLS_CONSUMER", topic, queue_id, offset, "*")).await;
            match ResponseCode(response.code) {
                ResponseCode::SUCCESS => messages.extend(records(&response.body)),
                ResponseCode::PULL_NOT_FOUND => return messages,
                ResponseCode::PULL_OFFSET_MOVED | ResponseCode::PULL_RETRY_IMMEDIATELY => {}
                code => panic!("pull of {topic}/{queue_id} at {}: {code:?} {:?}", self.addr, response.remark),
            }
            match number(&response, "nextBeginOffset") {
                next if next > offset => offset = next,
                _ => return messages,
            }
        }
    }

    /// Pulls the bodies of all messages of a queue.
    pub async fn bodies(&self, topic: &str, queue_id: i32) -> Vec<String> {
        self.messages(topic, queue_id).await.into_iter().map(|message| message.body).collect()
    }

    pub async fn max_offset(&self, topic: &str, queue_id: i32) -> i64 {
        let request = Command::request(RequestCode::GET_MAX_OFFSET).field("topic", topic).field("queueId", queue_id);
        number(&self.ok(request).await, "offset")
    }

    pub async fn commit_offset(&self, group: &str, topic: &str, queue_id: i32, offset: i64) {
        self.ok(requests::commit_offset(group, topic, queue_id, offset)).await;
    }

    /// Returns the committed offset, if there is one.
    pub async fn offset(&self, group: &str, topic: &str, queue_id: i32) -> Option<i64> {
        let response = self.call(requests::query_offset(group, topic, queue_id)).await;
        (response.code != ResponseCode::QUERY_NOT_FOUND.0).then(|| number(&response, "offset"))
    }

    /// Sends a request of [`requests::pop`], and returns the messages with their receipt handles.
    pub async fn pop(&self, request: Command) -> Vec<(Stored, String)> {
        let response = self.call(request).await;
        let expected = [ResponseCode::SUCCESS, ResponseCode::PULL_NOT_FOUND, ResponseCode::POLLING_TIMEOUT];
        assert!(expected.contains(&ResponseCode(response.code)), "pop at {}: {response:?}", self.addr);
        requests::popped(&response)
    }

    pub async fn ack(&self, group: &str, topic: &str, handle: &str) {
        self.ok(requests::ack(group, topic, handle)).await;
    }

    /// Returns how many replicas are connected to this master and in sync.
    pub async fn in_sync_connections(&self) -> Option<usize> {
        let response = self.try_call(Command::request(RequestCode::GET_BROKER_HA_STATUS)).await.ok()?;
        let status = (response.code == 0).then(|| json(&response))?;
        let connections = status["haConnectionInfo"].as_array().filter(|_| status["master"] == true)?;
        // `inSync` of a connection is false while the log is empty.
        let in_sync = connections.iter().filter(|it| it["inSync"] == true || status["masterCommitLogMaxOffset"] == 0);
        Some(in_sync.count().min(status["inSyncSlaveNums"].as_u64()? as usize))
    }
}
