//! Lists of addresses and networks.

use std::net::{IpAddr, Ipv6Addr};
use std::sync::LazyLock;

use ipnet::Ipv6Net;

use crate::value::Value;

/// A list with this word only adds addresses to the rule that applies without a list.
const DEFAULT_RULE: &str = "default";

/// The loopback, private, shared, link-local and reserved ranges. The Internet routes none of them.
const PRIVATE_NETWORKS: &str = "127.0.0.0/8,10.0.0.0/8,172.16.0.0/12,192.168.0.0/16,100.64.0.0/10,169.254.0.0/16,\
                                198.18.0.0/15,240.0.0.0/4,::1,fc00::/7,fe80::/10";

/// Whether the Internet does not route an address.
pub fn is_private(address: IpAddr) -> bool {
    static NETWORKS: LazyLock<Vec<Network>> =
        LazyLock::new(|| PRIVATE_NETWORKS.split(',').filter_map(Network::parse).collect());
    NETWORKS.iter().any(|network| network.contains(address))
}

/// One address, or a network. An IPv4 address equals its IPv4-mapped form, `::ffff:a.b.c.d`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network(Ipv6Net);

impl Network {
    /// Reads `10.0.0.1`, `10.0.0.0/8`, `::1` or `fd00::/8`.
    pub fn parse(text: &str) -> Option<Network> {
        match text.split_once('/') {
            Some((address, length)) => Network::new(address.parse().ok()?, length.parse().ok()?),
            None => text.parse().ok().map(Network::of_address),
        }
    }

    /// Whether an address belongs to it.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&mapped(address))
    }

    fn new(address: IpAddr, prefix_length: u8) -> Option<Network> {
        const MAPPED_PREFIX_BITS: u8 = 96;
        let length = prefix_length.checked_add(if address.is_ipv4() { MAPPED_PREFIX_BITS } else { 0 })?;
        Some(Network(Ipv6Net::new(mapped(address), length).ok()?.trunc()))
    }

    fn of_address(address: IpAddr) -> Network {
        Network(mapped(address).into())
    }
}

fn mapped(address: IpAddr) -> Ipv6Addr {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped(),
        IpAddr::V6(address) => address,
    }
}

/// Addresses and networks that may do something. An empty list stands for all addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Addresses {
    text: String,
    networks: Vec<Network>,
    keeps_default_rule: bool,
}

impl Addresses {
    /// Whether an address is in the list, or the list excludes nobody.
    pub fn allow(&self, address: IpAddr) -> bool {
        self.are_all() || self.contains(address)
    }

    /// Whether an entry of the list covers an address.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.networks.iter().any(|network| network.contains(address))
    }

    /// Adds an address to a list that is not empty.
    pub fn add(&mut self, address: IpAddr) {
        if !self.allow(address) {
            self.text = format!("{},{address}", self.text);
            self.networks.push(Network::of_address(address));
        }
    }

    /// Whether the list has an address or a network.
    pub(crate) fn has_entries(&self) -> bool {
        !self.networks.is_empty()
    }

    /// Whether the list excludes nobody, because it is empty or has the word `default`.
    pub fn are_all(&self) -> bool {
        !self.has_entries() || self.keeps_default_rule
    }
}

impl Value for Addresses {
    const EXPECTED: &'static str = "addresses such as 10.0.0.1 or 10.0.0.0/8, separated by commas";
    const JAVA_TYPE: &'static str = "String";

    fn parse(text: &str) -> Option<Self> {
        let parts = text.split([',', ';']).map(str::trim).filter(|part| !part.is_empty());
        let keeps_default_rule = parts.clone().any(|part| part == DEFAULT_RULE);
        let networks = parts.filter(|part| *part != DEFAULT_RULE).map(Network::parse).collect::<Option<Vec<_>>>()?;
        Some(Addresses { text: text.trim().to_owned(), networks, keeps_default_rule })
    }

    fn print(&self) -> Option<String> {
        self.has_entries().then(|| self.text.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_contain_their_addresses() {
        let contains =
            |network: &str, address: &str| Network::parse(network).unwrap().contains(address.parse().unwrap());
        assert!(contains("10.1.0.0/16", "10.1.255.3") && !contains("10.1.0.0/16", "10.2.0.1"));
        assert!(contains("127.0.0.1", "127.0.0.1") && !contains("127.0.0.1", "127.0.0.2"));
        assert!(contains("127.0.0.1", "::ffff:127.0.0.1"));
        assert!(contains("0.0.0.0/0", "9.9.9.9") && !contains("0.0.0.0/0", "fd00::1"));
        assert!(contains("::/0", "9.9.9.9") && contains("::/0", "fd00::1"));
        assert!(contains("fd00::/8", "fd12::1") && !contains("fd00::/8", "fe80::1"));
        for wrong in ["", "10.0.0.0/33", "10.0.0.0/200", "10.0.0.0/-1", "host", "10.0.0.0/8/8", "::/129"] {
            assert_eq!(Network::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_list_allows_its_addresses_and_an_empty_one_all() {
        let allows =
            |list: &str, address: &str| Addresses::parse(list).map(|list| list.allow(address.parse().unwrap()));
        assert_eq!(allows("127.0.0.1, 10.0.0.0/8;::1", "10.9.9.9"), Some(true));
        assert_eq!(allows("127.0.0.1, 10.0.0.0/8;::1", "11.9.9.9"), Some(false));
        assert_eq!((allows("", "9.9.9.9"), allows(" , ", "9.9.9.9")), (Some(true), Some(true)));
        assert_eq!((allows("10.0.0.1,localhost", "9.9.9.9"), allows("10.0.0.0/99", "9.9.9.9")), (None, None));
        let (mut some, mut all) = (Addresses::parse("10.0.0.1").unwrap(), Addresses::default());
        let address = IpAddr::from([127, 0, 0, 1]);
        (0..2).for_each(|_| [&mut some, &mut all].into_iter().for_each(|list| list.add(address)));
        assert_eq!((some.print().as_deref(), all.print()), (Some("10.0.0.1,127.0.0.1"), None));
        assert!(some.allow(address));
    }
}
