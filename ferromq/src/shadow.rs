//! `ferromq shadow`: a shadow of one master, with its own name server and console.
//!
//! The first start writes `shadow.conf` into the store. Later starts read that file, so they do not need the source.

use std::error::Error;
use std::ffi::OsString;
use std::io::ErrorKind;
use std::path::Path;
use std::process::ExitCode;

use config::properties::Properties;
use config::replace::replace;
use program::{Lines, Program};
use structopt::StructOpt;

use crate::options::{Options, Setups, is_promoted};

const CONFIG_FILE: &str = "shadow.conf";
const CANDIDATE_FILE: &str = "shadow.conf.new";
const ACCESS_KEY: &str = "ROCKETMQ_ACCESS_KEY";
const SECRET_KEY: &str = "ROCKETMQ_SECRET_KEY";

/// Copies a running master, without affecting its cluster, and serves the copy to trial consumers.
///
/// If the master checks its users, set ROCKETMQ_ACCESS_KEY and ROCKETMQ_SECRET_KEY to an admin account.
#[derive(Debug, StructOpt)]
#[structopt(name = "ferromq shadow")]
struct Flags {
    /// Name servers of the running cluster, separated by semicolons
    #[structopt(short = "n", long, value_name = "HOST:PORT")]
    namesrv: String,

    /// The brokerName of the master
    #[structopt(short = "b", long, value_name = "NAME")]
    broker: String,

    /// Directory of the copy and of its configuration file, shadow.conf [default: ./shadow-NAME]
    #[structopt(long, value_name = "DIR")]
    store: Option<String>,

    /// Address to listen on
    #[structopt(long, value_name = "ADDRESS", default_value = "127.0.0.1")]
    bind: String,

    /// Port of the shadow's own name server
    #[structopt(long, value_name = "PORT", default_value = "29876")]
    namesrv_port: u16,

    /// Port of the shadow's broker
    #[structopt(long, value_name = "PORT", default_value = "29911")]
    listen_port: u16,

    /// Save a broker configuration key in shadow.conf; repeatable
    #[structopt(long, value_name = "KEY=VALUE", number_of_values = 1)]
    set: Vec<String>,
}

pub(crate) fn main(arguments: Vec<OsString>) -> ExitCode {
    Program { log: "warn,shadow=info,audit=info", wrong_flags: 2, failed: 1 }.run_with(arguments, run)
}

fn run(flags: Flags, output: &Lines) -> Result<(), Box<dyn Error>> {
    let store = flags.store.clone().unwrap_or_else(|| format!("./shadow-{}", flags.broker));
    let file = Path::new(&store).join(CONFIG_FILE);
    let mut keys = flags.keys(&store, &file)?;
    std::fs::create_dir_all(&store)?;
    // A value that is rejected must not stay in the file.
    let candidate = Path::new(&store).join(CANDIDATE_FILE);
    std::fs::write(&candidate, keys.to_bytes())?;
    let validated = flags.setups(&store, &candidate);
    std::fs::remove_file(&candidate)?;
    let setup = validated?.broker;
    if !file.exists() {
        let inherited =
            program::runtime()?.block_on(broker::inherited_shadow_keys(&setup)).map_err(|error| {
                match error.kind() {
                    ErrorKind::PermissionDenied => format!("{error}\nCheck -n, {ACCESS_KEY} and {SECRET_KEY}."),
                    _ => error.to_string(),
                }
            })?;
        for (key, value) in inherited {
            if keys.get(key).is_none() {
                keys.set(key, &value);
            }
        }
    }
    replace(&file, &keys.to_bytes())?;
    crate::start(flags.setups(&store, &file)?, &[], output)
}

impl Flags {
    /// Returns the keys of the file, changed by the flags.
    fn keys(&self, store: &str, file: &Path) -> Result<Properties, Box<dyn Error>> {
        let is_used = || {
            std::fs::read_dir(store)
                .into_iter()
                .flatten()
                .flatten()
                .any(|it| it.file_name() != "lost+found" && it.file_name() != CANDIDATE_FILE)
        };
        let mut keys = match std::fs::read(file) {
            Ok(bytes) => Properties::parse(&bytes).map_err(|error| format!("{}: {error}", file.display()))?,
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(format!("{}: {error}", file.display()).into());
            }
            Err(_) if is_used() => return Err(format!("{store} is neither empty nor the store of a shadow").into()),
            Err(_) => Properties::default(),
        };
        if let Some(other) = keys.get("brokerName").filter(|name| name.trim() != self.broker) {
            return Err(format!("{store} is the shadow of {other}; choose another --store").into());
        }
        if self.namesrv.trim().is_empty() {
            return Err("-n is empty".into());
        }
        for pair in &self.set {
            let (key, value) = pair.split_once('=').ok_or_else(|| format!("--set {pair}: expected KEY=VALUE"))?;
            keys.set(key.trim(), value);
        }
        // A supervisor may repeat the command after a promotion.
        if !is_promoted(&keys) {
            keys.set("shadowOf", &self.namesrv);
        }
        keys.set("brokerName", &self.broker);
        Ok(keys)
    }

    fn setups(&self, store: &str, file: &Path) -> Result<Setups, Box<dyn Error>> {
        let arguments = [
            "ferromq".to_owned(),
            format!("--config={}", file.display()),
            format!("--store={store}"),
            format!("--bind={}", self.bind),
            format!("--namesrv-port={}", self.namesrv_port),
            format!("--listen-port={}", self.listen_port),
        ];
        let mut setups = Options::from_iter_safe(arguments)?.setups()?;
        if let (Ok(name), Ok(password)) = (std::env::var(ACCESS_KEY), std::env::var(SECRET_KEY)) {
            let credentials = serde_json::json!({"accessKey": name, "secretKey": password}).to_string();
            setups.broker.auth.inner_client_authentication_credentials = Some(credentials);
        }
        // After a promotion, slaves connect to this address.
        if setups.broker.properties.get("brokerIP2").is_none() {
            setups.broker.broker.broker_ip2 = setups.broker.broker.broker_ip1.clone();
        }
        setups.broker.check_supported()?;
        Ok(setups)
    }
}
