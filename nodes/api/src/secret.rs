//! Types of the secret routes. No answer contains the value of a secret.

use crate::times::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A stored secret, without its value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SecretView {
    /// The secret's name.
    pub name: String,
    /// The workspace whose runs can use it.
    pub workspace: String,
    /// When its value was stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub set_at: Option<Timestamp>,
    /// The user who may replace or delete it, beside operators. Absent if an earlier release has stored it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
}

/// The value of a secret.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SecretPut {
    /// Text without a zero byte.
    pub value: String,
}
