//! Whether the servers check their clients and peers, and encrypt their traffic.

use remoting::body::diagnostics::{ACCESS_CONTROL_ENTRY, PEER_CHECK_ENTRY, TLS_ENFORCED_ENTRY, TLS_SELF_SIGNED_ENTRY};

use super::Configured;
use crate::diagnosis::{Cause, Finding, Severity, Subject};
use crate::production::BrokerSettings;

pub(super) fn authentication(broker: &Configured<'_>) -> Option<Finding> {
    let Some(is_checked) = broker.entry::<bool>(ACCESS_CONTROL_ENTRY) else {
        return Some(broker.not_checked("whether it checks users and permissions"));
    };
    let advice = "Follow docs/secure-cluster.md: set authenticationEnabled=true and authorizationEnabled=true with \
                  the first user. Their whitelists must exempt no sends or pulls.";
    let summary = "It does not check the user and the permissions of every client.";
    (!is_checked).then(|| broker.warning(Cause::NoAuthentication, summary).advice(advice))
}

pub(super) fn tls(broker: &Configured<'_>) -> Option<Finding> {
    let entries = broker.entry::<bool>(TLS_ENFORCED_ENTRY).zip(broker.entry::<bool>(TLS_SELF_SIGNED_ENTRY));
    let (summary, keys) = match entries {
        None => return Some(broker.not_checked("its TLS settings")),
        Some((true, false)) => return None,
        Some((false, false)) => ("It accepts plaintext connections.", "tls.server.mode=enforcing"),
        Some((true, true)) => {
            ("Clients cannot verify its self-signed certificate.", "tls.server.certPath and tls.server.keyPath")
        }
        Some((false, true)) => (
            "It accepts plaintext connections, and has no certificate that clients can verify.",
            "tls.server.mode=enforcing, tls.server.certPath and tls.server.keyPath",
        ),
    };
    let advice = format!("Follow docs/secure-cluster.md: set {keys}, and TLS for all other servers and the tools.");
    Some(broker.warning(Cause::NoTls, summary).advice(advice))
}

pub(super) fn replication_port(broker: &Configured<'_>) -> Option<Finding> {
    let subject = Subject::of_state(broker.state);
    let port = broker.key::<u16>("haListenPort").map(|port| format!(" {port}")).unwrap_or_default();
    let action = format!("read all messages from its replication port{port}");
    open_port(subject, broker.entry::<String>(PEER_CHECK_ENTRY).as_deref(), &action, "haAddresses")
}

pub(super) fn name_servers_and_controllers(settings: &BrokerSettings) -> Vec<Finding> {
    const KEYS: &str = "haAddresses and adminAddresses";
    let name_servers = settings.name_servers.iter().filter_map(|(address, check)| {
        let subject = Subject::NameServer { address: address.clone() };
        open_port(subject, check.as_deref(), "register as a broker or change its routes", KEYS)
    });
    let controllers = settings.controllers.iter().filter_map(|(address, check)| {
        open_port(Subject::Cluster, check.as_deref(), &format!("change masters at the controller {address}"), KEYS)
    });
    name_servers.chain(controllers).collect()
}

fn open_port(subject: Subject, check: Option<&str>, action: &str, allowlists: &str) -> Option<Finding> {
    let (cause, severity, summary) = match check {
        Some("certificate" | "machine") => return None,
        Some("none") => (Cause::OpenPort, Severity::Warning, format!("Any host of a private network can {action}.")),
        Some("login") => {
            (Cause::OpenPort, Severity::Info, format!("Any host from which a super user signs can {action}."))
        }
        Some(_) => (Cause::OpenPort, Severity::Info, format!("Any host in {allowlists} can {action}.")),
        None => {
            let summary = format!("It is unknown who can {action}.");
            return Some(Finding::new(Cause::NotChecked, Severity::Info, subject, summary).advice(
                "The server does not respond to this host, or does not report that. Check this item on its machine; see \
                 docs/production-checklist.md.",
            ));
        }
    };
    Some(Finding::new(cause, severity, subject, summary).advice(format!(
        "Follow docs/secure-cluster.md: set peerCertificateRequired=true. Without TLS, list single hosts in {allowlists}."
    )))
}
