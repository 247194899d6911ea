//! The addresses and certificates that a name server or a controller requires for a request.

use std::collections::HashMap;
use std::time::Instant;

use config::network_policy::{Activity, Credentials, NetworkPolicy, Peer, Reach};
use config::{Addresses, ProtectionConfig};
use remoting::body::diagnostics::{
    CERTIFICATE_EXPIRY_ENTRY, CERTIFICATE_VALIDITY_ENTRY, PEER_CHECK_ENTRY, REPORTED_TLS_ERRORS_ENTRY,
    TLS_RELOAD_ERROR_ENTRY,
};
use remoting::server::{ConnHandle, Router};
use remoting::tls::Tls;
use remoting::{Reply, RequestCode, ResponseCode};

use crate::tls_reports::{REPORTER_FIELD, TlsReports};

/// These requests only read, so that monitoring needs no certificate.
pub(crate) const LISTINGS: [RequestCode; 9] = [
    RequestCode::GET_ALL_TOPIC_LIST_FROM_NAMESERVER,
    RequestCode::GET_SYSTEM_TOPIC_LIST_FROM_NS,
    RequestCode::GET_UNIT_TOPIC_LIST,
    RequestCode::GET_HAS_UNIT_SUB_TOPIC_LIST,
    RequestCode::GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST,
    RequestCode::GET_TOPICS_BY_CLUSTER,
    RequestCode::GET_KVLIST_BY_NAMESPACE,
    RequestCode::CONTROLLER_GET_METADATA_INFO,
    RequestCode::CONTROLLER_GET_SYNC_STATE_DATA,
];

/// Who sends a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sender {
    /// Clients, so it is taken from every address.
    Anybody,
    /// A broker or another server of the cluster (`haAddresses`).
    Broker,
    /// An administrator (`adminAddresses`).
    Admin,
    /// A broker or an administrator.
    BrokerOrAdmin,
}

/// Rejects the requests that the guard does not admit. `senders` has every request of the router.
pub fn restrict(router: &mut Router, guard: Guard, senders: impl IntoIterator<Item = (RequestCode, Sender)>) {
    let senders: HashMap<i32, Sender> = senders.into_iter().map(|(code, sender)| (code.0, sender)).collect();
    let reports = TlsReports::default();
    router.set_gate(move |conn, request| {
        let code = RequestCode(request.code);
        if let Err(rejection) = guard.admit(*senders.get(&code.0).unwrap_or(&Sender::Anybody), conn, code) {
            return Some(rejection.into());
        }
        if code != RequestCode::GET_BROKER_CLUSTER_INFO || request.fields.get(PEER_CHECK_ENTRY).is_none() {
            return None;
        }
        if let Some(reporter) = request.fields.get(REPORTER_FIELD)
            && let Some(error) = request.fields.get(TLS_RELOAD_ERROR_ENTRY)
            && guard.check(Sender::BrokerOrAdmin, conn, code).is_ok()
        {
            reports.record(conn.peer().ip(), &reporter.to_cow(), &error.to_cow(), Instant::now());
        }
        Some(tls_status(&reports).field(PEER_CHECK_ENTRY, guard.peer_check).into())
    });
}

/// Applies the network policy and `peerCertificateRequired` to single requests.
#[derive(Clone, Debug, Default)]
pub struct Guard {
    policy: NetworkPolicy,
    needs_certificate: bool,
    /// The value of [`PEER_CHECK_ENTRY`].
    peer_check: &'static str,
}

impl Guard {
    pub fn new(protection: &ProtectionConfig, reach: Reach, tls: Option<&Tls>) -> Guard {
        let needs_certificate = tls.is_some_and(Tls::authenticates_peers);
        let peer_check = peer_check(tls, reach, &[&protection.ha_addresses, &protection.admin_addresses]);
        Guard { policy: NetworkPolicy::new(reach, protection), needs_certificate, peer_check }
    }

    /// See [`NetworkPolicy::trust`].
    pub fn trust(&mut self, host_and_port: &str) {
        self.policy.trust(host_and_port);
    }

    /// Returns the response if the connection may not send a request of this sender. The audit log gets the rejection.
    pub fn admit(&self, sender: Sender, conn: &ConnHandle, code: RequestCode) -> Result<(), Reply> {
        self.check(sender, conn, code).map_err(|reason| reject(conn, code, reason))
    }

    fn check(&self, sender: Sender, conn: &ConnHandle, code: RequestCode) -> Result<(), String> {
        let is_listing = LISTINGS.contains(&code);
        let needs_certificate = self.needs_certificate && sender != Sender::Anybody && !is_listing;
        if needs_certificate && !conn.has_certificate() {
            return Err("peerCertificateRequired is true, so this request needs TLS with a client certificate \
                        (tls.enable, tls.client.certPath and tls.client.keyPath; mqadmin takes them as -D options \
                        in JAVA_OPT_EXT)"
                .to_owned());
        }
        let credentials = if needs_certificate { Credentials::Verified } else { Credentials::NotRequired };
        let check = |activity| self.policy.check(peer_of(conn), activity, credentials);
        let as_admin = || check(if is_listing { Activity::Inspection } else { Activity::Administration });
        let verdict = match sender {
            Sender::Anybody => check(Activity::Messaging),
            Sender::Broker => check(Activity::Replication),
            Sender::Admin => as_admin(),
            Sender::BrokerOrAdmin => as_admin().or_else(|_| check(Activity::Replication)),
        };
        verdict.map_err(|denial| denial.to_string())
    }
}

/// Returns the ends of a connection.
#[inline]
pub fn peer_of(conn: &ConnHandle) -> Peer {
    let proxied = Some(conn.client().ip()).filter(|client| *client != conn.peer().ip());
    Peer { remote: conn.peer(), local: conn.local(), proxied }
}

/// Writes a rejection to the audit log, and returns its response.
#[cold]
pub fn reject(conn: &ConnHandle, code: RequestCode, reason: String) -> Reply {
    tracing::info!(target: "audit::denied", address = %conn.peer().ip(), %code, reason, "a request was refused");
    Reply::error(ResponseCode::NO_PERMISSION, reason)
}

fn tls_status(reports: &TlsReports) -> Reply {
    let mut reply = Reply::ok()
        .field(CERTIFICATE_EXPIRY_ENTRY, crate::tls::next_certificate_expiry().unwrap_or_default())
        .field(CERTIFICATE_VALIDITY_ENTRY, crate::tls::most_urgent_certificate().unwrap_or_default());
    if let Some(error) = remoting::tls::reload_error() {
        reply = reply.field(TLS_RELOAD_ERROR_ENTRY, error);
    }
    if let Some(lines) = reports.lines(Instant::now()) {
        reply = reply.field(REPORTED_TLS_ERRORS_ENTRY, lines);
    }
    reply
}

/// Returns the value of [`PEER_CHECK_ENTRY`] for a port to which these allowlists apply.
pub fn peer_check(tls: Option<&Tls>, reach: Reach, allowlists: &[&Addresses]) -> &'static str {
    if tls.is_some_and(Tls::authenticates_peers) {
        "certificate"
    } else if reach == Reach::OwnMachine {
        "machine"
    } else if allowlists.iter().any(|list| list.are_all()) {
        "none"
    } else {
        "allowlist"
    }
}
