//! Backfills a user's runs by their time limits after one of them has exceeded its expected time.
//!
//! No run is stopped at its expected time, so understating it would otherwise be a free way past every reservation.

use super::{ApplyContext, State};
use crate::access::principal;
use crate::ids::{FNV_OFFSET, PoolId, RunId, fnv1a};
use crate::state::runs::Attempt;
use crate::time::Millis;

/// The time after an overrun during which the user's new runs are backfilled by their time limits.
const PENALTY_PERIOD: Millis = Millis::seconds(7 * 24 * 3600);
/// An attempt may exceed its expected time by a tenth, and at least by this time.
const MIN_TOLERANCE: Millis = Millis::seconds(10);

fn build_key(pool: PoolId, owner: &str) -> (PoolId, u64) {
    (pool, fnv1a(FNV_OFFSET, principal::user_of(owner).as_bytes()))
}

impl State {
    /// Returns how much longer the new runs of `owner` in `pool` are backfilled by their time limits, if they are.
    pub(crate) fn find_overrun_penalty(&self, pool: PoolId, owner: &str, now: Millis) -> Option<Millis> {
        Some(self.overruns.get(&build_key(pool, owner))?.since(now)).filter(|left| left.0 > 0)
    }

    /// Returns the time limit of a run if its pool limits its time, and the run is expected to take less.
    fn find_limit_beyond_estimate(&self, id: RunId) -> Option<Millis> {
        self.find_limits_of(id)?.time?;
        let expected = self.run(id)?.expected_time();
        self.settings(id)?.find_time_limit().filter(|limit| *limit > expected)
    }

    /// Returns whether `attempt` has exceeded its expected time at `now`, and its owner has no penalty yet.
    pub(crate) fn is_new_overrun(&self, attempt: &Attempt, now: Millis) -> bool {
        let id = attempt.slot.run;
        self.run(id).is_some_and(|run| {
            let expected = run.expected_time();
            now.since(attempt.placed).since(expected) > Millis(expected.0 / 10).max(MIN_TOLERANCE)
                && self.find_limit_beyond_estimate(id).is_some()
                && self.find_overrun_penalty(run.pool, self.owner(id), now).is_none()
        })
    }

    /// Starts the penalty of the owner of `attempt` if that is due, and returns whether it was.
    pub(super) fn record_overrun(&mut self, attempt: &Attempt, context: &mut ApplyContext<'_>) -> bool {
        let Some(run) = self.run(attempt.slot.run) else { return false };
        if !self.is_new_overrun(attempt, self.now) {
            return false;
        }
        let key = build_key(run.pool, self.owner(attempt.slot.run));

        let expired = self.overruns.iter().filter(|(_, until)| **until <= self.now);
        for expired in Vec::from_iter(expired.map(|(key, _)| key)) {
            self.overruns.remove(&expired);
        }
        self.overruns.insert(key, self.now.after(PENALTY_PERIOD));

        let open = self.runs.iter().filter(|(_, run)| run.ended.is_none());
        let own = open.filter(|(id, run)| build_key(run.pool, self.owner(*id)) == key);
        for id in Vec::from_iter(own.map(|(id, _)| id)) {
            self.update_backfill_time(id, context);
        }
        true
    }

    /// Decides again whether the run `id` is backfilled by its time limit.
    pub(super) fn update_backfill_time(&mut self, id: RunId, context: &mut ApplyContext<'_>) {
        if self.overruns.is_empty() {
            return;
        }
        let Some(run) = self.run(id) else { return };
        let penalty = self.find_overrun_penalty(run.pool, self.owner(id), self.now);
        let time = if penalty.is_some() { self.find_limit_beyond_estimate(id) } else { None };
        if time != run.backfill_time() {
            self.change_extras(id, &|extras| extras.backfill_time = time, context);
        }
    }
}
