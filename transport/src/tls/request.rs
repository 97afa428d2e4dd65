//! Issues certificates for keys that other machines generated. A machine signs a certificate request with its key, and
//! never sends the key.

use std::{fmt, path::Path, time::Duration};

use rcgen::{
    CertificateParams, CertificateSigningRequestParams, DistinguishedName, DnType, KeyPair,
    PKCS_ECDSA_P256_SHA256, PublicKeyData,
};
use rustls::pki_types::{CertificateDer, pem::PemObject};

use super::{ClusterCa, Identity, PeerRole, Validity, identity, private_file};
use crate::error::TlsError;

/// The maximum size of a certificate request. The requests of [`MachineKey`] have about 500 bytes.
const MAX_REQUEST_BYTES: usize = 8 << 10;

/// The private key of a machine. It stays the same when certificates are renewed.
pub struct MachineKey(KeyPair);

impl fmt::Debug for MachineKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("MachineKey")
    }
}

impl MachineKey {
    /// Generates a new key.
    ///
    /// # Errors
    ///
    /// The system provides no random numbers.
    pub fn generate() -> Result<Self, TlsError> {
        Ok(Self(KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?))
    }

    /// Reads the file that [`MachineKey::save`] wrote.
    ///
    /// # Errors
    ///
    /// The file cannot be read, other users may read it, or it has no key.
    pub fn load(path: &Path) -> Result<Self, TlsError> {
        Ok(Self(KeyPair::from_pem(&private_file::read_secret(path)?)?))
    }

    /// Writes the key atomically to a file that only its owner may read.
    ///
    /// # Errors
    ///
    /// The file cannot be written.
    pub fn save(&self, path: &Path) -> Result<(), TlsError> {
        private_file::write(path, &self.0.serialize_pem(), 0o600)
    }

    /// Creates a certificate signing request in PEM format. `name` is only for people who read the request: the CA
    /// chooses the name in the certificate.
    ///
    /// # Errors
    ///
    /// The request cannot be signed.
    pub fn request(&self, name: &str) -> Result<String, TlsError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        Ok(params.serialize_request(&self.0)?.pem()?)
    }

    /// Combines this key with its `certificate`, which is in PEM format, into an `Identity`.
    ///
    /// # Errors
    ///
    /// The certificate is for another key, or does not belong to a Tidegate cluster.
    pub fn to_identity(&self, certificate: &str) -> Result<Identity, TlsError> {
        let invalid = |reason: String| TlsError::Certificate { reason };
        let leaf = CertificateDer::from_pem_slice(certificate.as_bytes());
        let leaf = leaf.map_err(|error| invalid(error.to_string()))?;
        if identity::public_key(&leaf)? != self.0.subject_public_key_info() {
            return Err(invalid("it was made for the key of another machine".to_owned()));
        }
        Identity::from_pem(&format!("{}\n{}", certificate.trim_end(), self.0.serialize_pem()))
    }
}

/// A certificate that the CA has issued in response to a signing request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignedCertificate {
    /// The certificate in PEM format.
    pub pem: String,
    /// SHA-256 of the public key, as [`request_key`] returns it.
    pub key: [u8; 32],
}

impl ClusterCa {
    /// Issues a certificate for the key that has signed `request`, valid from now for `valid_for`. The names in the
    /// request are ignored.
    ///
    /// # Errors
    ///
    /// The request is invalid, or `name` is.
    pub fn sign_request(
        &self,
        request: &str,
        role: PeerRole,
        name: &str,
        valid_for: Duration,
    ) -> Result<SignedCertificate, TlsError> {
        let request = read(request)?;
        let pem = self.certify(role, name, Validity::from_duration(valid_for), &request.public_key)?;
        Ok(SignedCertificate { pem, key: digest(&request) })
    }
}

