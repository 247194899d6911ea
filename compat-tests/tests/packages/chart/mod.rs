//! The Helm chart: what it renders and rejects, and its releases on Kubernetes.

mod api;
mod cluster;
mod disruptions;
mod helm;
mod metadata;
mod monitor;
mod node;
mod pod;
mod pods;
mod release;
mod tls;
mod updates;
mod upgrades;
mod values;
mod volumes;
