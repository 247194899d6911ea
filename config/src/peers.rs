//! The table of [`PeerConfig`].

use crate::config_keys;
use crate::properties::Properties;
use crate::registry::Config;

config_keys! {
/// How the servers of a cluster authenticate each other. Java's servers do not have this key.
#[non_exhaustive]
pub struct PeerConfig {
    "peerCertificateRequired" peer_certificate_required: bool = false, static,
        "Replicas, broker registrations, and changes of name servers and controllers need a verified client certificate.";
}}

impl PeerConfig {
    /// The name of the key.
    pub const CERTIFICATE_KEY: &str = "peerCertificateRequired";

    /// Reads the entries of a configuration file. An invalid value turns the protection on.
    pub fn from_properties(properties: &Properties) -> Self {
        let mut config = Self::default();
        if let Some(Err(_)) = properties.get(Self::CERTIFICATE_KEY).map(|it| config.set(Self::CERTIFICATE_KEY, it)) {
            config.peer_certificate_required = true;
        }
        config
    }
}
