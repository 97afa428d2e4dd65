//! Changes the members of the group step by step until they match the table of controllers.

use super::Core;
use crate::command::{Command, Observation, PlanCommand};
use crate::consensus::{LogEntry, PeerMessageKind};
use crate::controllers::{ControllerCard, DesiredRole, FileSurvey, Roster};
use crate::effect::Effect;
use crate::ids::ControllerId;
use crate::plan::membership::{self, LeaderView, MembershipStep};
use std::collections::BTreeMap;

impl Core {
    pub(super) fn apply_membership(&mut self, entry: &LogEntry) {
        let before = self.consensus.members().contains(self.id);
        if let Err(error) = self.consensus.apply_membership(entry) {
            return self.stop_unreadable(entry.index, &error);
        }
        self.state.skip(entry.index);
        self.effects.push_back(Effect::Members);
        // Stop only if this controller was a member before the entry. A joining controller also replays entries from
        // before it joined.
        if before && !self.consensus.members().contains(self.id) {
            self.stopped = true;
            self.effects.push_back(Effect::Removed);
        }
    }

    /// Takes the next step towards the membership that the table of controllers specifies. Returns `true` if a
    /// membership change or a leadership transfer is in progress.
    pub(super) fn change_members(&mut self) -> bool {
        if self.leading.is_none() || self.consensus.is_changing() || self.consensus.is_transferring() {
            return false;
        }
        let members = self.consensus.members();
        if !members.is_joint() && membership::is_settled(&self.state, members) {
            return false;
        }
        match self.with_group_view(|view| membership::next(&self.state, view)) {
            Some(MembershipStep::Change(change)) => self.consensus.propose_membership(&change),
            Some(MembershipStep::Transfer(to)) => self.consensus.transfer(to.0),
            Some(MembershipStep::Forget(id)) => {
                let command = Command::Plan(PlanCommand::ForgetController { id });
                if !self.waiting.iter().any(|(waiting, _)| *waiting == command) && self.in_flight.is_empty() {
                    // Like the other membership steps, this command goes ahead of any backlog of requests.
                    self.waiting.push_front((command, None));
                }
            }
            None => {}
        }
        self.consensus.is_changing() || self.consensus.is_transferring()
    }

    /// Returns the current members of the group, which identify the membership that a `FileSurvey` is valid for.
    pub fn roster(&self) -> Roster {
        let members = self.consensus.members();
        let leaving =
            self.state.controllers().filter(|(_, controller)| controller.wish == DesiredRole::Leaving);
        Roster {
            term: self.leading_term(),
            voters: members.voters.clone(),
            learners: members.learners.clone(),
            leaving: leaving.map(|(id, _)| id.0).collect(),
            is_settled: membership::is_settled(&self.state, members),
        }
    }

    /// Returns the scan for missing files on the current members. The scan is empty until the driver has reported one
    /// for this membership.
    pub(super) fn current_scan(&self) -> FileSurvey {
        if self.file_scan.roster == self.roster() { self.file_scan.clone() } else { FileSurvey::default() }
    }

    /// Returns the reason why each pending controller is not yet a voter, or not yet removed. Only the leader knows the
    /// reasons, so the map is empty on a follower.
    pub(super) fn membership_delays(&self) -> BTreeMap<ControllerId, String> {
        if self.is_leading() {
            self.with_group_view(|view| membership::delays(&self.state, view))
        } else {
            BTreeMap::new()
        }
    }

    fn with_group_view<T>(&self, decide: impl FnOnce(&LeaderView<'_>) -> T) -> T {
        let scan = self.limits.needs_surveys.then(|| self.current_scan());
        decide(&LeaderView {
            own: self.id(),
            members: self.consensus.members(),
            committed: self.consensus.committed(),
            progress: &|id| self.consensus.progress(id.0),
            survey: scan.as_ref(),
        })
    }

    /// Transfers leadership to `to`, or, if `to` is `None`, to the most up-to-date voter.
    pub(crate) fn transfer(&mut self, to: Option<ControllerId>) {
        self.fitness.chosen_successor = to;
        let best = || {
            let others = self.consensus.members().voters.iter().copied().filter(|id| *id != self.id);
            let progress =
                |id: &u64| self.consensus.progress(*id).map(|progress| (progress.active, progress.matched));
            others.max_by_key(progress)
        };
        if self.consensus.leads()
            && let Some(to) = to.map(|id| id.0).or_else(best)
        {
            self.consensus.transfer(to);
        }
    }

    /// Stores the addresses and version that the controller `peer` has sent, and proposes them if they have changed.
    pub(crate) fn store_member_info(&mut self, peer: ControllerId, card: ControllerCard) {
        self.member_info.insert(peer, card);
        self.propose_cards();
    }

    /// Proposes each received `ControllerCard` that differs from its entry in the table of controllers.
    pub(super) fn propose_cards(&mut self) {
        if self.leading.is_none() {
            return;
        }
        let changed = self
            .member_info
            .iter()
            .filter(|(id, card)| self.state.controller(**id).is_some_and(|known| known.card != **card));
        // Cards jump the queue, because a learner's promotion depends on its card. Drop older queued cards, which would
        // otherwise overwrite the new ones.
        self.waiting
            .retain(|(command, _)| !matches!(command, Command::Observed(Observation::ControllerSeen { .. })));
        for (id, card) in changed.rev() {
            let seen = Observation::ControllerSeen { id: *id, card: card.clone() };
            self.waiting.push_front((Command::Observed(seen), None));
        }
    }

    /// Handles a Raft message. Snapshot messages are ignored here: they arrive together with their state, through
    /// `on_snapshot_arrived`.
    pub(crate) fn handle_peer_message(&mut self, message: crate::consensus::PeerMessage) {
        if message.kind != PeerMessageKind::Snapshot {
            self.note_fitness(&message);
            self.note_last_leader(&message);
            self.consensus.step(message);
        }
    }
}
