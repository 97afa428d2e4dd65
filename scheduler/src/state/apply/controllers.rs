//! Applies changes to the table of controllers. The leader then proposes matching membership changes as separate
//! entries.

use super::{ApplyContext, IndexUpdate, State};
use crate::command::Outcome;
use crate::controllers::{Controller, ControllerCard, DesiredRole};
use crate::ids::{ControllerId, PoolId};
use crate::refusal::Refusal;
use crate::state::migration;

impl State {
    pub(super) fn add_controller(
        &mut self,
        voter: bool,
        replaces: Option<ControllerId>,
        context: &mut ApplyContext<'_>,
    ) -> Result<Outcome, Refusal> {
        if let Some(old) = replaces {
            let is_other_voter = |(id, controller): (ControllerId, &Controller)| {
                controller.wish == DesiredRole::Voter && id != old
            };
            if !voter && !self.controllers.iter().any(is_other_voter) {
                return Err(Refusal::LastVoter(old));
            }
            let known = self.controllers.get_mut(&old).ok_or(Refusal::UnknownController(old))?;
            known.wish = DesiredRole::Leaving;
        }

        self.next_controller += 1;
        let id = ControllerId(self.next_controller);
        let wish = if voter { DesiredRole::Voter } else { DesiredRole::Learner };
        self.controllers.insert(id, Controller { card: ControllerCard::default(), wish, replaces });
        context.touch(IndexUpdate::Controllers);
        Ok(Outcome::Controller { id })
    }

    pub(super) fn remove_controller(
        &mut self,
        id: ControllerId,
        context: &mut ApplyContext<'_>,
    ) -> Result<Outcome, Refusal> {
        let votes = |controller: &Controller| controller.wish == DesiredRole::Voter;
        let voters = self.controllers.iter().filter(|(_, controller)| votes(controller)).count();
        let known = self.controllers.get_mut(&id).ok_or(Refusal::UnknownController(id))?;
        if votes(known) && voters == 1 {
            return Err(Refusal::LastVoter(id));
        }

        known.wish = DesiredRole::Leaving;
        context.touch(IndexUpdate::Controllers);
        Ok(Outcome::Done)
    }

    pub(super) fn on_controller_seen(
        &mut self,
        id: ControllerId,
        card: &ControllerCard,
        context: &mut ApplyContext<'_>,
    ) {
        if let Some(controller) = self.controllers.get_mut(&id) {
            controller.card = card.clone();
            context.touch(IndexUpdate::Controllers);
        }
    }

    pub(super) fn forget_controller(&mut self, id: ControllerId, context: &mut ApplyContext<'_>) -> bool {
        let leaving =
            self.controllers.get(&id).is_some_and(|controller| controller.wish == DesiredRole::Leaving);
        if leaving {
            self.controllers.remove(&id);
            context.touch(IndexUpdate::Controllers);
        }
        leaving
    }

    /// Raises the machine version if every controller supports it. Never lowers it.
    pub(in crate::state) fn raise_version(&mut self, to: u32) -> bool {
        let fits = to > self.version && self.controllers.iter().all(|(_, known)| known.card.supports >= to);
        if !fits {
            return false;
        }

        if !self.has_reached(migration::LAST_ENDS) {
            self.begin_last_ends();
        }
        let had_lapses = self.has_reached(migration::ENDING_RIGHTS);
        let had_variants = self.has_reached(migration::GPU_VARIANTS);
        let had_defaults = self.has_reached(migration::CHANGED_DEFAULTS);
        self.version = to;

        // Convert the state for each rule that has just come into force.
        if !had_defaults && self.has_reached(migration::CHANGED_DEFAULTS) {
            self.mark_upgrade();
        }
        if !had_lapses && self.has_reached(migration::ENDING_RIGHTS) {
            self.users.count_all_from(self.wall);
        }
        if !had_variants && self.has_reached(migration::GPU_VARIANTS) && !self.run_quota.is_empty() {
            // Running attempts will be refunded under the new rule for GPU models, so charge them under it too.
            self.run_quota = self.recount_quota();
        }
        true
    }

    fn mark_upgrade(&mut self) {
        for id in Vec::from_iter(self.pools.iter().map(|(id, _)| id)) {
            if let Some(pool) = self.pools.get_mut(&id) {
                pool.predates_upgrade = true;
            }
        }
        self.assets.mark_upgrade();
    }

    /// Initialises `last_end` of every pool. Earlier versions did not record it, so the current time is the safe choice.
    fn begin_last_ends(&mut self) {
        let pools: Vec<PoolId> = self.pools.iter().map(|(id, _)| id).collect();
        for id in pools {
            if let Some(pool) = self.pools.get_mut(&id) {
                pool.last_end = self.now;
            }
        }
    }
}
