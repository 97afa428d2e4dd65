//! A controller's report on used tokens and refused requests, which have no log entries of their own.

use super::Requester;
use crate::ids::ContentId;
use serde::{Deserialize, Serialize};

/// The action of refused requests in the audit log.
pub const REFUSED_ACTION: &str = "request.refused";

/// The tokens that a controller has accepted since its last report, and the requests that it has refused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessReport {
    /// The name of a user, and the digest of one of that user's tokens.
    pub used: Vec<(String, ContentId)>,
    pub refused: Vec<AuditedRefusal>,
}

/// A refused request, as the audit log records it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditedRefusal {
    /// The user is empty if the request has not proved who sent it.
    pub by: Requester,
    pub workspace: Option<String>,
    /// What was requested, and why it was refused.
    pub what: String,
}
