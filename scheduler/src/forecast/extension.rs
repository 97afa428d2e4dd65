//! Checks that more time for a running run breaks no promise that it started on.

use super::fork::{Fork, IndexedFork};
use crate::command::ClientCommand;
use crate::duration::format_span;
use crate::ids::{PoolId, RunId};
use crate::index::Rank;
use crate::job::RunSetting;
use crate::plan::{self, PoolShares, ReservedNodes};
use crate::state::quota::Now;
use crate::time::Millis;
use std::collections::BTreeSet;

impl Fork {
    /// Returns the reason to refuse the `changes` that `user` requests for the run `id`, if they give it more time although
    /// its budget is used up, or would delay the reservation of a run that it overtook by backfill. `None` means no
    /// objection.
    pub(crate) fn refuse_extension(&self, id: RunId, changes: &[RunSetting], user: &str) -> Option<String> {
        let state = &self.state;
        let run = state.run(id)?;
        let pool = state.pool(run.pool)?;
        if state.is_exempt(user, &pool.settings.workspace) {
            return None;
        }

        // Only a running run is checked. Its attempt that started last has the most time left.
        let attempts = run.elements.placed().filter_map(|(_, fence)| state.attempt(fence));
        let newest =
            attempts.filter(|attempt| attempt.stopping.is_none()).max_by_key(|attempt| attempt.placed)?;

        // Find the changes that give the run more time. A time limit of 0 means that there is none.
        let or_never = |limit: Millis| if limit.0 == 0 { Millis::NEVER } else { limit };
        let limit = state.settings(id)?.find_time_limit().map_or(run.expected_time(), or_never);
        let mut longer_limit = None;
        let mut longer_estimate = None;
        for change in changes {
            if let RunSetting::TimeLimit(new) = change {
                let new = or_never(*new);
                longer_limit = (new > limit).then_some(new);
            } else if let RunSetting::ExpectedTime(new) = change {
                let new = new.unwrap_or(Millis::NEVER);
                longer_estimate = (new > run.expected_time()).then_some(new);
            }
        }
        let time = longer_limit.max(longer_estimate)?;

        // A longer time limit needs something left in each budget that the run is charged to. `subject` names the run's
        // accounts, `holding` is what it holds, and a meter counts one resource for such accounts.
        let (subject, holding) = state.find_charge(newest)?;
        let now = Now { time: self.now, wall: self.wall };
        let meters = state
            .run_quota()
            .list_meters(&pool.settings)
            .filter(|meter| meter.measure(&subject, &[holding]) > 0);
        let spent =
            meters.flat_map(|meter| meter.list_budgets_left(&subject, now)).find(|(_, left)| *left == 0);
        if longer_limit.is_some()
            && let Some((key, _)) = spent
        {
            return Some(format!(
                "the budget for {key} is used up, so the run gets no more time; ask an operator"
            ));
        }

        // Reservations are protected only where the pool limits the time of runs. A time beyond that limit needs no objection
        // here, because `apply` refuses it with a better reason.
        let max_time = state.find_limits_of(id)?.time?;
        if longer_limit > Some(max_time) {
            return None;
        }

        let delayed = self.find_delayed_reservation(id, newest.placed, time)?;
        Some(format!(
            "it started ahead of run {}, and more time would delay that run, which is due in {}; ask for a time that \
             ends before then, or ask an operator",
            state.run(delayed.run)?.name,
            format_span(delayed.from.since(self.now).0)
        ))
    }

    /// Returns the reservation of a run that the run `id` overtook when it started at `started`, if that reservation would
    /// begin later should `id` take `time` in all. It compares two plans, with and without the extension.
    fn find_delayed_reservation(&self, id: RunId, started: Millis, time: Millis) -> Option<ReservedNodes> {
        let state = &self.state;
        let run = state.run(id)?;
        let pool = state.pool(run.pool)?;

        // Extend the run on a copy. A deadline would refuse the longer expected time, although the run may take that long.
        let mut extended = self.clone();
        extended.state.runs.get_mut(id)?.terms.get_or_insert_default().deadline = None;
        let extension = ClientCommand::SetRun {
            workspace: pool.settings.workspace.clone(),
            run: run.name.to_string(),
            settings: vec![RunSetting::TimeLimit(time), RunSetting::ExpectedTime(Some(time))],
        };
        extended.apply_request(extension).ok()?;
        let after = list_reservations(extended, run.pool);
        let before = list_reservations(self.clone(), run.pool);

        // A run was overtaken if it was waiting at `started` and stood ahead in the queue. The fair shares of that moment are
        // unknown, so it is enough to be ahead either by rank, which ignores shares, or by the present shares.
        let input = self.plan_input();
        let shares = PoolShares::new(&input, pool);
        // The planner lets the run with the first reservation keep its turn ("pins" it). That may have happened after
        // `started`, so it is ignored here.
        let no_pinned_run = None;
        let was_overtaken = |other_id: RunId| {
            let Some(other) = state.run(other_id) else { return false };
            other.queued <= started
                && (Rank::of(other_id, other, &pool.settings) < Rank::of(id, run, &pool.settings)
                    || shares.is_ahead_given(other_id, id, no_pinned_run))
        };

        // A reservation without a known start cannot be delayed. Any other is, unless the second plan has it as early.
        let is_delayed = |reservation: &ReservedNodes| {
            reservation.from != Millis::NEVER
                && !after.iter().any(|later| later.run == reservation.run && later.from <= reservation.from)
        };
        before.into_iter().find(|reservation| was_overtaken(reservation.run) && is_delayed(reservation))
    }
}

fn list_reservations(fork: Fork, pool: PoolId) -> Vec<ReservedNodes> {
    let mut present = IndexedFork::of(fork);
    plan::plan_unrehearsed(&present.fork.plan_input(), &mut present.index, &BTreeSet::from([pool])).kept
}
