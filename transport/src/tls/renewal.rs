//! Replaces the CA of a running cluster with one that has a new key.
//!
//! The previous CA signs a second certificate for the new key, called the proof. Until the renewal has ended, the proof
//! accompanies every certificate that the new CA issues, so peers that know only the previous CA accept those
//! certificates.

use rcgen::KeyPair;
use rustls::pki_types::{CertificateDer, pem::PemObject};

use super::{
    CaCert, ClusterCa,
    ca::{PreviousCa, build_ca_params},
};
use crate::error::{SealError, TlsError};

const SEALED: &[u8] = b"successor of the authority";

impl ClusterCa {
    /// Creates the CA that replaces `self`, with a new key.
    ///
    /// # Errors
    ///
    /// The system provides no random numbers.
    pub fn create_successor(&self) -> Result<Self, TlsError> {
        let key = KeyPair::generate()?;
        let mut params = build_ca_params(self.cert.cluster())?;
        let cert = CaCert::from_pem(&params.self_signed(&key)?.pem())?;
        // The self-signed and the cross-signed certificate of the new key have the same name, so that either can be
        // found as an issuer.
        params.use_authority_key_identifier_extension = true;
        let proof = self.sign(&params, &key)?.pem();
        Ok(Self { cert, key, previous: Some(PreviousCa { cert: self.cert.clone(), proof }) })
    }

    /// Returns the certificate of the CA that `self` replaces, or `None` if no renewal is in progress.
    pub fn previous(&self) -> Option<&CaCert> {
        self.previous.as_ref().map(|previous| &previous.cert)
    }

    /// Returns a copy of this CA without its predecessor, as it is after the end of the renewal.
    ///
    /// # Errors
    ///
    /// The key cannot be copied.
    pub fn without_previous(&self) -> Result<Self, TlsError> {
        Ok(Self { cert: self.cert.clone(), key: KeyPair::from_pem(&self.key_pem())?, previous: None })
    }

    /// Returns the CAs whose certificates are accepted: this CA first, then the previous CA during a renewal.
    pub fn trusted(&self) -> Vec<CaCert> {
        [Some(&self.cert), self.previous()].into_iter().flatten().cloned().collect()
    }

    /// Returns the CA's certificate in PEM format. During a renewal, it is followed by the proof and the previous CA's
    /// certificate.
    pub fn certificates(&self) -> String {
        let previous =
            self.previous.as_ref().map(|previous| format!("{}{}", previous.proof, previous.cert.pem()));
        format!("{}{}", self.cert.pem(), previous.unwrap_or_default())
    }

    /// Encrypts the key and certificates of `successor` so that only holders of this CA's key can read them.
    ///
    /// # Errors
    ///
    /// The encryption fails.
    pub fn seal_successor(&self, successor: &Self) -> Result<Vec<u8>, SealError> {
        let text = format!("{}{}", successor.key_pem(), successor.certificates());
        self.sealing_key(SEALED).seal(SEALED, text.as_bytes())
    }

    /// Decrypts a CA that [`ClusterCa::seal_successor`] has encrypted.
    ///
    /// # Errors
    ///
    /// It was encrypted for another key.
    pub fn open_successor(&self, sealed: &[u8]) -> Result<Self, TlsError> {
        let text = self.sealing_key(SEALED).open(SEALED, sealed).map_err(|_| TlsError::Successor)?;
        let text = String::from_utf8(text).map_err(|_| TlsError::Successor)?;
        Self::from_pem(&text, &text)
    }

    /// Builds the certificate chain that an HTTPS server sends after its own certificate. This CA comes last. During a
    /// renewal the chain also contains the previous CA, for clients that know only that CA's fingerprint.
    pub(super) fn build_chain(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let mut chain = Vec::new();
        if let Some(PreviousCa { cert, proof }) = &self.previous {
            let proof = CertificateDer::from_pem_slice(proof.as_bytes());
            chain.push(proof.map_err(|error| TlsError::Certificate { reason: error.to_string() })?);
            chain.push(cert.der().clone());
        }
        chain.push(self.cert.der().clone());
        Ok(chain)
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, time::Duration};

