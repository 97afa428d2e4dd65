//! Finds the ended runs that are beyond a retention.

use super::State;
use crate::ids::RunId;
use crate::time::{Millis, WallMicros};

impl State {
    /// Lists the runs that have ended `max_age` before `now`, or before the newest `max_count`, with the times of their
    /// ends and the oldest first. Children are left out, because they are removed with their tree.
    pub fn list_due_runs(
        &self,
        max_age: Millis,
        max_count: u64,
        now: Millis,
    ) -> impl Iterator<Item = (Millis, RunId)> {
        let surplus = (self.runs.count_ended() as u64).saturating_sub(max_count);
        let ended = (0..).zip(self.runs.ended());
        let due = ended.take_while(move |(at, (ended, _))| *at < surplus || ended.after(max_age) <= now);
        due.map(|(_, ended)| ended).filter(|(_, run)| self.trees.parent(*run).is_none())
    }

    /// Returns `true` if a client has requested that `run`, or one of its descendants, be kept beyond the time `wall`.
    pub fn is_kept(&self, run: RunId, wall: WallMicros) -> bool {
        let until = self.settings(run).and_then(|settings| settings.keep_until);
        until.is_some_and(|until| until > wall) || self.trees.children(run).any(|run| self.is_kept(run, wall))
    }
}
