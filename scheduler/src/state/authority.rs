//! The renewal of the cluster's certificate authority: who still has certificates of the former one.

use super::State;
use crate::authority::NewAuthority;
use crate::controllers::DesiredRole;
use crate::ids::{ContentId, ControllerId, NodeId};
use crate::page_map::PageMap;
use crate::time::Millis;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// What the controllers agree on about their CA.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Authority {
    present: Option<ContentId>,
    renewal: Option<Renewal>,
}

/// A renewal that has not ended. Until then the new CA and the former one are trusted.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Renewal {
    /// The CA that replaces the current one.
    pub new: Arc<NewAuthority>,
    /// The cluster's time at which it began.
    pub begun: Millis,
    /// The nodes whose certificates are from the former CA.
    behind: PageMap<NodeId, ()>,
}

impl Renewal {
    /// The nodes whose certificates are from the former CA.
    pub fn nodes_behind(&self) -> impl Iterator<Item = NodeId> {
        self.behind.iter().map(|(node, ())| node)
    }

    /// Whether the node's certificate is from the former CA.
    pub fn is_behind(&self, node: NodeId) -> bool {
        self.behind.contains(&node)
    }
}

impl Authority {
    pub(crate) fn is_empty(&self) -> bool {
        self.present.is_none() && self.renewal.is_none()
    }

    /// The CA that the last completed renewal made; `None` before the first.
    pub fn present(&self) -> Option<ContentId> {
        self.present
    }

    /// The renewal in progress.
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

    /// Records which CA issued a node's certificate. Returns whether this adds the node to those that are behind.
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
    /// The cluster's CA.
    pub fn authority(&self) -> &Authority {
        &self.authority
    }

    /// The controllers that have not stored the new CA yet. Empty if none is being introduced.
    pub fn controllers_behind(&self) -> impl Iterator<Item = ControllerId> {
        let new = self.authority.renewal.as_ref().map(|renewal| renewal.new.id);
        let all = self.controllers.iter().filter(move |(_, controller)| {
            new.is_some() && controller.card.authority != new && controller.wish != DesiredRole::Leaving
        });
        all.map(|(id, _)| id)
    }

    /// The encrypted key of all secrets, for a controller that has this CA. `None` before the first secret.
    pub fn secrets_key(&self, authority: ContentId) -> Option<&[u8]> {
        match &self.authority.renewal {
            Some(renewal) if renewal.new.id == authority => Some(&renewal.new.new_secrets_key),
            _ => self.secrets.key(),
        }
    }
}
