//! The Helm chart: what it renders and rejects, and its releases on a real control plane, with pods from the image.

mod api;
mod cluster;
mod control_plane;
mod helm;
mod kubelet;
mod metadata;
mod pods;
mod probes;
mod release;
mod runtime;
mod services;
mod updates;
mod upgrades;
mod values;
