//! Applies moves of runs to other pools, and to cheaper VMs.

use super::stops::StopRequest;
use super::{ApplyContext, IndexUpdate, State};
use crate::command::{Place, Relocation, RelocationPurpose};
use crate::event::What;
use crate::ids::{Fence, PoolId, RunId};
use crate::message::StopCause;
use crate::resources::Tier;
use crate::state::claims::PreemptionClaim;
use crate::state::migration;
use crate::state::runs::{Attempt, Run, RunExtras};

impl State {
    /// Stops all elements of a run, so that it can return to cheaper VMs.
    pub(super) fn postpone(&mut self, id: RunId, context: &mut ApplyContext<'_>) -> Option<()> {
        let run = self.runs.get(id).filter(|run| run.ended.is_none() && !run.cancel_requested)?;
        run.terms.as_ref()?.cheaper.filter(|cheaper| self.may_choose_pool(*cheaper))?;
        let placed: Vec<Fence> = run.elements.placed().map(|(_, fence)| fence).collect();
        if placed.is_empty() || !placed.iter().all(|fence| self.is_running(*fence)) {
            return None;
        }
        self.stop_attempts(&placed, &StopRequest::new(StopCause::Postponed), context);
        Some(())
    }

    /// Moves a postponed run once all its elements have stopped.
    pub(super) fn move_postponed(&mut self, id: RunId, context: &mut ApplyContext<'_>) {
        let cheaper = self.runs.get(id).and_then(|run| run.terms.as_ref()?.cheaper);
        if let Some(cheaper) = cheaper {
            self.move_run(id, cheaper, context);
        }
    }

    /// Stops a run that has just saved a checkpoint, and stores its claim on a cheaper place, where it restarts. It either
    /// returns to low-priority VMs, or is merged onto another VM so that its own can be released.
    ///
    /// Returns `None` if the planner's decision no longer fits.
    pub(super) fn relocate(&mut self, relocation: &Relocation, context: &mut ApplyContext<'_>) -> Option<()> {
        let Relocation { run: id, fences, pool: to, places, purpose } = relocation;
        let run = self.run(*id)?;
        let pool = self.pool(*to)?;

        // The attempts must still run, the new places must still be usable, and the run must allow preemption. Machine versions
        // before offers refuse this command.
        let is_own = |fence: &Fence| self.attempt(*fence).is_some_and(|attempt| attempt.slot.run == *id);
        let is_running = fences.iter().all(|fence| is_own(fence) && self.is_running(*fence));
        let is_ready =
            |place: &Place| self.node(place.node).is_some_and(|node| node.pool == *to && node.is_ready());
        let is_open =
            self.may_choose_pool(*to) && pool.workspace == run.workspace && places.iter().all(is_ready);
        if !self.has_reached(migration::OFFERS) || !is_running || !is_open || run.is_protected() {
            return None;
        }
        // A run has only one claim, and this one already waits for another place.
        if self.find_live_claim(*id).is_some() {
            return None;
        }

        // There are several attempts only in a gang, for which the first member stands.
        let first = self.attempt(*fences.first()?)?;
        let node = first.node;
        let element = first.slot.element;
        let reason = match purpose {
            RelocationPurpose::Return => {
                format!("returns to low-priority VMs in pool {}", pool.settings.name)
            }
            RelocationPurpose::Merge { .. } => {
                format!("moved at a save, so that node {node} can be released")
            }
        };
        self.stop_attempts(fences, &StopRequest::new(StopCause::Economizing).with_reason(reason), context);

        // The cost report credits a merged element with its hourly saving. That applies from here on, so bill what came before.
        self.bill(node);
        let merged = &mut self.runs.get_mut(*id)?.terms.get_or_insert_default().merged;
        match *purpose {
            RelocationPurpose::Merge { hourly_saving } => merged.insert(element, hourly_saving),
            RelocationPurpose::Return => merged.remove(&element),
        };

        let claim = self.build_claim(*to, places.clone());
        self.claims.insert(*id, PreemptionClaim { is_restart: true, ..claim });
        context.touch(IndexUpdate::Pool(*to));
        Some(())
    }

