//! Which release of RocketMQ a request needs.
//!
//! A server of RocketMQ 4 may send no response to a request that it does not know. Every response has the server's
//! version, so the client remembers that for each connection, and rejects such a request itself.

use config::JavaVersion;

use crate::wire::FLAG_RESPONSE;
use crate::{Command, RequestCode, ResponseCode};

/// What a server must be to serve a request that RocketMQ 4.4 lacks.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Requirement {
    Broker(JavaVersion),
    NameServer(JavaVersion),
    FerroMqBroker,
}

impl Requirement {
    /// Returns `None` for the requests of RocketMQ 4.4, and for those to controllers and clients.
    pub(crate) fn of(code: RequestCode) -> Option<Requirement> {
        let broker = |major, minor, patch| Requirement::Broker(JavaVersion::new(major, minor, patch));
        Some(match code.0 {
            327 => Requirement::NameServer(JavaVersion::new(4, 9, 2)),
            217 | 901 | 904 => Requirement::NameServer(JavaVersion::V5),
            50..=53 | 323 => broker(4, 5, 2),
            54 | 324 | 325 => broker(4, 6, 0),
            328 | 329 => broker(4, 9, 4),
            60 | 61 | 343 | 345 | 351..=353 | 361 | 400..=402 | 513 | 902 | 903 | 905..=908 => broker(5, 0, 0),
            1007 | 1008 | 200_050..=200_055 => broker(5, 0, 0),
            2001..=2004 | 200_151 => broker(5, 1, 3),
            18 | 3001..=3010 => broker(5, 3, 0),
            225 | 354 => broker(5, 3, 1),
            355 | 370 | 200_056 => broker(5, 3, 2),
            5001 => broker(5, 4, 0),
            200_070..=200_079 => broker(5, 5, 0),
            5002 | 5003 => broker(5, 5, 1),
            900_001..=900_999 => Requirement::FerroMqBroker,
            _ => return None,
        })
    }

    /// Returns a request that changes nothing, needs no permission, and gets a response from every version.
    pub(crate) fn probe(self) -> Command {
        match self {
            Requirement::NameServer(_) => {
                Command::request(RequestCode::GET_KV_CONFIG).field("namespace", "FerroMQ").field("key", "version")
            }
            Requirement::Broker(_) | Requirement::FerroMqBroker => {
                Command::request(RequestCode::CHECK_CLIENT_CONFIG).body("{}")
            }
        }
    }

    /// Returns the response for a server that is too old for the request. `wire_version` is that of its frames.
    pub(crate) fn rejection(self, code: RequestCode, wire_version: i32) -> Option<Command> {
        let version = JavaVersion::from_wire(wire_version).filter(|version| *version < JavaVersion::REFERENCE)?;
        let needed = match self {
            Requirement::Broker(first) | Requirement::NameServer(first) if version >= first => return None,
            Requirement::Broker(first) | Requirement::NameServer(first) => format!("RocketMQ {first} or FerroMQ"),
            Requirement::FerroMqBroker => "FerroMQ".to_owned(),
        };
        Some(Command {
            code: ResponseCode::REQUEST_CODE_NOT_SUPPORTED.0,
            version: wire_version,
            flag: FLAG_RESPONSE,
            remark: Some(format!("RocketMQ {version} lacks the request {code}, which needs {needed}")),
            ..Command::request(code)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;
    use std::time::Duration;

    use super::*;
    use crate::SerializeType;
    use crate::client::Client;

    /// Responds like a name server of 4.9.7 on one connection, and returns the codes of its requests.
    fn serve(listener: &TcpListener) -> Vec<i32> {
        let (mut socket, mut codes, mut length) = (listener.accept().unwrap().0, Vec::new(), [0; 4]);
        while socket.read_exact(&mut length).is_ok() {
            let (mut frame, mut response) = (vec![0; u32::from_be_bytes(length) as usize], Vec::new());
            socket.read_exact(&mut frame).unwrap();
            let request = Command::decode(SerializeType::Json, &frame[4..], Default::default()).unwrap();
            codes.push(request.code);
            if request.code < 900 {
                Command { code: 0, version: 407, flag: FLAG_RESPONSE, ..request }
                    .encode(SerializeType::Json, &mut response);
                socket.write_all(&response).unwrap();
            }
        }
        codes
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_server_that_ignores_a_request_keeps_its_connection_and_gets_no_second_one() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, client) = (listener.local_addr().unwrap().to_string(), Client::new(None));
        let server = std::thread::spawn(move || serve(&listener));
        for (request, expected) in [(901, 3), (901, 3), (327, 0)] {
            let response =
                client.call(&address, Command::request(RequestCode(request)), Duration::from_secs(60)).await.unwrap();
            assert_eq!(response.code, expected);
            assert_eq!(response.remark.is_some_and(|remark| remark.starts_with("RocketMQ 4.9.7 lacks")), expected == 3);
        }
        client.close();
        assert_eq!(server.join().unwrap(), [901, 101, 327]);
    }
}
