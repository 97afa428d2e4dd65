//! Asks a node whether it shares a directory with a client.

use crate::controller::Controller;
use std::time::Duration;
use thiserror::Error;
use tidegate_scheduler::ids::NodeId;
use tidegate_transport::error::BulkError;
use tidegate_wire::bulk::{BulkRefusal, BulkReply, BulkRequest, MARKER_PROTOCOL};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The reason why a user's runs may not be able to work in a directory on a node.
#[derive(Debug, Error)]
pub enum DirectoryUnproven {
    #[error("its agent does not answer")]
    NoResponse,
    #[error("its agent needs an upgrade to check directories")]
    Outdated,
    #[error(transparent)]
    Refused(BulkRefusal),
    #[error(transparent)]
    Transfer(#[from] BulkError),
}

impl Controller {
    /// Sends `request`, a [`BulkRequest::CheckMarker`], and succeeds if the node confirms it.
    pub async fn check_marker(&self, node: NodeId, request: &BulkRequest) -> Result<(), DirectoryUnproven> {
        let link = self.0.handles.node_links.link(node).ok_or(DirectoryUnproven::NoResponse)?;
        if link.protocol() < MARKER_PROTOCOL {
            return Err(DirectoryUnproven::Outdated);
        }

        let asking = async {
            let mut stream = link.open_bulk(request).await?;
            match stream.recv.message().await? {
                BulkReply::Stored => Ok(()),
                BulkReply::Refused { reason } => Err(DirectoryUnproven::Refused(reason)),
                _ => Err(DirectoryUnproven::NoResponse),
            }
        };
        tokio::time::timeout(RESPONSE_TIMEOUT, asking).await.unwrap_or(Err(DirectoryUnproven::NoResponse))
    }
}
