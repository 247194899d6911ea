//! Turns settings and their files into the configurations of the TLS library.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use rustls::crypto::CryptoProvider;
use rustls::server::{NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::SingleCertAndKey;
use rustls::{ALL_VERSIONS, ClientConfig, ServerConfig, SupportedProtocolVersion};

use super::error::TlsError;
use super::pem;
use super::self_check::{self, CertificateFindings, CertificateValidity};
use super::self_made::SelfMade;
use super::settings::{ClientCertificate, ClientSettings, Mode, ServerSettings, Settings};
use super::verifier::Verifier;

/// The name of HTTP/2 in a handshake.
pub(super) const ALPN_HTTP2: &[u8] = b"h2";

/// What new connections use.
#[derive(Clone)]
pub(super) struct Configs {
    /// `None` refuses connections with TLS.
    pub(super) server: Option<Arc<ServerConfig>>,
    /// The same as `server`, and selects HTTP/2.
    pub(super) http2_server: Option<Arc<ServerConfig>>,
    /// `None` connects without TLS.
    pub(super) client: Option<Arc<ClientConfig>>,
    /// When the certificates of these configurations are valid, by their file.
    pub(super) validities: BTreeMap<PathBuf, CertificateValidity>,
}

/// Values that the files do not change.
pub(super) struct Base {
    provider: Arc<CryptoProvider>,
    versions: Vec<&'static SupportedProtocolVersion>,
    self_made: Arc<SelfMade>,
}

impl Base {
    pub(super) fn new(settings: &Settings) -> Result<Base, TlsError> {
        #[allow(deprecated, reason = "ring has no post-quantum algorithms, but builds without CMake")]
        let mut provider = rustls::crypto::ring::default_provider();
        let name = |suite: &rustls::SupportedCipherSuite| format!("{:?}", suite.suite()).replace("TLS13_", "TLS_");
        select("tls.ciphers", settings.ciphers.as_deref(), &mut provider.cipher_suites, name)?;
        let mut versions = ALL_VERSIONS.to_vec();
        let name = |version: &&SupportedProtocolVersion| format!("{:?}", version.version).replace('_', ".");
        select("tls.protocols", settings.protocols.as_deref(), &mut versions, name)?;
        let provider = Arc::new(provider);
        Ok(Base { self_made: Arc::new(SelfMade::new(provider.clone())), provider, versions })
    }

    /// Reads all files. The caller publishes the findings if it uses the configurations.
    pub(super) fn read(&self, settings: &Settings) -> Result<(Configs, CertificateFindings), TlsError> {
        let server = (settings.server.mode != Mode::Disabled).then(|| self.server(&settings.server)).transpose()?;
        let client = settings.client.as_ref().map(|client| self.client(client)).transpose()?;
        let http2_server = server.clone().map(|mut config| {
            config.alpn_protocols = vec![ALPN_HTTP2.to_vec()];
            Arc::new(config)
        });
        let findings = self_check::examine(settings, &self.provider, SystemTime::now())?;
        let validities = findings.validities.clone();
        Ok((Configs { server: server.map(Arc::new), http2_server, client: client.map(Arc::new), validities }, findings))
    }

    fn server(&self, settings: &ServerSettings) -> Result<ServerConfig, TlsError> {
        let builder =
            ServerConfig::builder_with_provider(self.provider.clone()).with_protocol_versions(&self.versions)?;
        let builder = match settings.client_certificate {
            ClientCertificate::None => builder.with_no_client_auth(),
            asked => {
                let required = asked == ClientCertificate::Required;
                let verifier = Verifier::new(settings.trusted.as_deref(), required, &self.provider)?;
                builder.with_client_cert_verifier(Arc::new(verifier))
            }
        };
        let certificate: Arc<dyn ResolvesServerCert> = match &settings.identity {
            Some(identity) => Arc::new(SingleCertAndKey::from(pem::identity(identity, &self.provider)?)),
            None => self.self_made.clone(),
        };
        let mut config = builder.with_cert_resolver(certificate);
        // Connections live long, so remembering them would only cost memory.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    fn client(&self, settings: &ClientSettings) -> Result<ClientConfig, TlsError> {
        let verifier = Verifier::new(settings.trusted.as_deref(), false, &self.provider)?;
        let builder = ClientConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&self.versions)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match &settings.identity {
            Some(identity) => {
                let identity = pem::identity(identity, &self.provider)?;
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))
            }
            None => builder.with_no_client_auth(),
        };
        config.enable_sni = false;
        config.resumption = rustls::client::Resumption::disabled();
        Ok(config)
    }
}

/// Keeps those that a list of names allows. Names that are not supported are logged, because lists usually name older
/// ones for older clients.
fn select<T>(
    key: &'static str,
    allowed: Option<&str>,
    all: &mut Vec<T>,
    name: impl Fn(&T) -> String,
) -> Result<(), TlsError> {
    let Some(allowed) = allowed else { return Ok(()) };
    let supported: Vec<String> = all.iter().map(&name).collect();
    let wanted: Vec<&str> = allowed.split(',').map(str::trim).filter(|name| !name.is_empty()).collect();
    let is_same = |one: &str, other: &str| one.eq_ignore_ascii_case(other);
    all.retain(|one| wanted.iter().any(|wanted| is_same(wanted, &name(one))));
    if all.is_empty() {
        return Err(TlsError::NothingLeft { key, value: allowed.to_owned(), supported: supported.join(",") });
    }
    for unknown in wanted.iter().filter(|wanted| !supported.iter().any(|known| is_same(wanted, known))) {
        tracing::warn!("{key} names {unknown}, which is not supported: clients that need it cannot connect with TLS");
    }
    Ok(())
}
