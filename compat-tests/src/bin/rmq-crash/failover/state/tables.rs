//! Topics, groups, request modes, users and consumer offsets.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Instant;

use remoting::body::fastjson;
use remoting::{Command, RequestCode, ResponseCode};
use serde_json::{Value, json};

use super::link::Link;
use super::{Client, LossWindows, StateCounts};
use crate::failover::group::put_topic;
use crate::failover::load::TOPIC;

/// An entry is changed this many entries after its creation, so that failovers fall between the two.
const CHANGE_DISTANCE: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Table {
    Topics,
    Groups,
    RequestModes,
    Users,
    Offsets,
}

const TABLES: [(Table, &str); 5] = [
    (Table::Topics, "topics"),
    (Table::Groups, "groups"),
    (Table::RequestModes, "requestModes"),
    (Table::Users, "users"),
    (Table::Offsets, "offsets"),
];

/// The value of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Version {
    Absent = 0,
    Created = 1,
    Updated = 2,
}

struct Entry {
    acked: Version,
    /// When the acknowledged request was in flight.
    period: Range<Instant>,
    /// The value of a later request without a successful response. No request follows it.
    in_doubt: Option<Version>,
}

/// Creates entries in each table, updates a third of them and deletes another third.
#[derive(Default)]
pub struct Admin {
    entries: BTreeMap<(Table, usize), Entry>,
    steps: usize,
}

impl Admin {
    fn write(&mut self, link: &mut Link, table: Table, number: usize, version: Version) {
        let start = Instant::now();
        let new = Entry { acked: Version::Absent, period: start..start, in_doubt: None };
        let entry = self.entries.entry((table, number)).or_insert(new);
        let Some(request) = table.request(number, version).filter(|_| entry.in_doubt.is_none()) else { return };
        match link.call(request) {
            Some(_) => (entry.acked, entry.period) = (version, start..Instant::now()),
            None => entry.in_doubt = Some(version),
        }
    }
}

impl Client for Admin {
    fn step(&mut self, link: &mut Link) {
        let (table, number) = (TABLES[self.steps % TABLES.len()].0, self.steps / TABLES.len());
        self.steps += 1;
        if table == Table::Offsets && link.call(put_group(&table.name(number), 1)).is_none() {
            return;
        }
        self.write(link, table, number, Version::Created);
        let Some(older) = number.checked_sub(CHANGE_DISTANCE) else { return };
        match older % 3 {
            _ if !self.entries.contains_key(&(table, older)) => {}
            0 => self.write(link, table, older, Version::Updated),
            1 => self.write(link, table, older, Version::Absent),
            _ => {}
        }
    }

    fn verify(&self, link: &mut Link, windows: &LossWindows, counts: &mut StateCounts) {
        for (table, kind) in TABLES {
            let (listing, mut acked) = (table.list(link), 0);
            for ((_, number), entry) in self.entries.range((table, 0)..=(table, usize::MAX)) {
                let found = table.read(link, &listing, *number);
                acked += usize::from(entry.in_doubt.is_none());
                if [Some(entry.acked), entry.in_doubt].into_iter().flatten().any(|version| version as i64 == found) {
                    continue;
                }
                // A deletion of offsets is not batched.
                if table == Table::Offsets && entry.acked != Version::Absent && windows.overlap(&entry.period) {
                    counts.lost_in_window += 1;
                } else {
                    let (name, age) = (table.name(*number), entry.period.end.elapsed());
                    counts.violation(
                        kind,
                        format!("{name} has version {found}; {:?} was acknowledged {age:?} ago", entry.acked),
                    );
                }
            }
            counts.acked.push((kind, acked));
        }
    }
}

impl Table {
    fn name(self, number: usize) -> String {
        format!("{self:?}{number}")
    }

