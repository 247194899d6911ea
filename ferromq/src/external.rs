//! The flags that let clients connect from a second network, as from outside a container.

use std::num::NonZeroU16;

use config::properties::Properties;
use config::value::Value;
use config::{BadValue, BrokerSetup, HostPort, ListenerConfig, ListenerPortConfig, NamesrvSetup};
use structopt::StructOpt;

const LISTENER: &str = "external";
const DEFAULT_NAMESRV_PORT: u16 = 19876;

// A doc comment here would replace the description of the program in `--help`.
#[derive(Debug, StructOpt)]
pub(crate) struct ExternalFlags {
    /// Broker address for clients in another network, such as outside Docker. They connect to --external-namesrv-port
    #[structopt(long, value_name = "HOST[:PORT]")]
    external: Option<String>,

    /// Port of the name server for the clients of --external [default: 19876]
    #[structopt(long, value_name = "PORT", requires = "external")]
    external_namesrv_port: Option<NonZeroU16>,
}

impl ExternalFlags {
    /// Sets the listener `external` in both servers, and keeps the other listeners of their files.
    pub(crate) fn apply(&self, broker: &mut BrokerSetup, namesrv: &mut NamesrvSetup) -> Result<(), BadValue> {
        let Some(given) = &self.external else { return Ok(()) };
        let with_port = format!("{given}:{}", broker.netty_server.listen_port);
        let address = if HostPort::parse(given).is_none() { &with_port } else { given };
        replace_entry(&mut broker.properties, "advertisedListeners", &format!("//{address}"));
        ListenerConfig::from_properties(&broker.properties)?;

        let ports = ListenerPortConfig::from_properties(&namesrv.properties)?.listener_ports;
        let of_file = ports.iter().find(|(name, _)| *name == LISTENER).map(|(_, port)| port);
        let port = self.external_namesrv_port.map(NonZeroU16::get).or(of_file).unwrap_or(DEFAULT_NAMESRV_PORT);
        replace_entry(&mut namesrv.properties, "listenerPorts", &port.to_string());
        ListenerPortConfig::from_properties(&namesrv.properties).map(drop)
    }
}

/// Returns a line of the banner for each listener that both servers have.
pub(crate) fn describe(broker: &BrokerSetup, namesrv: &NamesrvSetup) -> Vec<String> {
    let addresses = broker.listeners().advertised_listeners;
    let line = |(name, port)| Some(format!("{name:<12} name server port {port}, broker {}", addresses.get(name)?));
    namesrv.listener_ports().iter().filter_map(line).collect()
}

fn replace_entry(properties: &mut Properties, key: &str, value: &str) {
    let is_other = |entry: &&str| entry.split_once(':').is_some_and(|(name, _)| !name.eq_ignore_ascii_case(LISTENER));
    let own = format!("{LISTENER}:{value}");
    let others = properties.get(key).unwrap_or_default().split([',', ';']).map(str::trim).filter(is_other);
    let list = Vec::from_iter(others.chain([own.as_str()])).join(",");
    properties.set(key, &list);
}
