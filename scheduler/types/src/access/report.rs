//! A controller's report on used tokens and refused requests, which have no log entries of their own.

use super::Requester;
use crate::ids::ContentId;
use serde::{Deserialize, Serialize};

/// The action name under which the audit log records refused requests.
pub const REFUSED_ACTION: &str = "request.refused";

/// The tokens that a controller has accepted since its last report, and the requests that it has refused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessReport {
    /// The accepted tokens, each as a user name and the digest of one of that user's tokens.
    pub used: Vec<(String, ContentId)>,
    pub refused: Vec<AuditedRefusal>,
}

/// A refused request, as the audit log records it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditedRefusal {
    /// The sender of the request. The user name is empty if the request was not authenticated.
    pub by: Requester,
    pub workspace: Option<String>,
    /// What was requested, and why it was refused.
    pub what: String,
}
