//! MinIO as an S3 server on loopback, over HTTPS with a private authority. `cargo xtask test s3` installs it.

use std::fs::File;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use tempfile::TempDir;

use crate::{FreePort, Process, S3Server, free_port, target, wait_for};

const CERTIFICATES: &str = "key='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
    echo subjectAltName=IP:127.0.0.1 > names
    openssl req -x509 $key -subj /CN=authority -keyout ca.key -out ca.pem
    openssl req $key -subj /CN=minio -keyout private.key |
      openssl x509 -req -CA ca.pem -CAkey ca.key -set_serial 1 -extfile names -out public.crt";

/// A server with the bucket and the keys of [`S3Server`]. The bucket has versioning, and Object Lock with a default
/// retention. The server is killed when dropped.
pub struct Minio {
    _process: Process,
    dir: TempDir,
    port: FreePort,
}

impl Minio {
    /// Starts it, and creates the bucket.
    pub fn start() -> Minio {
        let (dir, port) = (tempfile::tempdir().expect("a directory"), free_port());
        let issued = Command::new("sh").args(["-ec", CERTIFICATES]).current_dir(&dir).output().expect("a shell");
        assert!(issued.status.success(), "{issued:?}");
        let installed = target().join("conda/minio-server/bin/minio");
        let mut command = Command::new(if installed.exists() { installed } else { "minio".into() });
        command.args(["server", "data", "--quiet", "--certs-dir", ".", "--address", &format!("127.0.0.1:{port}")]);
        // Otherwise it asks its makers for updates, and opens a console on all addresses.
        command.envs([("MINIO_UPDATE", "off"), ("MINIO_CALLHOME_ENABLE", "off"), ("MINIO_BROWSER", "off")]);
        command.envs([("MINIO_ROOT_USER", S3Server::ACCESS_KEY), ("MINIO_ROOT_PASSWORD", S3Server::SECRET_KEY)]);
        let log = File::create(dir.path().join("server.log")).expect("a file");
        command.env("HOME", dir.path()).current_dir(&dir).stdout(Stdio::null()).stderr(log);
        let server = Minio { _process: Process(command.spawn().expect("MinIO")), dir, port };
        let lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>\
                    <Mode>GOVERNANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>";
        let put = |query, options: [&str; 2]| {
            let mut curl = server.curl("s3", &format!("{}{query}", S3Server::BUCKET));
            curl.args(["-X", "PUT", "--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]).args(options);
            curl.output().is_ok_and(|output| output.status.success())
        };
        wait_for("the bucket", || put("", ["--header", "x-amz-bucket-object-lock-enabled: true"]));
        wait_for("its retention", || put("?object-lock=", ["--data", lock]));
        server
    }

    /// The value of `objectStoreEndpoint`.
    pub fn endpoint(&self) -> String {
        format!("https://127.0.0.1:{}", self.port)
    }

    /// The value of `SSL_CERT_FILE`.
    pub fn authority(&self) -> PathBuf {
        self.dir.path().join("ca.pem")
    }

    /// The lines of a broker's configuration for tiered storage in the bucket.
    pub fn broker_keys(&self) -> String {
        S3Server::keys_for(&self.endpoint())
    }

    /// Returns the content of a credentials file with new temporary keys.
    pub fn new_session(&self) -> String {
        let output = self.curl("sts", "").args(["--data", "Action=AssumeRole&Version=2011-06-15"]).output();
        let xml = String::from_utf8(output.expect("curl").stdout).expect("XML");
        let [id, secret, token] = ["AccessKeyId", "SecretAccessKey", "SessionToken"]
            .map(|name| xml.split(['<', '>']).skip_while(|part| *part != name).nth(1).expect(name));
        format!("[default]\naws_access_key_id = {id}\naws_secret_access_key = {secret}\naws_session_token = {token}\n")
    }

    fn curl(&self, service: &str, path: &str) -> Command {
        let mut command = Command::new("curl");
        command.args(["--silent", "--fail", "--noproxy", "*", "--aws-sigv4", &format!("aws:amz:us-east-1:{service}")]);
        command.args(["--user", &format!("{}:{}", S3Server::ACCESS_KEY, S3Server::SECRET_KEY), "--cacert"]);
        command.arg(self.authority()).arg(format!("{}/{path}", self.endpoint()));
        command
    }
}
