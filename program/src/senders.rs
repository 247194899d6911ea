//! The addresses and certificates that a name server or a controller requires for a request.

use std::collections::HashMap;
use std::time::Instant;

use config::{Addresses, ProtectionConfig};
use remoting::body::diagnostics::{
    CERTIFICATE_EXPIRY_ENTRY, CERTIFICATE_VALIDITY_ENTRY, PEER_CHECK_ENTRY, REPORTED_TLS_ERRORS_ENTRY,
    TLS_RELOAD_ERROR_ENTRY,
};
use remoting::server::{ConnHandle, Outcome, Router};
use remoting::tls::Tls;
use remoting::{Reply, RequestCode, ResponseCode};

use crate::tls_reports::{REPORTER_FIELD, TlsReports};

/// These requests only read, so that monitoring needs no certificate.
const LISTINGS: [RequestCode; 9] = [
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

/// Refuses requests from addresses that may not send them. `senders` has every request of the router.
pub fn restrict(
    router: &mut Router,
    protection: &ProtectionConfig,
    senders: impl IntoIterator<Item = (RequestCode, Sender)>,
) {
    restrict_peers(router, protection, None, senders);
}

/// As [`restrict`], and requires certificates if `tls` authenticates peers.
pub fn restrict_peers(
    router: &mut Router,
    protection: &ProtectionConfig,
    tls: Option<&Tls>,
    senders: impl IntoIterator<Item = (RequestCode, Sender)>,
) {
    let senders: HashMap<i32, Sender> = senders.into_iter().map(|(code, sender)| (code.0, sender)).collect();
    let check = peer_check(tls, &[&protection.ha_addresses, &protection.admin_addresses]);
    let (protection, needs_certificate) = (protection.clone(), tls.is_some_and(Tls::authenticates_peers));
    let reports = TlsReports::default();
    router.set_gate(move |conn, request| {
        let code = RequestCode(request.code);
        if code == RequestCode::GET_BROKER_CLUSTER_INFO && request.fields.get(PEER_CHECK_ENTRY).is_some() {
            let address = conn.peer().ip();
            if let Some(reporter) = request.fields.get(REPORTER_FIELD)
                && let Some(error) = request.fields.get(TLS_RELOAD_ERROR_ENTRY)
                && (!needs_certificate || conn.has_certificate())
                && (protection.ha_addresses.allow(address) || protection.takes_administrators(address))
            {
                reports.record(address, &reporter.to_cow(), &error.to_cow(), Instant::now());
            }
            return Some(tls_status(&reports).field(PEER_CHECK_ENTRY, check).into());
        }
        let sender = *senders.get(&code.0)?;
        if needs_certificate && sender != Sender::Anybody && !LISTINGS.contains(&code) && !conn.has_certificate() {
            tracing::info!(target: "audit", address = %conn.peer().ip(), %code, "a request without a certificate was rejected");
            let remark = "peerCertificateRequired is true, so this request needs TLS with a client certificate \
                          (tls.enable, tls.client.certPath and tls.client.keyPath; mqadmin takes them as -D options \
                          in JAVA_OPT_EXT)";
            return Some(Reply::error(ResponseCode::NO_PERMISSION, remark).into());
        }
        refuse(&protection, sender, conn, code)
    });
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
pub fn peer_check(tls: Option<&Tls>, allowlists: &[&Addresses]) -> &'static str {
    if tls.is_some_and(Tls::authenticates_peers) {
        "certificate"
    } else if allowlists.iter().any(|list| list.are_all()) {
        "none"
    } else {
        "allowlist"
    }
}

/// Returns the refusal if `sender` may not send the request from this address.
pub fn refuse(protection: &ProtectionConfig, sender: Sender, conn: &ConnHandle, code: RequestCode) -> Option<Outcome> {
    let address = conn.peer().ip();
    let (is_allowed, key) = match sender {
        Sender::Anybody => return None,
        Sender::Broker => (protection.ha_addresses.allow(address), "haAddresses"),
        Sender::Admin => (protection.takes_administrators(address), "adminAddresses"),
        Sender::BrokerOrAdmin => {
            let is_broker = protection.ha_addresses.allow(address);
            (is_broker || protection.takes_administrators(address), "haAddresses")
        }
    };
    if is_allowed {
        return None;
    }
    tracing::info!(target: "audit", %address, %code, key, "a request was refused because the key does not have the address");
    let remark = format!("{key} does not have {address}, so this request is not taken from there");
    Some(Reply::error(ResponseCode::NO_PERMISSION, remark).into())
}