    /// Moves the run of a requeued `attempt` to the pool of its claim, if the attempt was stopped for that. A gang moves
    /// with its last member.
    pub(super) fn finish_relocation(&mut self, attempt: &Attempt, context: &mut ApplyContext<'_>) {
        if attempt.stopping == Some(StopCause::Economizing)
            && let Some(claim) = self.claim(attempt.slot.run)
        {
            self.move_run(attempt.slot.run, claim.pool, context);
            return;
        }

        // Only a merge chooses a GPU VM for a run without GPUs, so after any other end it waits for its own offers again.
        let id = attempt.slot.run;
        let pool = self.run(id).and_then(|run| self.pool(run.pool));
        if pool.is_some_and(|pool| !self.holds_offer_of(id, pool) && self.may_lodge_in(id, pool))
            && let Some(&(own, _)) = self.list_offer_pools(id).first()
        {
            self.move_run(id, own, context);
        }
    }

    /// Forgets what a merge has saved for the element of an `attempt` that has ended, unless the merge has ended it.
    pub(super) fn end_merge_saving(&mut self, attempt: &Attempt) {
        let is_merged = |run: &Run| run.terms.as_ref().is_some_and(|extras| !extras.merged.is_empty());
        if attempt.stopping != Some(StopCause::Economizing)
            && self.run(attempt.slot.run).is_some_and(is_merged)
            && let Some(extras) = self.runs.get_mut(attempt.slot.run).and_then(|run| run.terms.as_mut())
        {
            extras.merged.remove(&attempt.slot.element);
        }
    }

    /// Queues a run for another pool of its workspace, or returns `None` if it cannot go there. None of its elements may be on
    /// a node, unless it is an array that moves between its offers, the VM sizes among which a serverless run chooses.
    pub(super) fn move_run(&mut self, id: RunId, to: PoolId, context: &mut ApplyContext<'_>) -> Option<()> {
        let run = self.runs.get(id).filter(|run| run.ended.is_none() && run.pool != to)?;
        let from = run.pool;
        let workspace = run.workspace;
        let pool = self.pools.get(&to)?;

        // A serverless run is at home in the pools of all its offers.
        let is_at_home = self.is_offered_to(id, pool);
        let may_span = is_at_home && run.gang().is_none();
        if (run.elements.counts().placed > 0 && !may_span) || run.cancel_requested {
            return None;
        }
        // `require` is 0 unless the run needs certain labels or capacity. All VMs of a pool are alike, so they are checked
        // here. Joined machines are checked at placement.
        let needs_machine = run.terms.as_ref().is_some_and(|extras| extras.require != 0);
        if needs_machine && !self.machines.has_pool(to) && !self.matches_vms(to, id) {
            return None;
        }
        if self.lacks_tools_for(pool, id) {
            return None;
        }
        if !self.may_choose_pool(to) || pool.workspace != workspace || !pool.can_hold(&run.need) {
            return None;
        }

        let name = pool.settings.name.clone();
        // Away from home, the run gets the new pool's defaults. `home_terms` are the settings that it gets back on its return.
        let home_terms = if is_at_home { None } else { self.adopt_terms(id, to, context) };

        // A predicted run time is valid only in the pool that predicted it.
        let forget_predictions = |extras: &mut RunExtras| {
            extras.predicted_time = None;
            extras.ranking_time = None;
        };
        self.change_extras(id, &forget_predictions, context);

        self.pools.get_mut(&to)?.open_runs += 1;
        if let Some(pool) = self.pools.get_mut(&from) {
            pool.open_runs -= 1;
        }
        let run = self.runs.get_mut(id)?;
        run.pool = to;

        // Remember where the run came from, so that it can return to cheaper VMs.
        let extras = run.terms.get_or_insert_default();
        extras.moved_from = if is_at_home { None } else { Some(from) };
        if self.pools.get(&from).is_some_and(|from| from.settings.tier == Tier::LowPriority) {
            extras.cheaper = Some(from);
        }
        if !is_at_home {
            self.record_move(id, from, home_terms);
        }

        // Backfill and the queue's order use times that depend on the pool, so compute them anew.
        self.update_backfill_time(id, context);
        if self.puts_short_first(to) {
            self.set_ranking_time(id);
            context.touch(IndexUpdate::Settings(id, self.run(id)?.demand()));
        }

        // The old pool no longer keeps this run's place in its order, and may only have waited for it to be deleted.
        self.unpin_run(from, id);
        context.touch(IndexUpdate::Moved(id, from));
        context.event(What::Moved { run: id, pool: name });
        self.drop_pool_if_empty(from, context);
        Some(())
    }
}
