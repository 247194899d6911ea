//! A source that rejects requests while it starts, as a Java broker does.

use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use remoting::frame::{self, DEFAULT_MAX_FRAME, Split};
use remoting::{Command, RequestCode, ResponseCode, SerializeType};

use super::{Ferromq, command, start_master, start_shadow};

/// RocketMQ 4.9.7 sends these remarks with the code `SYSTEM_ERROR`.
const STARTING: &str = "java.util.NoSuchElementException, java.util.LinkedList.getLast(LinkedList.java:261)";
const WRONG_PASSWORD: &str = "org.apache.rocketmq.acl.common.AclException: Check signature failed for accessKey=admin";

/// Stands for the name server and the broker of a master, and rejects the first request with each code.
struct RejectingSource {
    address: String,
    name_server: String,
    broker: String,
    rejection: (ResponseCode, &'static str),
    requests_by_code: Mutex<HashMap<i32, u32>>,
}

impl RejectingSource {
    const REJECTIONS_PER_CODE: u32 = 1;

    fn start(master: &Ferromq, rejection: (ResponseCode, &'static str)) -> Arc<RejectingSource> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let source = Arc::new(RejectingSource {
            address: listener.local_addr().unwrap().to_string(),
            name_server: master.says("name server").to_owned(),
            broker: master.says("broker").to_owned(),
            rejection,
            requests_by_code: Mutex::default(),
        });
        let shared = source.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let source = shared.clone();
                thread::spawn(move || source.serve(client));
            }
        });
        source
    }

    fn serve(&self, mut client: TcpStream) -> io::Result<()> {
        loop {
            let request = read(&mut client)?;
            let count =
                *self.requests_by_code.lock().unwrap().entry(request.code).and_modify(|it| *it += 1).or_insert(1);
            let is_for_name_server = request.code == RequestCode::GET_BROKER_CLUSTER_INFO.0;
            let mut server = TcpStream::connect(if is_for_name_server { &self.name_server } else { &self.broker })?;
            write(&mut server, &request)?;
            let mut response = read(&mut server)?;
            if count <= Self::REJECTIONS_PER_CODE {
                (response.code, response.remark) = (self.rejection.0.0, Some(self.rejection.1.to_owned()));
                response.body.clear();
            } else if is_for_name_server {
                response.body = String::from_utf8_lossy(&response.body).replace(&self.broker, &self.address).into();
            }
            write(&mut client, &response)?;
        }
    }
}

fn read(stream: &mut TcpStream) -> io::Result<Command> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut bytes = length.to_vec();
    stream.take(u32::from_be_bytes(length).into()).read_to_end(&mut bytes)?;
    match frame::split(&bytes, DEFAULT_MAX_FRAME).unwrap() {
        Split::Frame { header, serialize, body, .. } => {
            Ok(Command::decode(serialize, header, body.to_vec().into()).unwrap())
        }
        _ => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

fn write(stream: &mut TcpStream, command: &Command) -> io::Result<()> {
    let mut bytes = Vec::new();
    command.encode(SerializeType::Json, &mut bytes);
    stream.write_all(&bytes)
}

#[test]
fn a_shadow_retries_each_request_that_a_starting_source_rejects() {
    let dir = tempfile::tempdir().unwrap();
    let master = start_master(dir.path(), "a", "");
    for (flags, code) in [("-b a", ResponseCode::SYSTEM_ERROR), ("", ResponseCode::SYSTEM_BUSY)] {
        let source = RejectingSource::start(&master, (code, STARTING));
        let shadow = start_shadow(dir.path(), &format!("-n {} --listen-port 0 {flags}", source.address));
        let requests = source.requests_by_code.lock().unwrap()[&RequestCode::GET_BROKER_RUNTIME_INFO.0];
        assert!(requests > RejectingSource::REJECTIONS_PER_CODE);
        assert_eq!(shadow.stop("INT"), Some(0));
    }
}

#[test]
fn a_shadow_does_not_retry_with_a_wrong_password() {
    let dir = tempfile::tempdir().unwrap();
    let master = start_master(dir.path(), "a", "");
    for rejection in [(ResponseCode::SYSTEM_ERROR, WRONG_PASSWORD), (ResponseCode::NO_PERMISSION, "denied")] {
        let source = RejectingSource::start(&master, rejection);
        let line = format!("shadow -n {} -b a --bind 127.0.0.1 --save-config service.conf", source.address);
        let error = String::from_utf8(command(dir.path(), &line).output().unwrap().stderr).unwrap();
        assert!(error.contains(rejection.1) && error.contains("ROCKETMQ_SECRET_KEY"), "{error}");
        assert_eq!(source.requests_by_code.lock().unwrap().values().sum::<u32>(), 1);
    }
}
