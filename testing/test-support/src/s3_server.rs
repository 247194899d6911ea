//! SeaweedFS as an S3 server on loopback. `cargo xtask test s3` installs it.

use std::fs::{self, File};
use std::process::{Command, Stdio};

use tempfile::TempDir;

use crate::{FreePort, Process, free_port, target, wait_for};

const PORT_FLAGS: [&str; 8] = [
    "s3.port",
    "s3.port.grpc",
    "master.port",
    "master.port.grpc",
    "volume.port",
    "volume.port.grpc",
    "filer.port",
    "filer.port.grpc",
];
const FLAGS: &str = "server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false -master.volumeSizeLimitMB=256 \
    -volume.max=64 -volume.preStopSeconds=0 -s3 -s3.port.iceberg=0 -s3.config=s3.json -filer.localSocket=f.sock \
    -s3.localSocket=s.sock";

/// An S3 server with one bucket. It is killed when dropped.
pub struct S3Server {
    process: Option<Process>,
    dir: TempDir,
    ports: [FreePort; 8],
}

impl S3Server {
    /// The name of the bucket.
    pub const BUCKET: &str = "tier";
    /// Its access key.
    pub const ACCESS_KEY: &str = "TESTACCESSKEY";
    /// Its secret key.
    pub const SECRET_KEY: &str = "test-secret-key";

    /// Starts it, and creates the bucket.
    pub fn start() -> S3Server {
        let dir = tempfile::tempdir().expect("a directory");
        let credentials = format!(r#"{{"accessKey":"{}","secretKey":"{}"}}"#, Self::ACCESS_KEY, Self::SECRET_KEY);
        let identity =
            format!(r#"{{"name":"test","credentials":[{credentials}],"actions":["Admin","Read","Write","List"]}}"#);
        fs::write(dir.path().join("s3.json"), format!(r#"{{"identities":[{identity}]}}"#)).expect("a file");
        let mut server = S3Server { process: None, dir, ports: std::array::from_fn(|_| free_port()) };
        server.spawn();
        wait_for("the bucket", || server.curl("").args(["-X", "PUT"]).output().is_ok_and(|it| it.status.success()));
        server
    }

    /// Starts it again after [`S3Server::kill`], without waiting.
    pub fn spawn(&mut self) {
        let installed = target().join("conda/seaweedfs/bin/weed");
        let mut command = Command::new(if installed.exists() { installed } else { "weed".into() });
        let ports = PORT_FLAGS.iter().zip(&self.ports).map(|(flag, port)| format!("-{flag}={}", port.number()));
        let log = File::create(self.dir.path().join("server.log")).expect("a file");
        command.args(FLAGS.split_whitespace()).args(ports).current_dir(self.dir.path()).env("TMPDIR", self.dir.path());
        self.process = Some(Process(command.stdout(Stdio::null()).stderr(log).spawn().expect("SeaweedFS")));
    }

    /// As `kill -9`.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// The value of `objectStoreEndpoint`.
    pub fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.ports[0].number())
    }

    /// The lines of a broker's configuration for tiered storage in the bucket.
    pub fn broker_keys(&self) -> String {
        Self::keys_for(&self.endpoint())
    }

    pub(crate) fn keys_for(endpoint: &str) -> String {
        format!(
            "messageStorePlugIn=org.apache.rocketmq.tieredstore.TieredMessageStore\ntieredBackendServiceProvider=s3\n\
             objectStoreEndpoint={endpoint}\nobjectStoreBucket={}\nobjectStoreAccessKey={}\nobjectStoreSecretKey={}\n",
            Self::BUCKET,
            Self::ACCESS_KEY,
            Self::SECRET_KEY
        )
    }

    /// A signed request for a path in the bucket, which fails unless it gets a success.
    pub fn curl(&self, path: &str) -> Command {
        let mut command = Command::new("curl");
        command.args(["--silent", "--fail", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3"]);
        command.args(["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "--user"]);
        command.arg(format!("{}:{}", Self::ACCESS_KEY, Self::SECRET_KEY));
        command.arg(format!("{}/{}{path}", self.endpoint(), Self::BUCKET));
        command
    }
}
