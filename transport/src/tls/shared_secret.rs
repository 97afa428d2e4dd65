//! Derives a CA from a shared secret, for peers that exchange no files.

use rcgen::{KeyPair, PKCS_ED25519};

use super::{CaCert, ClusterCa, ca::build_ca_params, name::check_name};
use crate::error::TlsError;

/// The bytes that precede the seed of an Ed25519 key in PKCS #8 (RFC 8410).
const BEFORE_SEED: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];

impl ClusterCa {
    /// Derives a CA from `secret`. All processes that know the secret derive a CA with the same name and key, so each
    /// accepts the identities that the others issue. The secret must be random: a certificate lets anyone test guesses.
    ///
    /// # Errors
    ///
    /// The cluster's name is not valid.
    pub fn from_secret(cluster: &str, secret: &[u8]) -> Result<Self, TlsError> {
        check_name(cluster)?;
        let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, secret);
        let seed = ring::hmac::sign(&key, b"tidegate authority");
        let der = [BEFORE_SEED.as_slice(), seed.as_ref()].concat();
        let key = KeyPair::from_pkcs8_der_and_sign_algo(&der.into(), &PKCS_ED25519)?;
        let cert = CaCert::from_pem(&build_ca_params(cluster)?.self_signed(&key)?.pem())?;
        Ok(Self { cert, key, previous: None })
    }
}
