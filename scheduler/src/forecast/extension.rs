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
    /// Returns the reason to refuse the `changes` that `user` requests for the run `id`, if they extend it although its
    /// budget is used up, or into a reservation that it has passed.
    pub(crate) fn refuse_extension(&self, id: RunId, changes: &[RunSetting], user: &str) -> Option<String> {
        let (state, run) = (&self.state, self.state.run(id)?);
        let pool = state.pool(run.pool).filter(|pool| !state.is_exempt(user, &pool.settings.workspace))?;
        let attempts = run.elements.placed().filter_map(|(_, fence)| state.attempt(fence));
        let newest =
            attempts.filter(|attempt| attempt.stopping.is_none()).max_by_key(|attempt| attempt.placed)?;
        let or_never = |limit: Millis| if limit.0 == 0 { Millis::NEVER } else { limit };
        let limit = state.settings(id)?.find_time_limit().map_or(run.expected_time(), or_never);
        let (mut longer_limit, mut longer_estimate) = (None, None);
        for change in changes {
            if let RunSetting::TimeLimit(new) = change {
                longer_limit = Some(or_never(*new)).filter(|new| *new > limit);
            } else if let RunSetting::ExpectedTime(new) = change {
                longer_estimate = Some(new.unwrap_or(Millis::NEVER)).filter(|new| *new > run.expected_time());
            }
        }
        let time = longer_limit.max(longer_estimate)?;
        let ((subject, holding), now) = (state.find_charge(newest)?, Now { time: self.now, wall: self.wall });
        let meters = state
            .run_quota()
            .list_meters(&pool.settings)
            .filter(|meter| meter.measure(&subject, &[holding]) > 0);
        let spent =
            meters.flat_map(|meter| meter.list_budgets_left(&subject, now)).find(|(_, left)| *left == 0);
        if let Some((key, _)) = spent.filter(|_| longer_limit.is_some()) {
            return Some(format!(
                "the budget for {key} is used up, so the run gets no more time; ask an operator"
            ));
        }
        // A time beyond the pool's limit is refused for that reason when the command is applied.
        state.find_limits_of(id)?.time.filter(|max| longer_limit <= Some(*max))?;
        let delayed = self.find_delayed_reservation(id, newest.placed, time)?;
        Some(format!(
            "it started ahead of run {}, and more time would delay that run, which is due in {}; ask for a time that \
             ends before then, or ask an operator",
            state.run(delayed.run)?.name,
            format_span(delayed.from.since(self.now).0)
        ))
    }

    /// Returns a reservation that the run `id` passed at `started`, and that would begin later if the run took `time`.
    fn find_delayed_reservation(&self, id: RunId, started: Millis, time: Millis) -> Option<ReservedNodes> {
        let (state, run, input) = (&self.state, self.state.run(id)?, self.plan_input());
        let pool = state.pool(run.pool)?;
        let shares = PoolShares::new(&input, pool);
        let mut extended = self.clone();
        // A deadline would refuse the longer expected time, although the run may take that long.
        extended.state.runs.get_mut(id)?.terms.get_or_insert_default().deadline = None;
        let settings = vec![RunSetting::TimeLimit(time), RunSetting::ExpectedTime(Some(time))];
        let (workspace, name) = (pool.settings.workspace.clone(), run.name.to_string());
        extended.apply_request(ClientCommand::SetRun { workspace, run: name, settings }).ok()?;
        let after = list_reservations(extended, run.pool);
        list_reservations(self.clone(), run.pool).into_iter().find(|kept| {
            // Shares have changed since the start, so a run counts as passed if it is ahead with or without them. A pin
            // does not count, since it may be newer than the start.
            let was_passed = state.run(kept.run).is_some_and(|other| {
                other.queued <= started
                    && (Rank::of(kept.run, other, &pool.settings) < Rank::of(id, run, &pool.settings)
                        || shares.is_ahead_given(kept.run, id, None))
            });
            was_passed
                && kept.from != Millis::NEVER
                && !after.iter().any(|later| later.run == kept.run && later.from <= kept.from)
        })
    }
}

fn list_reservations(fork: Fork, pool: PoolId) -> Vec<ReservedNodes> {
    let mut present = IndexedFork::of(fork);
    plan::plan(&present.fork.plan_input(), &mut present.index, &BTreeSet::from([pool])).kept
}
