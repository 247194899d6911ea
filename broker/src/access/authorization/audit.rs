//! The audit log: rejected requests, and changes of topics, groups, users and the broker.

use std::net::IpAddr;

use auth::{Need, Refusal};
use remoting::RequestCode;
use remoting::body::diagnostics::Denial;

use crate::access::recent::Recent;

/// The number of resources of a change that are logged.
const MAX_RESOURCES: usize = 10;
/// The number of bytes of a string that are logged. An unauthenticated client can send megabytes.
const MAX_BYTES: usize = 2048;

/// The number of bytes of a string that are kept in memory.
const MAX_RECENT_BYTES: usize = 512;

/// The latest rejections: user, address, request and reason. Like the audit log they belong to the process.
static DENIALS: Recent<(String, IpAddr, RequestCode, String)> = Recent::new();

/// The latest rejections of the audit log, newest first.
pub(crate) fn recent_denials() -> Vec<Denial> {
    let denials = DENIALS.list().into_iter().map(|((user, address, code, reason), count, age)| {
        let request = code.name().map_or_else(|| code.to_string(), str::to_owned);
        Denial { user, address: address.to_string(), request, reason, count, age }
    });
    denials.collect()
}

/// Logs that a request was denied.
pub fn rejection(user: &str, address: IpAddr, code: RequestCode, refusal: &Refusal) {
    let refusal = refusal.to_string();
    let short = |text: &str| text[..text.floor_char_boundary(MAX_RECENT_BYTES)].to_owned();
    DENIALS.add((short(user), address, code, short(&refusal)));
    let (user, refusal) = (truncated(user), truncated(&refusal));
    tracing::info!(target: "audit", user, %address, %code, refusal, "a request was refused");
}

pub(super) fn change<'a>(
    user: &str,
    address: IpAddr,
    code: RequestCode,
    needs: impl Iterator<Item = Need<'a>>,
    subject: Option<&str>,
) {
    let names = needs.take(MAX_RESOURCES).map(|need| format!("{}:{}", need.kind.name(), need.name.unwrap_or("*")));
    let resources = names.chain(subject.map(str::to_owned)).collect::<Vec<_>>().join(", ");
    let resources = truncated(&resources);
    tracing::info!(target: "audit", user, %address, %code, resources, "a change was requested");
}

fn truncated(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_BYTES)]
}
