//! The brokers of a page or an action.

use admin::snapshot::{Count, Snapshot};
use admin::{Broker, Replicas, Target};
use maud::Html;

use crate::request::Request;
use crate::response::Failure;
use crate::ui::form;

/// The cluster in the parameter `cluster`, or else the first one.
pub(super) struct Cluster {
    pub(super) name: String,
    /// A missing one has no address, so every request to it fails.
    pub(super) masters: Vec<Broker>,
    /// All clusters, sorted.
    pub(super) names: Vec<String>,
}

impl Cluster {
    pub(super) async fn chosen(request: &Request) -> Result<Cluster, Failure> {
        let mut masters = expected_masters(request).await?;
        let mut names: Vec<_> = masters.iter().map(|broker| broker.cluster.clone()).collect();
        names.dedup();
        let first = names.first().ok_or_else(|| Failure::unavailable("No broker is registered."))?;
        let name = request.get("cluster").unwrap_or(first).to_owned();
        masters.retain(|broker| broker.cluster == name);
        if masters.is_empty() {
            return Err(Failure::not_found(format!("The cluster {name} has no broker.")));
        }
        Ok(Cluster { name, masters, names })
    }

    /// The form field `cluster`, which is visible only if there is a choice.
    pub(super) fn field(&self) -> Html {
        if self.names.len() == 1 {
            return form::hidden("cluster", &self.name);
        }
        let options = self.names.iter().map(|name| (name.as_str(), name.as_str()));
        form::field("Cluster", "", form::select("cluster", &self.name, options))
    }
}

/// Returns the masters of all clusters, sorted. A missing one has no address, so every request to it fails. An action
/// asks the cluster, and a page that only reads uses the sample.
pub(super) async fn expected_masters(request: &Request) -> Result<Vec<Broker>, Failure> {
    if request.is_post() {
        return Ok(request.admin().brokers(&Target::All, Replicas::Masters).await?);
    }
    Ok(request.sample().await?.snapshot.masters())
}

/// Nothing if all brokers have reported, and otherwise the unknown part of a sum.
pub(super) fn rest(snapshot: &Snapshot) -> Count {
    Count::from(snapshot.complete.then_some(0))
}
