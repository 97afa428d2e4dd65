//! Restarts an elastic run so that it can grow.

use super::challenge::{ChallengeResult, ChallengeScope};
use super::challengers::list_units;
use super::guarantees::Guarantees;
use super::rights::Challenger;
use super::victims::StopUnit;
use super::{StopEffects, StopStage};
use crate::command::{Rearrangement, StopRule};
use crate::ids::RunId;
use crate::plan::assertions::must_exist;
use crate::plan::growth::find_growth_chance;
use crate::plan::pass::Plan;
use crate::plan::placement::timeline::PoolInPass;
use crate::plan::trial::PlacementTrial;
use crate::policy::Topology;
use crate::state::State;

/// The maximum number of runs whose growth one pass tries.
const MAX_TRIALS: usize = 8;

/// Returns the decision that restarts the running elastic run `id`, so that it can borrow what is free.
pub(in crate::plan) fn plan_restart(state: &State, id: RunId) -> Option<Rearrangement> {
    let unit = StopUnit::find_gang(state, id)?;

    // Where teams have guarantees, the members above the minimum may be the team's own too.
    let has_owners = state.run_quota().has_owners(&state.pool(unit.run.pool)?.settings);
    let kept = if has_owners { unit.members.len() } else { unit.run.submitted_count() as usize };
    Some(Rearrangement {
        by: None,
        stops: vec![unit.plan_stop(StopRule::Grow)],
        claims: vec![(id, unit.list_places(kept))],
    })
}

impl StopStage<'_> {
    /// Restarts the first of the elastic runs for which placement has found free capacity that would get some of it.
    pub(super) fn grow_into_free_capacity(
        &self,
        effects: &mut StopEffects,
        plan: &Plan,
    ) -> Option<Rearrangement> {
        if self.unplaced.growing.is_empty() {
            return None;
        }

        // An owner whose attempts are stopping will withhold their GPUs again, which placement does not foresee.
        if self.quota.may_withhold() && self.to_scenario().find_stops_end().is_some() {
            return None;
        }

        // Placement has counted the places beside the present ones, but a run need not get all of those back.
        let PoolInPass { input, nodes, .. } = self.view;
        let trial =
            self.queues.map(|queues| PlacementTrial::of_pool(input, queues, nodes, self.elastic, plan));
        for &id in self.unplaced.growing.iter().take(MAX_TRIALS) {
            if trial.clone().and_then(|trial| trial.try_growth(id)) != Some(false) {
                return must_exist(plan_restart(input.state, id));
            }
            effects.refuted_growth.push(id);
        }
        None
    }

    /// Restarts an elastic run that has just saved, if it can grow within its team's guarantee by stopping borrowers.
    pub(super) fn grow_within_guarantee(&self, plan: &mut Plan) -> Option<Rearrangement> {
        let view = self.view;
        let state = view.input.state;
        if !self.has_owners() {
            return None;
        }

        let is_quiet = !self.has_started
            && view.nodes.pool(view.id).is_none_or(|nodes| nodes.coming().len() == 0)
            && self.unplaced.elastic_nodes == 0
            && state.claims().all(|(_, claim)| claim.pool != view.id);
        if !is_quiet {
            return None;
        }
        self.elastic.iter().find_map(|id| self.reclaim_for_growth(*id, plan))
    }

    /// Returns the stops of borrowers, and of the run `id` itself, by which that run grows within its team's guarantee.
    fn reclaim_for_growth(&self, id: RunId, plan: &mut Plan) -> Option<Rearrangement> {
        let view = self.view;
        let state = view.input.state;
        let chance = find_growth_chance(state, id, view.input.now).ok()?;
        if !chance.is_fresh {
            return None;
        }
        let own = must_exist(StopUnit::find_gang(state, id))?;
        let elastic = must_exist(own.run.elastic())?;

        // Nothing is stopped for a run that new nodes can serve.
        if self.open > 0 && own.run.demand().topology != Topology::Required {
            return None;
        }

        // Find the largest size that the guarantee covers once the present members have stopped.
        let mut base = self.to_scenario();
        base.stop_members(&own.members);
        let member = state.find_holding(id, view.pool, own.run.need, 1, Some(own.first().node));
        let guaranteed = base.quota.count_guaranteed(&state.find_subject(id, view.pool), member);
        let max_size = elastic.round_down(u32::try_from(guaranteed).unwrap_or(u32::MAX))?;
        if max_size < chance.min_size {
            return None;
        }

        // Challenge the other teams for that size, or else for the smallest that is worth a restart.
        let guarantees = Guarantees::new(state, view.pool);
        let mut units = list_units(view);
        units.retain(|unit| state.charged_team(unit.id) != state.charged_team(id));
        let challenger = Challenger::new(&base, &guarantees, id, own.run).keep_to_guarantee();
        for size in [max_size, chance.min_size] {
            match self.challenge(
                &base,
                &challenger.with_members(size),
                &units,
                ChallengeScope::WholePool,
                plan,
            ) {
                Ok(ChallengeResult::Needs(mut decision)) => {
                    decision.stops.push(own.plan_stop(StopRule::Grow));
                    return Some(decision);
                }
                // Growth into free capacity is placement's decision.
                Ok(ChallengeResult::Fits(_)) => return None,
                Err(_) => {}
            }
        }
        None
    }
}
