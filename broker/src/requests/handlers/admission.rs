//! The checks before every handler: the IP allowlists and the [`Gate`], and the responses to rejected requests.

use std::collections::HashSet;
use std::net::IpAddr;

use config::ProtectionConfig;
use remoting::server::{ConnHandle, Outcome};
use remoting::{Reply, Request, RequestCode, ResponseCode};

use super::admin;
use super::gate::{Gate, RECEIVES};
use crate::access::authorization::Rejection;
use crate::access::quotas::Exceeded;
use crate::wiring::parts::Parts;

const CONTROLLER_REQUESTS: [RequestCode; 2] = [RequestCode::NOTIFY_BROKER_ROLE_CHANGED, RequestCode::GET_REPLICA_STATE];

/// Decides which requests reach their handlers.
pub(super) struct Admission {
    protection: ProtectionConfig,
    /// The requests that are taken from `adminAddresses` only. Empty if the key is not set.
    admin_codes: HashSet<i32>,
    gate: Gate,
}

impl Admission {
    pub(super) fn new(parts: &Parts) -> Admission {
        let admin_codes = admin::ROUTES.iter().filter(|_| !parts.protection.admin_addresses.are_all());
        Admission {
            admin_codes: admin_codes.map(|route| route.code.0).collect(),
            protection: parts.protection.clone(),
            gate: Gate::new(parts),
        }
    }

    /// Returns the answer to a request that is refused.
    pub(super) fn check(&self, conn: &ConnHandle, request: &Request<'_>) -> Option<Outcome> {
        let address = conn.peer().ip();
        // Controllers have no users. The handlers read nothing of these requests.
        if CONTROLLER_REQUESTS.contains(&RequestCode(request.code)) && self.protection.ha_addresses.allow(address) {
            return None;
        }
        if !self.admin_codes.is_empty()
            && self.admin_codes.contains(&request.code)
            && !self.protection.takes_administrators(address)
        {
            return Some(refuse_administrator(address, request.code).into());
        }
        self.gate.check(conn, request).err().map(|rejection| respond_to_rejection(conn, request, rejection))
    }
}

pub(super) fn respond_to_rejection(conn: &ConnHandle, request: &Request<'_>, rejection: Rejection) -> Outcome {
    match rejection {
        // The gRPC back end passes the service's own code on.
        rejection @ Rejection::Denied(_) if conn.is_in_process() => {
            let grpc::Error { code, message } = rejection.into();
            Reply::error(ResponseCode(code.into()), message).into()
        }
        Rejection::Denied(refusal) => Reply::error(ResponseCode::NO_PERMISSION, refusal.to_string()).into(),
        Rejection::Throttled(exceeded) => throttle(RequestCode(request.code), exceeded),
    }
}

/// Java's clients from 4.9 on retry after these codes.
fn throttle(request: RequestCode, exceeded: Exceeded) -> Outcome {
    let code =
        if RECEIVES.contains(&request) { ResponseCode::FLOW_CONTROL } else { ResponseCode::SERVICE_NOT_AVAILABLE };
    Outcome::Later(Box::pin(async move {
        tokio::time::sleep(exceeded.rejection_delay()).await;
        Reply::error(code, exceeded.to_string())
    }))
}

#[cold]
fn refuse_administrator(address: IpAddr, code: i32) -> Reply {
    let code = RequestCode(code);
    tracing::info!(target: "audit", %address, %code, "an administrator's request was refused: adminAddresses does not have the address");
    let remark = format!("adminAddresses does not have {address}, so this request is not taken from there");
    Reply::error(ResponseCode::NO_PERMISSION, remark)
}
