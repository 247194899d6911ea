//! The flags of `mqbroker`: those of Java's BrokerStartup, and of the script that starts it.

use std::path::PathBuf;

use structopt::StructOpt;
use thiserror::Error;

/// The FerroMQ broker, a replacement for the Apache RocketMQ broker.
#[derive(Debug, StructOpt)]
#[structopt(name = "mqbroker")]
pub struct Args {
    /// Configuration file (Java properties); see docs/configuration.md
    // Several, because `-pc FILE` of Java's proxy contains this flag as well.
    #[structopt(short = "c", long = "configFile", value_name = "FILE", number_of_values = 1)]
    pub config_file: Vec<PathBuf>,
    /// Name server addresses, such as '192.168.0.1:9876;192.168.0.2:9876'; overrides namesrvAddr
    #[structopt(short = "n", long = "namesrvAddr", value_name = "ADDRESSES")]
    pub namesrv_addr: Option<String>,
    /// Print the configuration, validate it, and exit
    #[structopt(short = "p", long = "printConfigItem")]
    pub print_config_item: bool,
    /// Print the main configuration keys and exit
    #[structopt(short = "m", long = "printImportantConfig")]
    pub print_important_config: bool,
    /// Not supported: run the Java proxy as a separate process
    #[structopt(long = "enable-proxy")]
    pub enable_proxy: bool,
    /// Arguments without a flag, such as `autoCreateTopicEnable=true`
    #[structopt(hidden = true)]
    pub without_flag: Vec<String>,
}

impl Args {
    /// Returns a warning for each argument that has no effect.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        self.without_flag.iter().map(|argument| {
            format!("the argument {argument} has no effect, as with Java: put it into the configuration file")
        })
    }
}

/// The error for `--enable-proxy`.
#[derive(Debug, Error)]
#[error(
    "--enable-proxy: this broker has no embedded proxy. Start it without this flag, and run the Java proxy separately: \
     mqproxy -n NAMESRV -pm cluster"
)]
pub struct NoProxy;
