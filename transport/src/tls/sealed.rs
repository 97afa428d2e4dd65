//! Encrypts secrets for storage. The key that encrypts all secrets is stored too, encrypted so that only holders of the
//! cluster CA's key can read it.

use std::fmt;

use data_encoding::HEXLOWER;
use ring::{
    aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hmac,
    rand::{SecureRandom, SystemRandom},
};

use crate::error::SealError;

const KEY_BYTES: usize = 32;

/// A key that encrypts values for storage.
pub struct SealingKey([u8; KEY_BYTES]);

impl fmt::Debug for SealingKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("SealingKey")
    }
}

impl SealingKey {
    /// Generates a random key.
    ///
    /// # Errors
    ///
    /// The system provides no random numbers.
    pub fn generate() -> Result<Self, SealError> {
        let mut bytes = [0; KEY_BYTES];
        SystemRandom::new().fill(&mut bytes).map_err(|_| SealError::NoRandomNumbers)?;
        Ok(Self(bytes))
    }

    /// Encodes the key as hexadecimal digits, to pass it to another process. The text is as secret as the key.
    pub fn to_text(&self) -> String {
        HEXLOWER.encode(&self.0)
    }

    /// Parses a key from the output of [`SealingKey::to_text`].
    ///
    /// # Errors
    ///
    /// When the text is not lowercase hexadecimal of the right length.
    pub fn from_text(text: &str) -> Result<Self, SealError> {
        let bytes = HEXLOWER.decode(text.as_bytes()).ok();
        bytes.and_then(|bytes| bytes.try_into().ok()).map(Self).ok_or(SealError::Unreadable)
    }

    /// Derives a key deterministically from `secret` and `purpose`.
    pub(super) fn derived(secret: &[u8], purpose: &[u8]) -> Self {
        Self(tag(secret, &[purpose]))
    }

    /// Encrypts a value. It can be decrypted only with the same `context`, such as the value's name. The same value and
    /// context give the same bytes, so that a repeated request is recognised.
    ///
    /// # Errors
    ///
    /// The value is too large for the cipher.
    pub fn seal(&self, context: &[u8], value: &[u8]) -> Result<Vec<u8>, SealError> {
        let length = (context.len() as u64).to_be_bytes();
        let mut nonce = [0; NONCE_LEN];
        nonce.copy_from_slice(&tag(&self.0, &[&length, context, value])[..NONCE_LEN]);
        let mut sealed = value.to_vec();
        let cipher = self.cipher()?;
        cipher
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(context), &mut sealed)
            .map_err(|_| SealError::TooLarge)?;
        sealed.splice(0..0, nonce);
        Ok(sealed)
    }

    /// Decrypts the bytes that [`SealingKey::seal`] made with the same `context`.
    ///
    /// # Errors
    ///
    /// They were made with another key or context, or are damaged.
    pub fn open(&self, context: &[u8], sealed: &[u8]) -> Result<Vec<u8>, SealError> {
        let (nonce, value) = sealed.split_first_chunk::<NONCE_LEN>().ok_or(SealError::Unreadable)?;
        let mut value = value.to_vec();
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let opened = self.cipher()?.open_in_place(nonce, Aad::from(context), &mut value);
        let length = opened.map_err(|_| SealError::Unreadable)?.len();
        value.truncate(length);
        Ok(value)
    }

    /// Encrypts this key with the key `with`.
    pub(super) fn wrap_key(&self, with: &SealingKey) -> Result<Vec<u8>, SealError> {
        with.seal(b"sealing key", &self.0)
    }

    pub(super) fn unwrap_key(sealed: &[u8], with: &SealingKey) -> Result<Self, SealError> {
        let bytes = with.open(b"sealing key", sealed)?;
        bytes.try_into().map(Self).map_err(|_| SealError::Unreadable)
    }

    fn cipher(&self) -> Result<LessSafeKey, SealError> {
        let key = UnboundKey::new(&CHACHA20_POLY1305, &self.0).map_err(|_| SealError::Unreadable)?;
        Ok(LessSafeKey::new(key))
    }
}

fn tag(key: &[u8], parts: &[&[u8]]) -> [u8; KEY_BYTES] {
    let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
    for part in parts {
        context.update(part);
    }
    let mut bytes = [0; KEY_BYTES];
    bytes.copy_from_slice(context.sign().as_ref());
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::ClusterCa;

    #[test]
    fn a_sealed_value_can_be_opened_only_with_its_key_and_context() {
        let key = SealingKey::generate().unwrap();
        let sealed = key.seal(b"lab/token", b"hunter2").unwrap();
        assert_eq!(key.open(b"lab/token", &sealed).unwrap(), b"hunter2");
        assert!(!sealed.windows(7).any(|part| part == b"hunter2"));
        assert_eq!(key.seal(b"lab/token", b"hunter2").unwrap(), sealed, "a repeated request is the same");
        assert_ne!(key.seal(b"lab/other", b"hunter2").unwrap(), sealed);
        assert_eq!(key.open(b"lab/other", &sealed).unwrap_err(), SealError::Unreadable);
        let other = SealingKey::generate().unwrap();
        assert_eq!(other.open(b"lab/token", &sealed).unwrap_err(), SealError::Unreadable);
        let mut damaged = sealed.clone();
        damaged[NONCE_LEN] ^= 1;
        assert_eq!(key.open(b"lab/token", &damaged).unwrap_err(), SealError::Unreadable);
        assert_eq!(key.open(b"lab/token", &sealed[..5]).unwrap_err(), SealError::Unreadable);
        assert_eq!(key.open(b"x", &key.seal(b"x", b"").unwrap()).unwrap(), b"");
    }

    #[test]
    fn a_sealing_key_round_trips_through_text() {
        let key = SealingKey::generate().unwrap();
        assert_eq!(SealingKey::from_text(&key.to_text()).unwrap().0, key.0);
        for wrong in ["", "00", "zz", &"é".repeat(32), &key.to_text()[1..]] {
            assert!(SealingKey::from_text(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn each_start_of_a_gang_has_its_own_key() {
        let ca = ClusterCa::create("sea").unwrap();
        let other = ClusterCa::create("sea").unwrap();
        assert_eq!(ca.gang_key(b"1").0, ca.gang_key(b"1").0);
        assert_ne!(ca.gang_key(b"1").0, ca.gang_key(b"2").0);
        assert_ne!(ca.gang_key(b"1").0, other.gang_key(b"1").0);
    }

    #[test]
    fn only_the_clusters_ca_can_read_a_wrapped_key() {
        let ca = ClusterCa::create("sea").unwrap();
        let other = ClusterCa::create("sea").unwrap();
        let key = SealingKey::generate().unwrap();
        let wrapped = ca.wrap_key(&key).unwrap();
        assert_eq!(ca.unwrap_key(&wrapped).unwrap().0, key.0);
        assert_eq!(other.unwrap_key(&wrapped).unwrap_err(), SealError::Unreadable);
    }
}
