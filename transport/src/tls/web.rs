//! Certificates for HTTPS. They are either issued by the cluster's CA, or loaded from files that the operator has from
//! another CA.
//!
//! Tidegate's own clients know the cluster's CA, and accept its servers at any address. Other clients, such as
//! browsers, compare the address with the names in the certificate.

mod acceptor;
mod browser_authority;
mod buffers;
mod client;
mod http_connector;

pub use acceptor::{Accepted, WebAcceptor, WebServerStream};
pub use buffers::ConnectionBuffers;
pub use client::{WebClient, WebClientDuplex, WebClientStream, WebTrust, fetch_authority};
pub use http_connector::{HttpsConnector, HttpsTransport, LearnAuthority};

use std::{
    fmt,
    net::IpAddr,
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime},
};

use rcgen::{ExtendedKeyUsagePurpose, KeyPair, KeyUsagePurpose, SanType};
use rustls::{
    client::verify_server_name,
    pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, pem::PemObject},
    server::ParsedCertificate,
    sign::CertifiedKey,
};

use super::{
    ClusterCa, Validity,
    ca::build_params,
    name::{check_name, web_uri},
    private_file,
};
use crate::error::TlsError;

/// The validity period of an HTTPS certificate. Certificates are renewed while the server runs, so a short period costs
/// nothing.
const VALID: Duration = Duration::from_secs(90 * 86_400);
/// The names under which every server can be reached, on its own machine or through a tunnel.
const LOOPBACK_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
const HTTP: &[u8] = b"http/1.1";
/// The ALPN protocol name that clients offer besides HTTP if they trust the cluster's CA. These clients get the
/// cluster's certificate even if the operator has configured another one for browsers.
const CLUSTER: &[u8] = b"tidegate-web";

/// A certificate for HTTPS with its chain and key.
pub struct WebIdentity {
    key: Arc<CertifiedKey>,
    /// The certificate's validity period if this cluster's CA issued it, otherwise `None`.
    issued: Option<Validity>,
}

impl fmt::Debug for WebIdentity {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "WebIdentity({} certificates)", self.key.cert.len())
    }
}

impl ClusterCa {
    /// Issues a server certificate for these host names and IP addresses, with a new key, valid for 90 days. The
    /// CA's certificate is part of the chain, so that a client can check it by its fingerprint.
    ///
    /// # Errors
    ///
    /// One of the names is not valid, or the system provides no random numbers.
    pub fn issue_web(&self, names: &[String]) -> Result<WebIdentity, TlsError> {
        self.issue_web_within(names, Validity::from_duration(VALID))
    }

    /// Issues a server certificate like [`ClusterCa::issue_web`], but with an explicit validity period.
    ///
    /// # Errors
    ///
    /// As [`ClusterCa::issue_web`].
    pub fn issue_web_within(&self, names: &[String], validity: Validity) -> Result<WebIdentity, TlsError> {
        let cluster = self.cert().cluster();
        let mut params = build_params(&format!("web server of {cluster}"), &web_uri(cluster), validity)?;
        for name in names {
            params.subject_alt_names.push(match name.parse::<IpAddr>() {
                Ok(address) => SanType::IpAddress(address),
                Err(_) => {
                    check_name(name.strip_prefix("*.").unwrap_or(name))?;
                    SanType::DnsName(name.as_str().try_into()?)
                }
            });
        }
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        let key = KeyPair::generate()?;
        let mut chain = vec![self.sign(&params, &key)?.der().clone()];
        chain.extend(self.build_chain()?);
        let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.serialize_der()));
        Ok(WebIdentity { key: build_certified_key(chain, key)?, issued: Some(validity) })
    }
}

impl WebIdentity {
    /// Reads a certificate with its chain, and its key, from PEM files.
    ///
    /// # Errors
    ///
    /// A file cannot be read, all users may read the key, or the two do not belong together.
    pub fn load(certificate: &Path, key: &Path) -> Result<Self, TlsError> {
        let invalid = |path: &Path| {
            let path = path.display().to_string();
            move |error: rustls::pki_types::pem::Error| TlsError::Certificate {
                reason: format!("{path}: {error}"),
            }
        };
        let chain = private_file::read(certificate)?;
        let chain: Vec<_> = CertificateDer::pem_slice_iter(chain.as_bytes())
            .collect::<Result<_, _>>()
            .map_err(invalid(certificate))?;
        let key_text = private_file::read_service_key(key)?;
        let read_key = PrivateKeyDer::from_pem_slice(key_text.as_bytes()).map_err(invalid(key))?;
        let key = build_certified_key(chain, read_key).map_err(|error| TlsError::Certificate {
            reason: format!("{} with {}: {error}", certificate.display(), key.display()),
        })?;
        Ok(Self { key, issued: None })
    }

    /// Returns the time at which the certificate expires, or `None` if the certificate cannot be parsed.
    pub fn not_after(&self) -> Option<SystemTime> {
        super::identity::not_after(self.key.cert.first()?).ok()
    }

    /// Returns `true` if the certificate is valid for the host name `host`.
    pub fn covers(&self, host: &str) -> bool {
        ServerName::try_from(host).is_ok_and(|host| is_valid_for(&self.key, &host))
    }

    /// Returns `true` if the certificate must be replaced: at most a third of its validity is left, it is not valid yet
    /// because the clock was wrong when it was issued, or its chain is not the current chain of `authority`. Always
    /// returns `false` for a certificate that was loaded from files.
    pub fn is_due(&self, authority: &ClusterCa, now: SystemTime) -> bool {
        let Some(Validity { not_before, not_after }) = self.issued else { return false };
        let whole = not_after.duration_since(not_before).unwrap_or_default();
        let left = not_after.duration_since(now).unwrap_or_default();
        let is_from =
            || authority.build_chain().is_ok_and(|chain| self.key.cert.get(1..) == Some(&chain[..]));
        now < not_before || left <= whole / 3 || !is_from()
    }
}

fn is_valid_for(key: &CertifiedKey, host: &ServerName<'_>) -> bool {
    let parsed = key.end_entity_cert().and_then(ParsedCertificate::try_from);
    parsed.and_then(|parsed| verify_server_name(&parsed, host)).is_ok()
}

fn build_certified_key(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<Arc<CertifiedKey>, TlsError> {
    let provider = crate::tls::crypto_provider();
    Ok(Arc::new(CertifiedKey::from_der(chain, key, &provider)?))
}
