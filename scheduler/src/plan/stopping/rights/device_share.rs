//! Decides from which runs an owner takes back the CPUs and memory that belong to its GPUs.

use super::Challenger;
use crate::mutants::{self, Mutant};
use crate::plan::placement::timeline::{PoolInPass, is_ending};
use crate::plan::stopping::victims::StopUnit;
use crate::resources::{Need, Resources};
use crate::state::run_quota::is_within_device_share;
use crate::state::runs::Attempt;

impl Challenger<'_> {
    /// Returns whether the challenger may preempt `unit` for the share of a node that comes with its guaranteed GPUs.
    pub(super) fn reclaims_share_from(&self, unit: &StopUnit<'_>) -> bool {
        self.is_owner
            && !mutants::is(Mutant::LeaveCpusToGuests)
            && self.is_of_other_team(unit.id)
            && unit.list_attempts().any(|member| self.reclaims_share_beside(member))
    }

    /// Returns whether the challenger needs more than the share of its GPUs on some node. Any owner could preempt it there,
    /// so it must not leave a team below its guarantee, or the two would stop each other in turn.
    pub(super) fn exceeds_share(&self) -> bool {
        let pool = self.view.pool;
        let exceeds_on = |size: &Resources| {
            let each = self.demand.need.on(size);
            each.gpu_milli > 0 && size.fits(&each) && !is_within_device_share(&each, size)
        };
        match &pool.sizes {
            Some(sizes) => sizes.keys().any(exceeds_on),
            None => exceeds_on(pool.capacity()),
        }
    }

    /// Returns whether an owner of the challenger's team could reclaim GPUs from another team, which borrows them or takes more
    /// than their share of a node.
    pub(super) fn could_team_reclaim(&self) -> bool {
        let state = self.view.input.state;
        let is_rival = |attempt: &Attempt| {
            attempt.granted().gpu_milli > 0
                && state.node(attempt.node).is_some_and(|node| node.pool == self.view.id)
                && state.exceeds_device_share(attempt)
                && self.is_of_other_team(attempt.slot.run)
        };
        self.guarantees.has_borrower_besides(state.find_subject(self.id, self.view.pool).team)
            || *self.has_rival.get_or_init(|| state.attempts().any(|(_, attempt)| is_rival(attempt)))
    }

    fn reclaims_share_beside(&self, other: &Attempt) -> bool {
        let PoolInPass { input, pool, .. } = self.view;
        let state = input.state;
        let Some(node) = state.node(other.node) else { return false };
        let size = node.capacity(pool);
        let each = self.demand.need.on(size);

        // Two runs that both exceed their share would stop each other in turn.
        if !state.exceeds_device_share(other) || !is_within_device_share(&each, size) {
            return false;
        }
        let holding = state.find_holding(self.id, pool, self.demand.need, 1, Some(other.node));
        let meter = state.run_quota().find_owning_meter(&pool.settings, &holding);
        if !meter.is_some_and(|meter| meter.scope().unit.is_gpus()) {
            return false;
        }
        if other.granted().gpu_milli == 0 || self.demand.need == Need::WholeNode {
            return true;
        }

        // The other run's GPUs may be its team's own, so it stays unless CPUs or memory are short. Those of stopping attempts
        // will be free, and so will those of the present members of a run that grows.
        let members = self.demand.members.min(size.gpu_milli / each.gpu_milli);
        let is_freed = |attempt: &&Attempt| {
            is_ending(attempt, input.now) || (attempt.slot.run == self.id && self.run.elastic().is_some())
        };
        let freed = state.attempts_on(other.node).map(|(_, attempt)| attempt).filter(is_freed);
        let free = freed.fold(node.free, |free, attempt| free.plus(&attempt.resources));
        free.times(&Resources { gpu_milli: 0, ..each }) < members.into()
    }
}
