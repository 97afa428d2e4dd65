//! Types for signing in to the portal, and for its downloads.

use crate::times::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What a new session may do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SessionCreate {
    /// `true`: only what a reader may do, whatever roles the user has.
    #[serde(default)]
    pub read_only: bool,
}

/// A session. It ends when it expires, or when its user's token is replaced.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SessionView {
    /// Send it like a token: `Authorization: Bearer KEY`.
    pub key: String,
    /// The user whose roles the key has.
    pub user: String,
    pub expires_at: Timestamp,
    /// Whether it is limited to what a reader may do.
    pub read_only: bool,
}

/// A code that gives a session, once, at the controller that made it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignInCode {
    pub code: String,
    pub expires_at: Timestamp,
}

/// The code to exchange for a session.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SignInRequest {
    pub code: String,
}

/// What is to be downloaded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TicketCreate {
    /// Path and query of a GET route, escaped as in a URL: `/api/v1/runs/a/logs?stream=stdout`.
    pub path: String,
    /// The name under which a browser saves it. If absent, the end of the path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

/// An address that needs no header.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TicketView {
    /// A path on this server.
    pub url: String,
    /// The download must begin before this time.
    pub expires_at: Timestamp,
}
