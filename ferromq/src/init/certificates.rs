//! A new certificate authority (CA), and one certificate that all servers of a cluster share.

use std::net::Ipv4Addr;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose,
};

use super::node::Node;

const DAY: Duration = Duration::from_hours(24);
const CA_LIFETIME: Duration = DAY.saturating_mul(3650);
/// Apple's systems reject a server's certificate with a longer one.
const SERVER_LIFETIME: Duration = DAY.saturating_mul(825);
/// The clocks of the servers may be behind the clock of this machine.
const BACKDATING: Duration = DAY;

/// The certificates and keys are in PEM.
pub(super) struct Certificates {
    pub(super) ca_certificate: String,
    pub(super) ca_key: String,
    pub(super) server_certificate: String,
    pub(super) server_key: String,
    /// The names of the servers, as a file of extensions with which `openssl x509` renews their certificate.
    pub(super) extensions: String,
}

impl Certificates {
    pub(super) fn issue(nodes: &[Node]) -> Result<Certificates, rcgen::Error> {
        let mut ca = parameters("ferromq-ca", &[], CA_LIFETIME)?;
        ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        ca.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let ca = CertifiedIssuer::self_signed(ca, KeyPair::generate()?)?;

        let names = [nodes, &[Node::Address(Ipv4Addr::LOCALHOST.into())]].concat();
        let mut server = parameters("ferromq", &names, SERVER_LIFETIME)?;
        server.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        server.use_authority_key_identifier_extension = true;
        let server_key = KeyPair::generate()?;
        let alternative_name = |node: &Node| match node {
            Node::Address(address) => format!("IP:{address}"),
            Node::HostName(name) => format!("DNS:{name}"),
        };
        Ok(Certificates {
            ca_certificate: ca.pem(),
            ca_key: ca.key().serialize_pem(),
            server_certificate: server.signed_by(&server_key, &ca)?.pem(),
            server_key: server_key.serialize_pem(),
            extensions: format!("subjectAltName={}\n", Vec::from_iter(names.iter().map(alternative_name)).join(",")),
        })
    }
}

fn parameters(common_name: &str, names: &[Node], lifetime: Duration) -> Result<CertificateParams, rcgen::Error> {
    let mut parameters = CertificateParams::new(Vec::from_iter(names.iter().map(Node::to_string)))?;
    parameters.distinguished_name.push(DnType::CommonName, common_name);
    let start = SystemTime::now() - BACKDATING;
    parameters.not_before = start.into();
    parameters.not_after = (start + lifetime).into();
    Ok(parameters)
}
