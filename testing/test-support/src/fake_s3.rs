//! An S3 server in memory that imitates what is documented or reported of a cloud service, and its token service. It
//! verifies no signature, only that a signature covers the request's headers.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use crate::S3Server;

/// The service that is imitated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Provider {
    /// Honours `If-None-Match`.
    #[default]
    Amazon,
    /// Rejects it, and has its own header, which versioning turns off.
    Oss,
    /// Ignores it, and has its own header, which versioning turns off.
    Cos,
    /// Ignores it, and accepts its own header only without any `x-amz-` header.
    Google,
}

/// The options and the content of the bucket.
#[derive(Default)]
pub struct FakeBucket {
    provider: Provider,
    /// A deleted object leaves a marker, which listings visit.
    pub is_versioned: bool,
    /// A PUT needs `Content-MD5`.
    pub has_object_lock: bool,
    /// The requests with this method fail with this status.
    pub failure: Option<(&'static str, u16)>,
    /// The delay of each request.
    pub latency: Duration,
    /// The only valid access key, and its session token.
    pub keys: (String, Option<String>),
    /// The token service exchanges only this token for those keys, which expire at once.
    pub web_identity: String,
    /// The most objects and delete markers that a listing has visited.
    pub longest_listing: usize,
    /// `None` is a delete marker.
    pub objects: BTreeMap<String, Option<Vec<u8>>>,
}

/// The server. It runs until the process ends.
pub struct FakeS3 {
    addr: SocketAddr,
    bucket: Arc<Mutex<FakeBucket>>,
}

impl FakeS3 {
    /// Starts it on loopback.
    pub fn start(provider: Provider) -> FakeS3 {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let keys = (S3Server::ACCESS_KEY.to_owned(), None);
        let bucket = Arc::new(Mutex::new(FakeBucket { provider, keys, ..FakeBucket::default() }));
        let server = FakeS3 { addr: listener.local_addr().expect("an address"), bucket: bucket.clone() };
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let bucket = bucket.clone();
                std::thread::spawn(move || serve(&stream, &bucket));
            }
        });
        server
    }

    /// Requests wait while the guard lives.
    pub fn bucket(&self) -> MutexGuard<'_, FakeBucket> {
        self.bucket.lock().expect("no panic")
    }

    /// The URL of both services.
    pub fn endpoint(&self) -> String {
        format!("http://{}", self.addr)
    }

    /// The lines of a broker's configuration for tiered storage in the bucket.
    pub fn broker_keys(&self) -> String {
        S3Server::keys_for(&self.endpoint())
    }
}

struct Request {
    method: String,
    /// The name of the object.
    key: String,
    /// The headers in lower case, and the query.
    fields: BTreeMap<String, String>,
    body: Vec<u8>,
}

/// The status, further header lines, and the body.
type Response = (u16, String, Vec<u8>);

fn serve(mut stream: &TcpStream, bucket: &Mutex<FakeBucket>) -> Option<()> {
    let mut reader = BufReader::new(stream);
    loop {
        let request = Request::read(&mut reader)?;
        let latency = bucket.lock().ok()?.latency;
        std::thread::sleep(latency);
        let (status, headers, body) = bucket.lock().ok()?.respond(&request);
        let head = format!("HTTP/1.1 {status} \r\nETag: \"1\"\r\n{headers}Content-Length: {}\r\n\r\n", body.len());
        stream.write_all(&[head.as_bytes(), if request.method == "HEAD" { &[] } else { &body }].concat()).ok()?;
    }
}

impl Request {
    fn read(reader: &mut BufReader<&TcpStream>) -> Option<Request> {
        let lines: Vec<_> = reader.lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let (method, target) = lines.first()?.strip_suffix(" HTTP/1.1")?.split_once(' ')?;
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let pairs = lines.iter().filter_map(|line| line.split_once(": "));
        let pairs = pairs.chain(query.split('&').filter_map(|pair| pair.split_once('=')));
        let fields: BTreeMap<_, _> = pairs.map(|(name, value)| (name.to_owned(), value.replace("%2F", "/"))).collect();
        let mut body = vec![0; fields.get("content-length").map_or(Some(0), |len| len.parse().ok())?];
        reader.read_exact(&mut body).ok()?;
        let key = path.splitn(3, '/').nth(2).unwrap_or_default().to_owned();
        Some(Request { method: method.to_owned(), key, fields, body })
    }