/// Returns the SHA-256 digest of the public key in a PEM-encoded certificate request. The request's signature proves
/// that its sender has the private key.
///
/// # Errors
///
/// The request is damaged, too large, for a kind of key that no machine makes, or signed with another key.
pub fn request_key(request: &str) -> Result<[u8; 32], TlsError> {
    read(request).map(|request| digest(&request))
}

fn read(text: &str) -> Result<CertificateSigningRequestParams, TlsError> {
    let invalid = |reason: String| TlsError::Request { reason };
    if text.len() > MAX_REQUEST_BYTES {
        let length = text.len();
        return Err(invalid(format!("it has {length} bytes, more than the limit of {MAX_REQUEST_BYTES}")));
    }
    let request =
        CertificateSigningRequestParams::from_pem(text).map_err(|error| invalid(error.to_string()))?;
    if request.public_key.algorithm() != &PKCS_ECDSA_P256_SHA256 {
        return Err(invalid("its key is not an ECDSA key on the curve P-256".to_owned()));
    }
    Ok(request)
}

fn digest(request: &CertificateSigningRequestParams) -> [u8; 32] {
    let key = request.public_key.subject_public_key_info();
    let mut bytes = [0; 32];
    bytes.copy_from_slice(ring::digest::digest(&ring::digest::SHA256, &key).as_ref());
    bytes
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt};

    use super::*;
    use crate::tls::PeerId;

    const DAY: Duration = Duration::from_secs(86_400);

    #[test]
    fn the_ca_sets_the_certificate_name_and_the_private_key_stays_on_the_machine() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("machine.key");
        MachineKey::generate().unwrap().save(&path).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        let key = MachineKey::load(&path).unwrap();
        let request = key.request("c1").unwrap();
        assert!(!request.contains("PRIVATE"));

        let ca = ClusterCa::create("sea").unwrap();
        let first = ca.sign_request(&request, PeerRole::Worker, "n5", DAY).unwrap();
        let identity = key.to_identity(&first.pem).unwrap();
        assert_eq!(identity.id(), &PeerId::new("sea", PeerRole::Worker, "n5").unwrap());
        assert_eq!(first.key, request_key(&request).unwrap());
        let renewed = ca.sign_request(&key.request("").unwrap(), PeerRole::Worker, "n5", DAY).unwrap();
        assert_eq!(renewed.key, first.key);

        let other = MachineKey::generate().unwrap();
        assert_ne!(request_key(&other.request("c1").unwrap()).unwrap(), first.key);
        assert!(other.to_identity(&first.pem).unwrap_err().to_string().contains("another machine"));
        assert_eq!(format!("{key:?}"), "MachineKey");
    }

    #[test]
    fn damaged_signing_requests_and_unsupported_key_types_are_refused() {
        let request = MachineKey::generate().unwrap().request("m1").unwrap();
        let long = format!("{request}{}", "\n".repeat(MAX_REQUEST_BYTES));
        assert!(request_key(&long).unwrap_err().to_string().contains("more than the limit"));
        for damaged in ["", "-----BEGIN CERTIFICATE REQUEST-----", &request[..200]] {
            assert!(request_key(damaged).is_err(), "{damaged}");
        }
        // Changing one byte of the name invalidates the signature.
        let der =
            rustls::pki_types::CertificateSigningRequestDer::from_pem_slice(request.as_bytes()).unwrap();
        let mut changed = der.to_vec();
        let at = changed.windows(2).position(|pair| pair == b"m1").unwrap();
        changed[at] = b'n';
        assert!(CertificateSigningRequestParams::from_der(&changed.into()).is_err());
        let foreign = KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
        let foreign = CertificateParams::default().serialize_request(&foreign).unwrap().pem().unwrap();
        assert!(request_key(&foreign).unwrap_err().to_string().contains("P-256"));
        // A certificate is not accepted as a signing request.
        let ca = ClusterCa::create("sea").unwrap();
        assert!(request_key(ca.cert().pem()).is_err());
    }
}
