//! Applies moves of runs to other pools.

use super::stops::StopRequest;
use super::{ApplyContext, IndexUpdate, State};
use crate::event::What;
use crate::ids::{Fence, PoolId, RunId};
use crate::message::StopCause;
use crate::resources::Tier;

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

    /// Queues a run for another pool of its workspace. None of its elements may be on a node.
    pub(super) fn move_run(&mut self, id: RunId, to: PoolId, context: &mut ApplyContext<'_>) -> Option<()> {
        let run = self.runs.get(id).filter(|run| run.ended.is_none() && run.pool != to)?;
        if run.elements.counts().placed > 0 || run.cancel_requested {
            return None;
        }
        let from = run.pool;
        let workspace = run.workspace;
        let pool = self.pools.get(&to)?;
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
        let home_terms = self.adopt_terms(id, to, context);
        // A predicted run time is valid only in the pool that predicted it.
        self.change_extras(
            id,
            &|extras| (extras.predicted_time, extras.ranking_time) = (None, None),
            context,
        );
        self.pools.get_mut(&to)?.open_runs += 1;
        if let Some(pool) = self.pools.get_mut(&from) {
            pool.open_runs -= 1;
        }
        let run = self.runs.get_mut(id)?;
        run.pool = to;
        let extras = run.terms.get_or_insert_default();
        extras.moved_from = Some(from);
        if self.pools.get(&from).is_some_and(|from| from.settings.tier == Tier::LowPriority) {
            extras.cheaper = Some(from);
        }
        self.record_move(id, from, home_terms);
        self.update_backfill_time(id, context);
        if self.puts_short_first(to) {
            self.set_ranking_time(id);
            context.touch(IndexUpdate::Settings(id, self.run(id)?.demand()));
        }
        self.unpin_run(from, id);
        context.touch(IndexUpdate::Moved(id, from));
        context.event(What::Moved { run: id, pool: name });
        self.drop_pool_if_empty(from, context);
        Some(())
    }
}
