//! Follows the renewal of the cluster's CA that the controllers have agreed on, and begins one.
//!
//! Each controller reads the new CA with the key of the former one, stores it, and uses it from then on. Then it tells
//! the others. The leader gives new certificates to the nodes that still have old ones.

use crate::controller::Controller;
use crate::core_handle::Stopping;
use crate::handles::Handles;
use crate::links::nodes::NodeLinks;
use crate::trust::ca::{HeldAuthority, id_of};
use crate::trust::certificate::Certificate;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use thiserror::Error;
use tidegate_scheduler::access::Requester;
use tidegate_scheduler::authority::NewAuthority;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::state::authority::Authority;
use tidegate_scheduler::{Input, Refusal, State};
use tidegate_transport::endpoint::Endpoint;
use tidegate_transport::error::{SealError, TlsError};
use tidegate_transport::link::MessageClass;
use tidegate_transport::tls::{ClusterCa, SealingKey};
use tidegate_wire::node::ToNode;
use tokio::time::timeout;

/// How often certificates are checked, and how soon a step is repeated that has failed. The machine's clock can be set at any
/// time, and no node can join with an expired certificate.
const CHECK_EVERY: Duration = Duration::from_secs(5);

/// Why the renewal of the CA has not begun.
#[derive(Debug, Error)]
pub enum RenewalError {
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error("a new authority cannot be made: {0}")]
    Tls(#[from] TlsError),
    #[error("the new authority cannot be encrypted: {0}")]
    Seal(#[from] SealError),
    #[error(transparent)]
    Stopping(#[from] Stopping),
}

impl Controller {
    /// Begins to replace the CA's key, unless that is in progress.
    pub async fn renew_authority(&self, requester: Option<Requester>) -> Result<(), RenewalError> {
        let present = self.authority();
        let found = self.read(|core| {
            let state = core.state();
            (state.authority().renewal().is_some(), state.secrets().key().map(<[u8]>::to_vec))
        });
        let (is_in_progress, secrets_key) = found.await?;
        if is_in_progress {
            return Ok(());
        }
        let new = present.create_successor()?;
        let (key, secrets_key) = match secrets_key {
            Some(wrapped) => (present.unwrap_key(&wrapped)?, wrapped),
            None => {
                let key = SealingKey::generate()?;
                let wrapped = present.wrap_key(&key)?;
                (key, wrapped)
            }
        };
        let new = NewAuthority {
            id: id_of(&new),
            sealed: present.seal_successor(&new)?,
            secrets_key,
            new_secrets_key: new.wrap_key(&key)?,
        };
        // Without the client's idempotency key, since each call makes another CA. The state takes only one.
        let renew = ClientCommand::RenewAuthority(Box::new(new)).requested_by(requester);
        match self.execute_on_leader(None, renew).await {
            Ok(_) | Err(Refusal::AuthorityRenewing) => Ok(()),
            Err(refusal) => Err(refusal.into()),
        }
    }

    /// Ends the renewal in progress, if there is one: the former CA is not trusted any more.
    pub async fn end_renewal(&self, requester: Option<Requester>) -> Result<(), RenewalError> {
        let renewal = self.read(|core| core.state().authority().renewal().map(|renewal| renewal.new.id));
        if let Some(id) = renewal.await? {
            let end = ClientCommand::EndAuthorityRenewal { id }.requested_by(requester);
            self.execute_on_leader(None, end).await?;
        }
        Ok(())
    }
}

/// Keeps the controller's own certificate valid, and its CA the one that the controllers have agreed on.
pub(crate) struct CertificateKeeper {
    /// The folder with the CA.
    pub(crate) folder: PathBuf,
    pub(crate) certificate: Certificate,
    pub(crate) endpoint: Endpoint,
    pub(crate) handles: Arc<Handles>,
}

impl CertificateKeeper {
    /// Runs as long as the controller.
    pub(crate) async fn run(mut self) {
        let mut agreed = self.handles.agreed_authority.subscribe();
        loop {
            // A time-out is no error: it repeats the checks.
            let _changed = timeout(CHECK_EVERY, agreed.changed()).await;
            let now = agreed.borrow_and_update().clone();
            if let Err(error) = self.follow(&now) {
                tracing::error!(
                    %error,
                    "the cluster has a new authority, and this controller cannot use it: if this goes on, replace this \
                     controller with `tidegate controller add --replaces`"
                );
            }
            let authority = self.handles.authority.now();
            if self.certificate.is_due(SystemTime::now())
                && let Err(error) = self.certificate.renew(&authority, &self.endpoint)
            {
                tracing::error!(%error, "the controller's certificate cannot be renewed: no node can join once it has expired");
            }
        }
    }

    fn follow(&mut self, agreed: &Authority) -> Result<(), TlsError> {
        let held = self.handles.authority.now();
        let Some(next) = next(agreed, &held)? else { return Ok(()) };
        // First on disk: from here on nobody has to keep the former key for this controller.
        next.save(&self.folder)?;
        self.certificate.renew(&next, &self.endpoint)?;
        let id = id_of(&next);
        let is_renewing = next.previous().is_some();
        self.handles.authority.set(next);
        if is_renewing {
            tracing::info!(authority = %id, "the cluster has a new authority; the former one is trusted until all have new certificates");
            let card = self.handles.peers.set_authority(id);
            self.handles.core.input(Input::PeerSaid { peer: self.handles.peers.own(), card });
        } else {
            tracing::info!("the former authority of the cluster is not trusted any more");
        }
        Ok(())
    }
}

/// The CA that a controller must use in place of the one that it has; `None` if that is the right one.
fn next(agreed: &Authority, held: &ClusterCa) -> Result<Option<ClusterCa>, TlsError> {
    let id = id_of(held);
    match (agreed.renewal(), agreed.present()) {
        (Some(renewal), _) if renewal.new.id == id => Ok(None),
        (Some(renewal), _) => held.open_successor(&renewal.new.sealed).map(Some),
        (None, Some(present)) if present != id => Err(TlsError::Successor),
        (None, Some(_)) if held.previous().is_some() => held.without_previous().map(Some),
        (None, _) => Ok(None),
    }
}

/// The input that tells the core which CA has issued a node's certificate; `None` if no renewal is in progress. A machine
/// with an old certificate is asked to get a new one.
pub(crate) fn build_certified_input(node: NodeId, state: &State, handles: &Handles) -> Option<Input> {
    state.authority().renewal()?;
    let authority = handles.node_links.link(node)?.authority();
    request_renewal(&handles.authority, state, &handles.node_links, [node]);
    Some(Input::WorkerCertified { node, authority: tidegate_scheduler::ids::ContentId(authority.0) })
}

/// Asks the agents of those machines whose certificates are from the former CA to get new ones. Nodes on a controller's
/// own machine get them as files.
pub(crate) fn request_renewal(
    held: &HeldAuthority,
    state: &State,
    links: &NodeLinks,
    nodes: impl IntoIterator<Item = NodeId>,
) {
    let present = held.now().fingerprint();
    // Until this controller has the new CA, it issues certificates of the former one.
    if state.authority().renewal().is_none_or(|renewal| renewal.new.id.0 != present.0) {
        return;
    }
    for node in nodes {
        let link = links.link(node).filter(|link| link.authority() != present);
        let Some(link) = link.filter(|_| state.machines().node(node).is_some()) else { continue };
        if let Err(error) = link.try_send(MessageClass::Control, &ToNode::RenewCertificates) {
            // The next connection repeats it.
            tracing::debug!(%node, %error, "a machine was not asked to renew its certificates");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_scheduler::command::{Command, Entry};
    use tidegate_scheduler::time::{Millis, WallMicros};

    fn after(commands: Vec<ClientCommand>) -> State {
        let commands = commands.into_iter().map(|command| Command::Client { key: None, command });
        let mut state = State::new();
        state.apply(1, &Entry { now: Millis(0), wall: WallMicros(0), commands: commands.collect() });
        state
    }

    #[test]
    fn a_controller_takes_each_step_once_and_says_if_it_has_missed_the_renewal() {
        let old = ClusterCa::create("sea").unwrap();
        let new = old.create_successor().unwrap();
        let id = id_of(&new);
        let begin = ClientCommand::RenewAuthority(Box::new(NewAuthority {
            id,
            sealed: old.seal_successor(&new).unwrap(),
            secrets_key: vec![1],
            new_secrets_key: vec![2],
        }));
        let end = ClientCommand::EndAuthorityRenewal { id };
        let next = |state: &State, held: &ClusterCa| next(state.authority(), held);
        assert!(next(&State::new(), &old).unwrap().is_none());

        let renewing = after(vec![begin.clone()]);
        let stored = next(&renewing, &old).unwrap().unwrap();
        assert_eq!((id_of(&stored), stored.previous()), (id, Some(old.cert())));
        assert!(next(&renewing, &stored).unwrap().is_none());

        let ended = after(vec![begin, end]);
        let alone = next(&ended, &stored).unwrap().unwrap();
        assert_eq!((id_of(&alone), alone.previous()), (id, None));
        assert!(next(&ended, &alone).unwrap().is_none());
        assert!(next(&renewing, &alone).unwrap().is_none(), "after a restart the state can be behind");
        assert!(matches!(next(&ended, &old), Err(TlsError::Successor)));
    }
}