    use super::*;
    use crate::tls::{MachineKey, PeerRole, SealingKey};

    const DAY: Duration = Duration::from_secs(86_400);

    #[test]
    fn the_successor_ca_can_be_decrypted_only_with_the_previous_key() {
        let old = ClusterCa::create("sea").unwrap();
        let stranger = ClusterCa::create("sea").unwrap();
        let new = old.create_successor().unwrap();
        let sealed = old.seal_successor(&new).unwrap();
        assert!(!sealed.windows(8).any(|part| part == b"-----BEG"));
        assert!(matches!(stranger.open_successor(&sealed), Err(TlsError::Successor)));
        assert!(matches!(new.open_successor(&sealed), Err(TlsError::Successor)));
        let read = old.open_successor(&sealed).unwrap();
        assert_eq!((read.key_pem(), read.certificates()), (new.key_pem(), new.certificates()));
        assert_eq!(read.previous(), Some(old.cert()));
        assert_eq!(read.without_previous().unwrap().trusted(), [new.cert().clone()]);
        // The secrets key has to be wrapped again for the new CA.
        let key = SealingKey::generate().unwrap();
        assert!(new.unwrap_key(&old.wrap_key(&key).unwrap()).is_err());
        assert!(read.unwrap_key(&new.wrap_key(&key).unwrap()).is_ok());
    }

    #[test]
    fn certificates_include_the_cross_signed_ca_until_the_renewal_ends() {
        let old = ClusterCa::create("sea").unwrap();
        let new = old.create_successor().unwrap();
        let machine = MachineKey::generate().unwrap();
        let signed = new.sign_request(&machine.request("m").unwrap(), PeerRole::Worker, "n1", DAY).unwrap();
        let issued = new.issue(PeerRole::Worker, "n1", DAY).unwrap();
        for identity in [machine.to_identity(&signed.pem).unwrap(), issued] {
            assert_eq!(identity.chain().len(), 2);
            assert!(identity.is_from(new.cert()) && !identity.is_from(old.cert()));
        }
        let after = new.without_previous().unwrap().issue(PeerRole::Worker, "n1", DAY).unwrap();
        assert_eq!(after.chain().len(), 1);
    }

    #[test]
    fn a_crash_between_writing_key_and_certificate_leaves_the_new_ca() {
        let dir = tempfile::tempdir().unwrap();
        let copy = dir.path().join("ca.pem");
        let old = ClusterCa::create("sea").unwrap();
        old.save(dir.path()).unwrap();
        let before = fs::read(&copy).unwrap();
        let new = old.create_successor().unwrap();
        new.save(dir.path()).unwrap();
        fs::write(&copy, before).unwrap();
        let read = ClusterCa::load(dir.path()).unwrap();
        assert_eq!((read.fingerprint(), read.previous()), (new.fingerprint(), Some(old.cert())));
        read.complete(dir.path()).unwrap();
        assert_eq!(&CaCert::load(&copy).unwrap(), new.cert());
        read.without_previous().unwrap().save(dir.path()).unwrap();
        assert_eq!(ClusterCa::load(dir.path()).unwrap().trusted(), [new.cert().clone()]);
        // Simulate a crash in a new directory, before the certificate's copy was written.
        fs::remove_file(&copy).unwrap();
        assert_eq!(ClusterCa::load(dir.path()).unwrap().fingerprint(), new.fingerprint());
    }

    #[test]
    fn a_ca_directory_of_an_older_release_can_be_loaded() {
        let dir = tempfile::tempdir().unwrap();
        let ca = ClusterCa::create("sea").unwrap();
        ca.save(dir.path()).unwrap();
        fs::write(dir.path().join("ca.key"), ca.key_pem()).unwrap();
        assert_eq!(ClusterCa::load(dir.path()).unwrap().fingerprint(), ca.fingerprint());
    }
}
