//! The address of one machine of a new cluster.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Node {
    Address(IpAddr),
    /// The name is in lower case.
    HostName(String),
}

impl Node {
    pub(super) fn is_loopback(&self) -> bool {
        match self {
            Node::Address(address) => address.to_canonical().is_loopback(),
            Node::HostName(name) => name.split(['.', '-']).any(|part| part == "localhost"),
        }
    }

    pub(super) fn with_port(&self, port: u16) -> String {
        match self {
            Node::Address(address) => SocketAddr::new(*address, port).to_string(),
            Node::HostName(name) => format!("{name}:{port}"),
        }
    }
}

impl FromStr for Node {
    type Err = String;

    fn from_str(text: &str) -> Result<Node, String> {
        let text = text.trim();
        let is_label =
            |label: &str| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        // A name that ends in a number is a mistyped address.
        let is_name =
            text.split('.').all(is_label) && text.rsplit('.').next().is_some_and(|it| it.parse::<u32>().is_err());
        match text.parse::<IpAddr>() {
            Ok(address) if !address.is_unspecified() => Ok(Node::Address(address)),
            Err(_) if is_name => Ok(Node::HostName(text.to_ascii_lowercase())),
            _ => Err(format!("{text:?} is not the IP address or the host name of a machine; write no port")),
        }
    }
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Node::Address(address) => address.fmt(f),
            Node::HostName(name) => name.fmt(f),
        }
    }
}