    /// `None`: the table has no such request.
    fn request(self, number: usize, version: Version) -> Option<Command> {
        let (name, value) = (self.name(number), version as usize);
        let user = |code, status| {
            let body = json!({"username": name, "password": "secret", "userStatus": status});
            Command::request(code).field("username", &name).body(body.to_string())
        };
        Some(match (self, version) {
            (Table::Topics, Version::Absent) => {
                Command::request(RequestCode::DELETE_TOPIC_IN_BROKER).field("topic", name)
            }
            (Table::Topics, _) => put_topic(&name, value),
            (Table::Groups | Table::Offsets, Version::Absent) => {
                Command::request(RequestCode::DELETE_SUBSCRIPTIONGROUP)
                    .field("groupName", name)
                    .field("cleanOffset", true)
            }
            (Table::Groups, _) => put_group(&name, value),
            (Table::RequestModes, Version::Absent) => return None,
            (Table::RequestModes, _) => {
                let body = json!({"topic": TOPIC, "consumerGroup": name, "mode": "POP", "popShareQueueNum": value});
                Command::request(RequestCode::SET_MESSAGE_REQUEST_MODE).body(body.to_string())
            }
            (Table::Users, Version::Absent) => Command::request(RequestCode::AUTH_DELETE_USER).field("username", name),
            (Table::Users, Version::Created) => user(RequestCode::AUTH_CREATE_USER, "enable"),
            (Table::Users, Version::Updated) => user(RequestCode::AUTH_UPDATE_USER, "disable"),
            (Table::Offsets, _) => {
                offset_request(RequestCode::UPDATE_CONSUMER_OFFSET, &name).field("commitOffset", value)
            }
        })
    }

    /// Returns the entries by name, for a table that one request lists.
    fn list(self, link: &mut Link) -> Value {
        let (code, path) = match self {
            Table::Topics => (RequestCode::GET_ALL_TOPIC_CONFIG, "/topicConfigTable".to_owned()),
            Table::Groups => (RequestCode::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, "/subscriptionGroupTable".to_owned()),
            Table::RequestModes => {
                (RequestCode::GET_ALL_MESSAGE_REQUEST_MODE, format!("/messageRequestModeMap/{TOPIC}"))
            }
            Table::Users | Table::Offsets => return Value::Null,
        };
        let response = link.call(Command::request(code)).expect("the master lists a table");
        let body: Value = fastjson::from_slice(&response.body).expect("a table in JSON");
        body.pointer(&path).cloned().unwrap_or_default()
    }

    /// Returns the number of the [`Version`] that the master has.
    fn read(self, link: &mut Link, listing: &Value, number: usize) -> i64 {
        let name = self.name(number);
        let listed = |field: &str| listing[&name][field].as_i64();
        let version = match self {
            Table::Topics => listed("readQueueNums"),
            Table::Groups => listed("retryMaxTimes"),
            Table::RequestModes => listed("popShareQueueNum"),
            Table::Users => {
                let request = Command::request(RequestCode::AUTH_GET_USER).field("username", &name);
                let body = link.call(request).expect("a user, or none").body;
                let user: Value =
                    if body.is_empty() { Value::Null } else { fastjson::from_slice(&body).expect("JSON") };
                let status = user["userStatus"].as_str();
                status.map(|status| if status == "disable" { Version::Updated } else { Version::Created } as i64)
            }
            Table::Offsets => {
                let request =
                    offset_request(RequestCode::QUERY_CONSUMER_OFFSET, &name).field("setZeroIfNotFound", false);
                let response = link.call_allowing(request, ResponseCode::QUERY_NOT_FOUND).expect("an offset, or none");
                response.get("offset").and_then(|offset| offset.parse().ok())
            }
        };
        version.unwrap_or(Version::Absent as i64)
    }
}

fn put_group(name: &str, retries: usize) -> Command {
    let body = json!({"groupName": name, "retryMaxTimes": retries});
    Command::request(RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP).body(body.to_string())
}

fn offset_request(code: RequestCode, group: &str) -> Command {
    Command::request(code).field("consumerGroup", group).field("topic", TOPIC).field("queueId", 0)
}