    fn field(&self, name: &str) -> &str {
        self.fields.get(name).map_or("", String::as_str)
    }

    fn has(&self, prefix: &str) -> bool {
        self.fields.keys().any(|name| name.starts_with(prefix))
    }
}

fn text(status: u16, body: impl Into<String>) -> Response {
    (status, String::new(), body.into().into_bytes())
}

impl FakeBucket {
    fn respond(&mut self, request: &Request) -> Response {
        if request.has("WebIdentityToken") {
            return self.exchange(request.field("WebIdentityToken"));
        }
        let (authorization, token) = (request.field("authorization"), request.fields.get("x-amz-security-token"));
        if !authorization.contains(&format!("={}/", self.keys.0)) || token != self.keys.1.as_ref() {
            return text(403, format!("InvalidAccessKeyId {token:?} {authorization}"));
        }
        if authorization.starts_with("GOOG4") && self.provider != Provider::Google
            || request.fields.keys().any(|name| name.starts_with("x-") && !authorization.contains(name))
        {
            return text(403, "SignatureDoesNotMatch");
        }
        match (request.method.as_str(), self.failure) {
            (method, Some((failing, status))) if method == failing => text(status, "Injected"),
            ("PUT", _) => self.put(request),
            ("DELETE", _) => {
                self.objects.remove(&request.key);
                self.objects.extend(self.is_versioned.then(|| (request.key.clone(), None)));
                text(204, "")
            }
            _ if request.has("list-type") => self.list(request.field("prefix"), request.field("start-after")),
            _ => self.get(request).unwrap_or_else(|| text(404, "NoSuchKey")),
        }
    }

    fn put(&mut self, request: &Request) -> Response {
        let exists = self.objects.get(&request.key).is_some_and(Option::is_some);
        let forbids = |header| exists && request.has(header);
        match self.provider {
            _ if self.has_object_lock && !request.has("content-md5") => text(400, "InvalidRequest: Content-MD5"),
            Provider::Amazon if forbids("if-none-match") => text(412, "PreconditionFailed"),
            Provider::Oss if request.has("if-none-match") => text(501, "NotImplemented"),
            Provider::Oss if forbids("x-oss-forbid-overwrite") && !self.is_versioned => text(409, "FileAlreadyExists"),
            Provider::Cos if forbids("x-cos-forbid-overwrite") && !self.is_versioned => text(409, "FileAlreadyExists"),
            Provider::Google if request.has("x-goog-") && request.has("x-amz-") => text(400, "ExcessHeaderValues"),
            Provider::Google if forbids("x-goog-if-generation-match") => text(412, "PreconditionFailed"),
            _ => {
                self.objects.insert(request.key.clone(), Some(request.body.clone()));
                text(200, "")
            }
        }
    }

    fn get(&self, request: &Request) -> Option<Response> {
        let object = self.objects.get(&request.key)?.as_ref()?;
        let Some((first, last)) = request.field("range").trim_start_matches("bytes=").split_once('-') else {
            return Some((200, String::new(), object.clone()));
        };
        let range = format!("Content-Range: bytes {first}-{last}/{}\r\n", object.len());
        Some((206, range, object.get(first.parse().ok()?..=last.parse::<usize>().ok()?)?.to_vec()))
    }

    fn list(&mut self, prefix: &str, after: &str) -> Response {
        let visited = self.objects.iter().filter(|(key, _)| key.starts_with(prefix) && key.as_str() > after);
        self.longest_listing = self.longest_listing.max(visited.clone().count());
        let mut xml = String::new();
        for (key, len) in visited.filter_map(|(key, object)| Some((key, object.as_ref()?.len()))) {
            let time = "<LastModified>2020-01-01T00:00:00Z</LastModified>";
            let _ = write!(xml, "<Contents><Key>{key}</Key><Size>{len}</Size>{time}</Contents>");
        }
        text(200, format!("<ListBucketResult>{xml}</ListBucketResult>"))
    }

    fn exchange(&self, identity: &str) -> Response {
        if identity != self.web_identity {
            return text(400, format!("InvalidIdentityToken {identity}"));
        }
        let (key, token) = (&self.keys.0, self.keys.1.as_deref().unwrap_or_default());
        let xml = format!(
            "<Response><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>{key}</AccessKeyId>\
             <SecretAccessKey>secret</SecretAccessKey><SessionToken>{token}</SessionToken>\
             <Expiration>2020-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleWithWebIdentityResult></Response>"
        );
        text(200, xml)
    }
}
