//! Tracks the renewal of the cluster's certificate authority (CA), including which members still have certificates from
//! the previous one.

use super::State;
use crate::authority::NewAuthority;
use crate::controllers::DesiredRole;
use crate::ids::{ContentId, ControllerId, NodeId};
use crate::page_map::PageMap;
use crate::time::Millis;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The replicated state of the cluster's CA: the current CA, and any renewal in progress.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Authority {
    present: Option<ContentId>,
    renewal: Option<Renewal>,
}

/// A renewal of the CA that is in progress. Until it ends, both the new CA and the previous one are trusted.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Renewal {
    /// The CA that replaces the current one.
    pub new: Arc<NewAuthority>,
    /// The cluster time at which the renewal started.
    pub begun: Millis,
    /// The nodes whose certificates are from the previous CA.
    behind: PageMap<NodeId, ()>,
}

impl Renewal {
    /// Returns the nodes whose certificates are from the previous CA.
    pub fn nodes_behind(&self) -> impl Iterator<Item = NodeId> {
        self.behind.iter().map(|(node, ())| node)
    }

    /// Returns `true` if the certificate of `node` is from the previous CA.
    pub fn is_behind(&self, node: NodeId) -> bool {
        self.behind.contains(&node)
    }
}

impl Authority {
    pub(crate) fn is_empty(&self) -> bool {
        self.present.is_none() && self.renewal.is_none()
    }

    /// Returns the id of the CA that the last completed renewal introduced, or `None` if no renewal has completed.
    pub fn present(&self) -> Option<ContentId> {
        self.present
    }

    /// Returns the renewal in progress, if there is one.
    pub fn renewal(&self) -> Option<&Renewal> {
        self.renewal.as_ref()
    }

    pub(crate) fn begin(
        &mut self,
        new: &NewAuthority,
        started_at: Millis,
        nodes: impl Iterator<Item = NodeId>,
    ) {
        let mut behind = PageMap::default();
        for node in nodes {
            behind.insert(node, ());
        }
        self.renewal = Some(Renewal { new: Arc::new(new.clone()), begun: started_at, behind });
    }

    /// Ends the renewal, and returns the new CA.
    pub(crate) fn end(&mut self) -> Option<Arc<NewAuthority>> {
        let Renewal { new, .. } = self.renewal.take()?;
        self.present = Some(new.id);
        Some(new)
    }

    /// Records that the CA `by` issued the certificate of `node`. Returns `true` if this newly marks the node as having
    /// a certificate from the previous CA.
    pub(crate) fn record_certificate(&mut self, node: NodeId, by: ContentId) -> bool {
        let Some(renewal) = &mut self.renewal else { return false };
        if by == renewal.new.id {
            renewal.behind.remove(&node);
            return false;
        }
        renewal.behind.insert(node, ()).is_none()
    }

    pub(crate) fn forget(&mut self, node: NodeId) {
        if let Some(renewal) = &mut self.renewal {
            renewal.behind.remove(&node);
        }
    }
}

impl State {
    /// Returns the state of the cluster's CA.
    pub fn authority(&self) -> &Authority {
        &self.authority
    }

    /// Returns the controllers that have not stored the new CA yet, except those that are leaving. Empty if no renewal
    /// is in progress.
    pub fn controllers_behind(&self) -> impl Iterator<Item = ControllerId> {
        let new = self.authority.renewal.as_ref().map(|renewal| renewal.new.id);
        let all = self.controllers.iter().filter(move |(_, controller)| {
            new.is_some() && controller.card.authority != new && controller.wish != DesiredRole::Leaving
        });
        all.map(|(id, _)| id)
    }

    /// Returns the key that protects all secrets, encrypted for a controller that has the CA `authority`. Returns
    /// `None` before the first secret is stored.
    pub fn secrets_key(&self, authority: ContentId) -> Option<&[u8]> {
        match &self.authority.renewal {
            Some(renewal) if renewal.new.id == authority => Some(&renewal.new.new_secrets_key),
            _ => self.secrets.key(),
        }
    }
}
