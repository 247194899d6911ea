//! The header fields of automatic renewal, which Java does not have.

use std::borrow::Cow;
use std::time::Duration;

use remoting::{FieldSink, Fields, ResponseCode, WriteHeader};

use crate::base::message::refusal::Refusal;
use crate::consume::pop::{AutoRenew, Popper, RenewalId};

/// `autoRenewClientId`, `autoRenewLimit` (ms) and `autoRenewId` of a request.
pub(crate) struct AutoRenewFields<'a> {
    client_id: Cow<'a, str>,
    limit: Duration,
    id: Option<RenewalId>,
}

impl<'a> AutoRenewFields<'a> {
    /// `None`: the request names no owner.
    pub(crate) fn read(fields: &Fields<'a>) -> Result<Option<AutoRenewFields<'a>>, Refusal> {
        let Some(client_id) = fields.get("autoRenewClientId") else { return Ok(None) };
        let limit = match fields.get("autoRenewLimit") {
            None => AutoRenew::DEFAULT_LIMIT,
            Some(limit) => limit.to_cow().parse().map(Duration::from_millis).map_err(|_| {
                Refusal::new(ResponseCode::INVALID_PARAMETER, "autoRenewLimit must be a number of milliseconds")
            })?,
        };
        let id = fields.get("autoRenewId").map(|id| id.to_cow().parse().map(RenewalId)).transpose();
        let id = id.map_err(|_| Refusal::new(ResponseCode::INVALID_PARAMETER, "autoRenewId must be a number"))?;
        Ok(Some(AutoRenewFields { client_id: client_id.to_cow(), limit, id }))
    }

    pub(crate) fn get(&self) -> AutoRenew<'_> {
        AutoRenew { client_id: &self.client_id, limit: self.limit, id: self.id }
    }
}

impl Popper {
    /// Confirms the pops in the field `autoRenewConfirm` of a pop or a heartbeat: ids, separated by commas.
    pub(crate) fn confirm_listed(&self, group: &str, client_id: &str, fields: &Fields<'_>) {
        if let Some(list) = fields.get("autoRenewConfirm") {
            self.confirm(group, client_id, list.to_cow().split(',').filter_map(|id| id.parse().ok().map(RenewalId)));
        }
    }
}

/// A response header that confirms renewal with `autoRenew=true`.
pub(crate) struct WithRenewal<H> {
    pub(crate) header: H,
    pub(crate) is_renewed: bool,
}

impl<H: WriteHeader> WriteHeader for WithRenewal<H> {
    fn write(&self, sink: &mut dyn FieldSink) {
        self.header.write(sink);
        if self.is_renewed {
            sink.flag("autoRenew", true);
        }
    }
}
