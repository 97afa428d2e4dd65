//! The replacement key for a renewal of the cluster's certificate authority (CA). All keys here are encrypted, and the
//! core cannot read them.

use crate::ids::ContentId;
use serde::{Deserialize, Serialize};

/// A new CA that replaces the current one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewAuthority {
    /// The SHA-256 digest of the new CA's certificate.
    pub id: ContentId,
    /// The new CA's certificates and key, encrypted for the holders of the current CA's key.
    #[serde(with = "serde_bytes")]
    pub sealed: Vec<u8>,
    /// The encrypted key that protects all secrets, as it is currently stored, or a new key if none is stored.
    #[serde(with = "serde_bytes")]
    pub secrets_key: Vec<u8>,
    /// The same key as `secrets_key`, encrypted for the new CA.
    #[serde(with = "serde_bytes")]
    pub new_secrets_key: Vec<u8>,
}
