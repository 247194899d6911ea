use super::Activity::*;
use super::Credentials::*;
use super::*;
use crate::Config;

const PRIVATE_PEERS: [&str; 5] = ["10.99.1.2", "100.64.7.7", "::ffff:192.168.77.7", "fd77::7", "fe80::7"];
const PUBLIC_PEERS: [&str; 4] = ["9.9.9.9", "172.32.0.1", "::ffff:9.9.9.9", "2001:db8:77::7"];

fn policy(reach: Reach, lines: &str) -> NetworkPolicy {
    let mut allowlists = ProtectionConfig::default();
    for (key, value) in lines.split_whitespace().filter_map(|line| line.split_once('=')) {
        assert_eq!(allowlists.set(key, value), Ok(true));
    }
    NetworkPolicy::new(reach, &allowlists)
}

/// Returns the initials of the activities that are allowed.
fn allowed(policy: &NetworkPolicy, address: &str, credentials: Credentials) -> String {
    let activities = [('m', Messaging), ('i', Inspection), ('a', Administration), ('r', Replication)];
    let is_allowed = |activity| policy.check(Peer::at(address.parse().unwrap()), activity, credentials).is_ok();
    activities.into_iter().filter(|(_, activity)| is_allowed(*activity)).map(|(initial, _)| initial).collect()
}

#[test]
fn a_server_that_nobody_has_opened_serves_only_its_machine() {
    let closed = policy(Reach::OwnMachine, "");
    for own in ["127.0.0.1", "127.0.0.9", "::1", "::ffff:127.0.0.1"] {
        assert_eq!(allowed(&closed, own, NotRequired), "miar", "{own}");
    }
    for other in PRIVATE_PEERS.into_iter().chain(PUBLIC_PEERS) {
        assert_eq!(allowed(&closed, other, Verified), "", "{other}");
    }
}

#[test]
fn a_public_address_needs_credentials_for_changes_and_replication() {
    let open = policy(Reach::Network, "");
    for private in PRIVATE_PEERS {
        assert_eq!([NotRequired, Missing].map(|it| allowed(&open, private, it)), ["miar", "mi"], "{private}");
    }
    for public in PUBLIC_PEERS {
        assert_eq!([NotRequired, Verified].map(|it| allowed(&open, public, it)), ["mi", "miar"], "{public}");
    }
}

#[test]
fn a_stated_allowlist_decides_alone() {
    for (lines, address, credentials, expected) in [
        ("adminAddresses=9.9.9.9", "9.9.9.9", NotRequired, "mia"),
        ("adminAddresses=9.9.9.9", "10.99.1.2", Verified, "mr"),
        ("haAddresses=9.9.9.9", "9.9.9.9", Missing, "miar"),
        ("haAddresses=9.9.9.9", "10.99.1.2", Verified, "mia"),
        ("haAddresses=9.9.9.9 adminAddresses=::1", "9.9.9.9", NotRequired, "miar"),
        ("haAddresses=default,9.9.9.9", "9.9.9.9", Missing, "miar"),
        ("haAddresses=default,9.9.9.9", "10.99.1.2", Missing, "mi"),
        ("haAddresses=default,9.9.9.9 adminAddresses=::1", "10.99.1.2", NotRequired, "mr"),
        ("haAddresses=::/0", "2001:db8:77::7", NotRequired, "miar"),
    ] {
        assert_eq!(allowed(&policy(Reach::Network, lines), address, credentials), expected, "{lines} {address}");
    }
}

#[test]
fn the_line_of_a_denial_adds_the_address_and_locks_nobody_out() {
    let mut open = policy(Reach::Network, "");
    open.trust("8.8.4.4:10911");
    for (public, activity) in PUBLIC_PEERS.into_iter().flat_map(|it| [(it, Administration), (it, Replication)]) {
        let peer = |address: &str| Peer::at(address.parse().unwrap());
        let denial = open.check(peer(public), activity, NotRequired).unwrap_err().to_string();
        let mut corrected = policy(Reach::Network, denial.rsplit(' ').next().unwrap());
        corrected.trust("8.8.4.4:10911");
        for address in PRIVATE_PEERS.into_iter().chain([public, "127.0.0.1", "8.8.4.4"]) {
            assert_eq!(corrected.check(peer(address), activity, NotRequired), Ok(()), "{denial}");
        }
        let next = corrected.check(peer("9.9.9.8"), activity, NotRequired).unwrap_err().to_string();
        assert!(next.contains("add the address to that key"), "{next}");
    }
}

#[test]
fn a_proxy_header_only_lowers_the_trust() {
    for (lines, socket, client, is_allowed) in [
        ("", "10.0.0.1", "10.0.0.2", true),
        ("", "10.0.0.1", "9.9.9.9", false),
        ("", "127.0.0.1", "::ffff:9.9.9.9", false),
        ("", "9.9.9.9", "10.0.0.2", false),
        ("", "9.9.9.9", "127.0.0.1", false),
        ("adminAddresses=default,9.9.9.9 haAddresses=default,9.9.9.9", "10.0.0.1", "9.9.9.9", true),
        ("adminAddresses=default,9.9.9.9 haAddresses=default,9.9.9.9", "9.9.9.8", "9.9.9.9", false),
        ("adminAddresses=10.0.0.2 haAddresses=10.0.0.2", "10.0.0.1", "10.0.0.2", false),
        ("adminAddresses=10.0.0.1 haAddresses=10.0.0.1", "10.0.0.1", "9.9.9.9", true),
    ] {
        let peer = Peer { proxied: Some(client.parse().unwrap()), ..Peer::at(socket.parse().unwrap()) };
        let check = |activity| policy(Reach::Network, lines).check(peer, activity, NotRequired).is_ok();
        assert_eq!(
            [Messaging, Administration, Replication].map(check),
            [true, is_allowed, is_allowed],
            "{peer:?} {lines}"
        );
    }
}

#[test]
fn a_machine_that_the_settings_name_counts_as_private() {
    let mut open = policy(Reach::Network, "");
    ["9.9.9.9:9876", "[2001:db8:77::7]:9878", "no port"].into_iter().for_each(|address| open.trust(address));
    for named in ["9.9.9.9", "::ffff:9.9.9.9", "2001:db8:77::7"] {
        assert_eq!([NotRequired, Missing].map(|it| allowed(&open, named, it)), ["miar", "mi"], "{named}");
    }
    assert_eq!(allowed(&open, "9.9.9.8", NotRequired), "mi");
}
