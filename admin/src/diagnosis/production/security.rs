//! Whether a broker checks its clients and encrypts their traffic.

use remoting::body::diagnostics::{ACCESS_CONTROL_ENTRY, TLS_ENFORCED_ENTRY, TLS_SELF_SIGNED_ENTRY};

use super::Configured;
use crate::diagnosis::{Cause, Finding};

pub(super) fn authentication(broker: &Configured<'_>) -> Option<Finding> {
    let Some(is_checked) = broker.entry::<bool>(ACCESS_CONTROL_ENTRY) else {
        return Some(broker.not_checked("whether it checks users and permissions"));
    };
    let advice = "Follow docs/secure-cluster.md: it sets authenticationEnabled=true and authorizationEnabled=true with \
                  their providers and the first user. Their whitelists must exempt no sends or pulls.";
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
    let advice = format!("Follow docs/secure-cluster.md: it sets {keys}, and TLS for all other servers and the tools.");
    Some(broker.warning(Cause::NoTls, summary).advice(advice))
}
