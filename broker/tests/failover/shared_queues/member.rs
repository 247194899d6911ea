//! A push consumer that a test moves step by step. It treats its cache and its commits as the Java and Go clients do.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use remoting::header::PullMessage;
use remoting::{Command, Language, RequestCode, ResponseCode};
use serde_json::{Value, json};
use test_cluster::TestClient;
use test_cluster::requests::{self, set, without};
use test_cluster::responses::{Stored, number, records};
use tokio::task::JoinHandle;

pub(crate) const GROUP: &str = "G";
pub(crate) const TOPIC: &str = "T";
pub(crate) const RETRY_TOPIC: &str = "%RETRY%G";

/// A topic and a queue id.
pub(crate) type Queue = (&'static str, i32);
pub(crate) const FIRST: Queue = (TOPIC, 0);
pub(crate) const RETRIES: Queue = (RETRY_TOPIC, 0);

/// The client's state of one queue.
#[derive(Debug, Default)]
pub(crate) struct Cache {
    pub messages: BTreeMap<i64, Stored>,
    pub next: i64,
    /// It only grows, and is -1 until it is known.
    pub commit: i64,
    /// The offset of the latest new message.
    highest: i64,
}

pub(crate) struct Member {
    pub client: TestClient,
    pub language: Language,
    pub caches: BTreeMap<Queue, Cache>,
    /// The bodies of the messages that it has consumed.
    pub consumed: Vec<String>,
    id: String,
    /// Each entry has a topic, and `*` or tags of one letter.
    subscriptions: Vec<(&'static str, &'static str)>,
    report: Value,
    responder: Option<JoinHandle<()>>,
}

pub(crate) fn concurrent() -> Value {
    json!({"PROP_CONSUME_TYPE": "CONSUME_PASSIVELY", "PROP_CONSUMEORDERLY": "false", "messageModel": "CLUSTERING"})
}

impl Member {
    /// Joins the group as a concurrent push consumer, and rebalances.
    pub(crate) async fn join(id: &str, client: TestClient) -> Member {
        Member::new(id, client, concurrent()).start().await
    }

    /// Sends the first heartbeat, and rebalances.
    pub(crate) async fn start(mut self) -> Member {
        self.heartbeat().await.unwrap();
        self.members().await;
        self
    }

    /// Replaces the subscriptions. Each has a topic, and `*` or tags of one letter, such as `xy`.
    pub(crate) fn subscribed_to(mut self, subscriptions: &[(&'static str, &'static str)]) -> Member {
        self.subscriptions = subscriptions.to_vec();
        self
    }

    fn subscription_set(&self) -> Value {
        let entry = |&(topic, tags): &(&str, &str)| {
            let tags = Vec::from_iter(tags.matches(char::is_alphabetic));
            // Java's hash code of one letter is its number.
            let codes = Vec::from_iter(tags.iter().map(|tag| tag.as_bytes()[0]));
            let text = if tags.is_empty() { "*".to_owned() } else { tags.join("||") };
            json!({"topic": topic, "subString": text, "subVersion": 100, "expressionType": "TAG", "tagsSet": tags, "codeSet": codes})
        };
        self.subscriptions.iter().chain(&[(RETRY_TOPIC, "*")]).map(entry).collect()
    }

    /// `report` is what it tells the broker about itself.
    pub(crate) fn new(id: &str, client: TestClient, report: Value) -> Member {
        let (caches, consumed) = Default::default();
        let (id, subscriptions) = (id.to_owned(), vec![(TOPIC, "*")]);
        Member { client, language: Language::JAVA, caches, consumed, id, subscriptions, report, responder: None }
    }

    pub(crate) async fn heartbeat(&mut self) -> io::Result<Command> {
        let mut body: Value = serde_json::from_slice(&requests::heartbeat(&self.id, GROUP, &[]).body).unwrap();
        body["consumerDataSet"][0]["subscriptionDataSet"] = self.subscription_set();
        self.call(requests::with_json(RequestCode::HEART_BEAT, &body)).await
    }

    /// Continues on a new connection, with its caches.
    pub(crate) fn reconnect(&mut self, client: TestClient) {
        self.responder.take().iter().for_each(JoinHandle::abort);
        std::mem::replace(&mut self.client, client).close();
    }

    /// Sends a request, and responds to the broker's questions meanwhile.
    pub(crate) async fn call(&mut self, request: Command) -> io::Result<Command> {
        if self.responder.is_none() {
            // This call opens the connection that the responder reads.
            self.client.try_call(requests::request(RequestCode::UNREGISTER_CLIENT, &[("clientID", "none")])).await?;
            self.update_report();
        }
        self.client.try_call(Command { language: self.language, ..request }).await
    }

    /// From now on, its responses to the broker's questions have the present sizes of its caches.
    pub(crate) fn update_report(&mut self) {
        let queues = self.caches.iter().map(|((topic, id), cache)| {
            let key = json!({"brokerName": requests::BROKER_NAME, "queueId": id, "topic": topic});
            let first = cache.messages.keys().next().unwrap_or(&0);
            format!("{key}:{}", json!({"cachedMsgCount": cache.messages.len(), "cachedMsgMinOffset": first}))
        });
        let (queues, properties, subscriptions) =
            (Vec::from_iter(queues).join(","), &self.report, self.subscription_set());
        let body = format!(r#"{{"mqTable":{{{queues}}},"properties":{properties},"subscriptionSet":{subscriptions}}}"#);
        let responder = tokio::spawn(self.client.respond_to_all(RequestCode::GET_CONSUMER_RUNNING_INFO, body));
        if let Some(previous) = self.responder.replace(responder) {
            previous.abort();
        }
    }

    pub(crate) async fn members(&mut self) -> Vec<String> {
        let list = requests::request(RequestCode::GET_CONSUMER_LIST_BY_GROUP, &[("consumerGroup", GROUP)]);
        let response = self.call(list).await.unwrap();
        let ids = test_cluster::responses::json(&response)["consumerIdList"].clone();
        BTreeSet::from_iter(serde_json::from_value::<Vec<String>>(ids).unwrap()).into_iter().collect()
    }

    /// Returns its next pull, after a query if it has no cache of the queue.
    pub(crate) async fn next_pull(&mut self, queue @ (topic, id): Queue) -> io::Result<Command> {
        if !self.caches.contains_key(&queue) {
            let response = self.call(requests::query_offset(GROUP, topic, id)).await?;
            let commit = match ResponseCode(response.code) {
                ResponseCode::SUCCESS => number(&response, "offset"),
                ResponseCode::QUERY_NOT_FOUND => -1,
                code => return Err(io::Error::other(format!("{code:?}"))),
            };
            self.caches.insert(queue, Cache { next: commit.max(0), commit, ..Cache::default() });
        }
        let Cache { next, commit, .. } = self.caches[&queue];
        let pull = without(requests::pull(GROUP, topic, id, next, ""), "subscription");
        let pull = set(
            set(pull, "sysFlag", if commit > 0 { PullMessage::COMMIT_OFFSET_FLAG } else { 0 }),
            "commitOffset",
            commit,
        );
        Ok(set(set(pull, "subVersion", 100), "maxMsgNums", 4))
    }

    /// Sends a long poll, and returns its opaque when the broker has handled it.
    pub(crate) async fn begin_long_poll(&mut self, queue: Queue) -> i32 {
        let pull = self.next_pull(queue).await.unwrap();
        let flags = number(&pull, "sysFlag") | i64::from(PullMessage::SUSPEND_FLAG);
        let opaque = self.client.write(set(set(pull, "sysFlag", flags), "suspendTimeoutMillis", 60_000)).await;
        // The broker handles the requests of a connection in their order.
        self.client.max_offset(queue.0, queue.1).await;
        opaque
    }

    pub(crate) async fn try_pull(&mut self, queue: Queue) -> io::Result<ResponseCode> {
        let pull = self.next_pull(queue).await?;
        let response = self.call(pull).await?;
        Ok(self.receive(queue, &response))
    }

    /// Pulls once, and returns the bodies in its cache.
    pub(crate) async fn pull(&mut self, queue: Queue) -> Vec<String> {
        self.try_pull(queue).await.unwrap();
        self.cached(queue)
    }

    pub(crate) fn cached(&self, queue: Queue) -> Vec<String> {
        self.caches.get(&queue).iter().flat_map(|cache| cache.messages.values()).map(|it| it.body.clone()).collect()
    }

    pub(crate) fn receive(&mut self, queue: Queue, response: &Command) -> ResponseCode {
        let cache = self.caches.get_mut(&queue).expect("a cache");
        let code = ResponseCode(response.code);
        match code {
            ResponseCode::SUCCESS => {
                for message in records(&response.body) {
                    let offset = message.queue_offset;
                    if cache.messages.insert(offset, message).is_none() {
                        cache.highest = offset;
                    }
                }
                cache.next = number(response, "nextBeginOffset");
            }
            ResponseCode::PULL_NOT_FOUND | ResponseCode::PULL_RETRY_IMMEDIATELY => {
                cache.next = number(response, "nextBeginOffset");
                if cache.messages.is_empty() {
                    cache.commit = cache.commit.max(cache.next);
                }
            }
            ResponseCode::PULL_OFFSET_MOVED => _ = self.caches.remove(&queue),
            _ => {}
        }
        code
    }

    /// Consumes the cached message at an index, if there is one.
    pub(crate) fn consume(&mut self, queue: Queue, index: usize) {
        let Some(cache) = self.caches.get_mut(&queue) else { return };
        let Some(offset) = cache.messages.keys().nth(index).copied() else { return };
        self.consumed.extend(cache.messages.remove(&offset).map(|message| message.body));
        cache.commit = cache.commit.max(cache.messages.keys().next().copied().unwrap_or(cache.highest + 1));
    }

    pub(crate) fn consume_all(&mut self, queue: Queue) {
        self.cached(queue).iter().for_each(|_| self.consume(queue, 0));
    }

    pub(crate) async fn commit(&mut self, queue @ (topic, id): Queue) -> io::Result<()> {
        match self.caches.get(&queue).filter(|cache| cache.commit >= 0) {
            Some(cache) => self.call(requests::commit_offset(GROUP, topic, id, cache.commit)).await.map(drop),
            None => Ok(()),
        }
    }

    pub(crate) async fn unregister(&mut self) {
        let fields = [("clientID", self.id.as_str()), ("consumerGroup", GROUP)];
        self.call(requests::request(RequestCode::UNREGISTER_CLIENT, &fields)).await.unwrap();
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.responder.iter().for_each(JoinHandle::abort);
        self.client.close();
    }
}
