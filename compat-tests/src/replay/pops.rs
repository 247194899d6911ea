//! The handles of popped messages. They name the time of the pop and a queue of the broker's choice, which differ in each
//! run.

use std::collections::HashMap;
use std::time::{SystemTime, UNIX_EPOCH};

use remoting::{Command, RequestCode};
use serde_json::Value;

use super::session::Frame;

/// Time and revive queue of the pops of this run, by the recorded time.
#[derive(Debug, Default)]
pub struct Pops {
    pops: HashMap<String, [String; 2]>,
}

impl Pops {
    /// Learns from an answer that has or changes the time of a pop.
    pub fn learn(&mut self, recorded: &Frame, got: &Command) {
        if let (Some(time), Some(queue)) = (got.get("popTime"), got.get("reviveQid")) {
            self.pops.insert(recorded.field("popTime").to_owned(), [time.to_owned(), queue.to_owned()]);
        }
    }

    /// The value of a request's header field in this run.
    pub fn field(&self, code: RequestCode, name: &str, value: &str) -> Option<String> {
        match (code, name) {
            (RequestCode::POP_MESSAGE | RequestCode::NOTIFICATION, "bornTime") => {
                let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
                Some(now.to_string())
            }
            (_, "extraInfo") => {
                let mut words: Vec<&str> = value.split(' ').collect();
                let [time, queue] = self.pops.get(*words.get(1)?)?;
                (words[1], *words.get_mut(3)?) = (time, queue);
                Some(words.join(" "))
            }
            _ => None,
        }
    }

    /// The body of a BATCH_ACK_MESSAGE in this run.
    pub fn body(&self, body: &[u8]) -> Option<Vec<u8>> {
        let mut request: Value = serde_json::from_slice(body).ok()?;
        for ack in request["acks"].as_array_mut()? {
            let [time, queue] = self.pops.get(&ack["pt"].to_string())?;
            (ack["pt"], ack["rq"]) = (time.parse().ok()?, queue.parse().ok()?);
        }
        Some(request.to_string().into_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handles_name_the_pops_of_this_run() {
        let pops = Pops { pops: HashMap::from([("17".to_owned(), ["99".to_owned(), "3".to_owned()])]) };
        let handle = |text| pops.field(RequestCode::ACK_MESSAGE, "extraInfo", text);
        assert_eq!(handle("0 17 60000 1 0 b 0 4").as_deref(), Some("0 99 60000 3 0 b 0 4"));
        assert_eq!([handle("0 18 60000 1 0 b 0 4"), handle("x"), handle("0 17 2")], [None, None, None]);
        let body = pops.body(br#"{"acks":[{"b":"AQ==","pt":17,"rq":1}]}"#).unwrap();
        assert_eq!(body, br#"{"acks":[{"b":"AQ==","pt":99,"rq":3}]}"#);
        assert_eq!([pops.body(b"not json"), pops.body(b"{}")], [None, None]);
    }
}
