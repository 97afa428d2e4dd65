//! A new key for the cluster's certificate authority (CA). All keys here are encrypted, and the core cannot read them.

use crate::ids::ContentId;
use serde::{Deserialize, Serialize};

/// The CA that replaces the present one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewAuthority {
    /// SHA-256 of its certificate.
    pub id: ContentId,
    /// Its certificates and key, encrypted for those who have the key of the present CA.
    #[serde(with = "serde_bytes")]
    pub sealed: Vec<u8>,
    /// The encrypted key of all secrets, as it is stored. A new one if there is none.
    #[serde(with = "serde_bytes")]
    pub secrets_key: Vec<u8>,
    /// The same key, encrypted for the new CA.
    #[serde(with = "serde_bytes")]
    pub new_secrets_key: Vec<u8>,
}
