//! The cluster's CA with its key, as this controller has it now.

use std::sync::Arc;
use tidegate_scheduler::ids::ContentId;
use tidegate_transport::tls::ClusterCa;
use tokio::sync::watch;

/// The CA, which can be replaced while the controller runs. Clones share it.
#[derive(Clone)]
pub(crate) struct HeldAuthority(Arc<watch::Sender<Arc<ClusterCa>>>);

impl HeldAuthority {
    pub(crate) fn new(authority: ClusterCa) -> HeldAuthority {
        HeldAuthority(Arc::new(watch::Sender::new(Arc::new(authority))))
    }

    pub(crate) fn now(&self) -> Arc<ClusterCa> {
        self.0.borrow().clone()
    }

    /// The CA, and each one that replaces it.
    pub(crate) fn watch(&self) -> watch::Receiver<Arc<ClusterCa>> {
        self.0.subscribe()
    }

    pub(crate) fn set(&self, authority: ClusterCa) {
        self.0.send_replace(Arc::new(authority));
    }
}

/// The name of a CA in the state.
pub(crate) fn id_of(authority: &ClusterCa) -> ContentId {
    ContentId(authority.fingerprint().0)
}
