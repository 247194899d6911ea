//! A connection that looks up the route after each failure. It stays with a demoted master that forwards requests.

use remoting::{Command, RequestCode, ResponseCode};

use crate::connection::Connection;
use crate::failover::group::route;
use crate::failover::load::{ROUTE_PACE, SEND_LIMIT, TOPIC};

/// The group of all messages that [`send`] builds.
pub const PRODUCER_GROUP: &str = "failover_state";

pub struct Link {
    machines: usize,
    /// The name server to ask first.
    name_server: usize,
    connection: Option<Connection>,
}

impl Link {
    pub fn new(machines: usize, name_server: usize) -> Link {
        Link { machines, name_server, connection: None }
    }

    pub fn to(broker: &str, machines: usize) -> Link {
        Link { connection: Some(Connection::open(broker).expect("the master listens")), ..Link::new(machines, 0) }
    }

    /// Returns a successful response. After any other result the request may or may not have had its effect.
    pub fn call(&mut self, request: Command) -> Option<Command> {
        self.call_allowing(request, ResponseCode::SUCCESS)
    }

    /// As [`Link::call`], with a second code that counts as a success.
    pub fn call_allowing(&mut self, request: Command, code: ResponseCode) -> Option<Command> {
        if self.connection.is_none() {
            let master = route(TOPIC, self.machines, self.name_server);
            self.connection = master.and_then(|master| Connection::open_within(&master, SEND_LIMIT).ok());
        }
        let response = self.connection.as_mut().and_then(|connection| connection.call(request).ok());
        let response = response.filter(|response| [0, code.0].contains(&response.code));
        if response.is_none() {
            self.disconnect();
            std::thread::sleep(ROUTE_PACE);
        }
        response
    }

    pub fn disconnect(&mut self) {
        self.connection = None;
    }

    /// Returns the requests that the broker has sent.
    pub fn take_requests(&mut self) -> Vec<Command> {
        self.connection.as_mut().map(Connection::take_requests).unwrap_or_default()
    }

    /// The connection for the final check.
    pub fn connection(&mut self) -> &mut Connection {
        self.connection.as_mut().expect("the master responds")
    }
}

/// Builds a send to queue 0, whose body is a number.
pub fn send(topic: &str, number: usize, sys_flag: i32, properties: &[(&str, &str)]) -> Command {
    let properties: String = properties.iter().map(|(name, value)| format!("{name}\u{1}{value}\u{2}")).collect();
    Command::request(RequestCode::SEND_MESSAGE)
        .field("producerGroup", PRODUCER_GROUP)
        .field("topic", topic)
        .field("defaultTopic", "TBW102")
        .field("defaultTopicQueueNums", 1)
        .field("queueId", 0)
        .field("sysFlag", sys_flag)
        .field("bornTimestamp", store::clock::now_millis())
        .field("flag", 0)
        .field("properties", format!("UNIQ_KEY\u{1}{topic}-{number}\u{2}{properties}"))
        .field("reconsumeTimes", 0)
        .body(number.to_string())
}

/// Returns the number in the body of a message of [`send`].
pub fn number_in(body: &[u8]) -> usize {
    String::from_utf8_lossy(body).parse().expect("a message that was sent")
}
