//! Applies the renewal of the cluster's CA.

use super::client::CommandReply;
use super::{ApplyContext, IndexUpdate, State};
use crate::authority::NewAuthority;
use crate::command::Outcome;
use crate::ids::{ContentId, NodeId};
use crate::limits::agreed;
use crate::refusal::{Refusal, check_limit};

impl State {
    pub(super) fn renew_authority(
        &mut self,
        new: &NewAuthority,
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        if self.authority.renewal().is_some() {
            return Err(Refusal::AuthorityRenewing);
        }
        let size = new.sealed.len() + new.secrets_key.len() + new.new_secrets_key.len();
        check_limit("the size of an authority in bytes", size as u64, agreed::AUTHORITY_BYTES as u64)?;

        self.secrets.set_key(&new.secrets_key)?;
        self.authority.begin(new, self.now, self.nodes.iter().map(|(node, _)| node));
        context.touch(IndexUpdate::Controllers);
        Ok(Outcome::Done)
    }

    /// Ends the renewal of the CA `id`, after which the previous CA is not trusted. Does nothing if that renewal has
    /// already ended.
    pub(super) fn end_renewal(&mut self, id: ContentId, context: &mut ApplyContext<'_>) -> Outcome {
        let is_in_progress = self.authority.renewal().is_some_and(|renewal| renewal.new.id == id);
        if is_in_progress && let Some(new) = self.authority.end() {
            self.secrets.replace_key(&new.new_secrets_key);
            context.touch(IndexUpdate::Controllers);
        }
        Outcome::Done
    }

    pub(super) fn on_node_certified(&mut self, node: NodeId, by: ContentId, context: &mut ApplyContext<'_>) {
        if self.nodes.contains(&node) && self.authority.record_certificate(node, by) {
            // Wake the leader, which has to issue the node a new certificate.
            context.touch(IndexUpdate::Controllers);
        }
    }
}
