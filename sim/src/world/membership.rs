//! Simulates the cluster's operator, who starts new controllers, replaces those that lost their disks, and stops
//! removed ones.

use super::SimulatedWorld;
use crate::client_request::ClientRequest;
use crate::controller::Status;
use crate::events::CallKind;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::controllers::DesiredRole;
use tidegate_scheduler::ids::ControllerId;
use tidegate_scheduler::plan::membership::is_settled;
use tidegate_sim_base::Micros;
use tidegate_sim_base::Random;

/// The client ID of the operator.
const OPERATOR: u64 = 99;
/// The cluster has at most this many controllers.
const MAX_CONTROLLERS: usize = 7;
/// A removed controller that does not know of its removal is stopped by hand after this time.
const STOPPED_AFTER: Micros = Micros::seconds(60);

impl SimulatedWorld {
    /// Requests replacements for controllers that refuse to start, and stops removed ones. Runs every second.
    pub(super) fn maintain_membership(&mut self) {
        let now = self.now();
        let state = self.reference.state();
        let mut requests = Vec::new();
        for (id, controller) in &mut self.controllers {
            let known = state.controller(ControllerId(*id));
            let left = known.is_none() && !self.members.contains(*id);
            match &controller.status {
                Status::Refuses(_) if !controller.replacing && known.is_some() => {
                    controller.replacing = true;
                    let voter = known.is_some_and(|known| known.wish == DesiredRole::Voter);
                    requests.push((*id, voter));
                }
                Status::Up if left && state.has_left(ControllerId(*id)) => {
                    let since = *controller.left_since.get_or_insert(now);
                    if now.since(since) > STOPPED_AFTER {
                        controller.status = Status::Gone;
                        controller.core = None;
                    }
                }
                _ => {}
            }
        }
        for (id, voter) in requests {
            self.request_replacement(id, voter);
        }
    }

    pub(super) fn request_replacement(&mut self, id: u64, voter: bool) {
        let command = ClientCommand::AddController { voter, replaces: Some(ControllerId(id)) };
        let what = CallKind::Command { key: self.draw_key(), command: Box::new(command) };
        self.start_request(OPERATOR, what, Some(id));
    }

    pub(super) fn send_as_operator(&mut self, command: ClientCommand) {
        let what = CallKind::Command { key: self.draw_key(), command: Box::new(command) };
        self.start_request(OPERATOR, what, None);
    }

    /// Starts the new controller `id` with an empty disk, once it has been allowed to join.
    pub(super) fn start_new_controller(&mut self, id: u64, replaces: Option<u64>) {
        if self.controllers.contains_key(&id) {
            return;
        }
        if let Some(old) = replaces {
            self.replacements.push((old, id, self.is_sound(old)));
        }
        self.add_controller(id);
        if self.healed {
            self.healed_quorum.insert(id);
            // Some network blocks cover all controllers, including those that start later, so heal the network again.
            self.heal_network();
        }
        self.start(id);
    }

    /// Returns a command that removes a controller without endangering the cluster, or `None` if no controller can be
    /// removed. `dice` seeds the choice.
    pub(super) fn pick_removal(&mut self, dice: u64) -> Option<ClientCommand> {
        let state = self.reference.state();
        let voters = state.controllers().filter(|(_, known)| known.wish == DesiredRole::Voter).count();
        let may_leave = |(id, known): &(ControllerId, &tidegate_scheduler::controllers::Controller)| {
            known.wish == DesiredRole::Learner
                || (known.wish == DesiredRole::Voter && voters > 2 && self.is_sound(id.0))
        };
        let mut candidates: Vec<ControllerId> =
            state.controllers().filter(may_leave).map(|(id, _)| id).collect();
        if !self.all_sound() {
            candidates
                .retain(|id| state.controller(*id).is_some_and(|known| known.wish == DesiredRole::Learner));
        }
        Random::new(dice).pick(&candidates).map(|id| ClientCommand::RemoveController { id: *id })
    }

    /// Returns `true` if all voters are healthy and no change of membership is in progress.
    pub(super) fn may_replace_healthy(&self) -> bool {
        self.all_sound() && is_settled(self.reference.state(), &self.members)
    }

    /// Returns `true` if one more controller may be added.
    pub(super) fn may_add(&self) -> bool {
        self.reference.state().controllers().count() < MAX_CONTROLLERS
    }

    /// Returns `true` if controller `id` still has all data that it acknowledged.
    pub(super) fn is_sound(&self, id: u64) -> bool {
        self.controllers.get(&id).is_some_and(|controller| {
            !matches!(controller.status, Status::Refuses(_) | Status::Gone) && controller.disk.is_sound()
        })
    }

    fn all_sound(&self) -> bool {
        self.members.voters.iter().chain(&self.members.outgoing).all(|id| self.is_sound(*id))
    }

    /// Returns `true` if a fault may damage acknowledged data of controller `id`. That is allowed only on a minority of
    /// disks, and only while the membership is not changing.
    pub(super) fn may_damage(&self, id: u64) -> bool {
        let members = &self.members;
        let settled = is_settled(self.reference.state(), members) && !members.is_joint();
        let changing = self.requests.iter().any(ClientRequest::changes_members);
        let agreed = self.controllers.values().all(|other| match other.core.as_ref() {
            Some(core) => core.members() == members || !members.contains(other.member.id),
            None => true,
        });
        if !settled || changing || !agreed || !self.is_sound(id) {
            return false;
        }
        if !members.votes(id) {
            return true;
        }
        let unsound = members.voters.iter().filter(|voter| !self.is_sound(**voter)).count();
        2 * (unsound + 1) < members.voters.len()
    }
}
