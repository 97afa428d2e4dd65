//! Predicts how long a run takes from its owner's recent runs.
//!
//! The mean of an owner's last two runs is nearly as good as a learned model (Tsafrir et al., "Backfilling Using
//! System-Generated Predictions Rather than User Runtime Estimates", TPDS 2007). Runs with the same request (resources,
//! members and expected time) are better predictors still.

use super::State;
use super::runs::Run;
use crate::access::principal;
use crate::ids::{FNV_OFFSET, PoolId, RunId, fnv1a};
use crate::page_map::PageMap;
use crate::policy::Backfill;
use crate::resources::Resources;
use crate::time::Millis;
use serde::{Deserialize, Serialize};

/// The number of run times that are kept for one owner in one pool.
const RUNS_KEPT: usize = 16;
/// The maximum number of pairs of a pool and an owner for which run times are kept. A new pair replaces the least
/// recently updated one.
const OWNERS_KEPT: usize = 4096;
/// The number of run times that a prediction averages.
const RUNS_AVERAGED: usize = 2;

/// The recent run times by pool and by a hash of the owner's name.
pub(crate) type RunTimesByOwner = PageMap<(PoolId, u64), RecentRunTimes>;

/// The recent run times of one owner in one pool.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct RecentRunTimes {
    updated: Millis,
    /// A hash of what each run requested, with the time that the run took. The newest is last.
    runs: Vec<(u64, Millis)>,
}

impl RecentRunTimes {
    fn average(&self, is_wanted: &dyn Fn(u64) -> bool) -> Option<Millis> {
        let newest = self.runs.iter().rev().filter(|(request, _)| is_wanted(*request)).take(RUNS_AVERAGED);
        let (count, sum) =
            newest.fold((0, 0), |(count, sum), (_, time)| (count + 1, time.0.saturating_add(sum)));
        sum.checked_div(count).map(Millis)
    }
}

fn hash_request(run: &Run) -> u64 {
    let Resources { vcpu, memory_mib, gpu_milli } = run.need.on(&Resources::default());
    let parts =
        [vcpu.into(), memory_mib, gpu_milli.into(), run.demand().members.into(), run.expected_time().0];
    fnv1a(FNV_OFFSET, parts.map(u64::to_le_bytes).as_flattened())
}

impl Run {
    /// Returns the time that the job states, or its time limit if its owner has recently understated a run.
    pub(crate) fn find_stated_time(&self) -> Millis {
        self.backfill_time().unwrap_or(self.expected_time())
    }

    /// Returns the duration by which a pool with `short_first` ranks the run, or `None` in other pools. It is
    /// `Millis::NEVER` if nothing is known.
    pub(crate) fn find_ranking_time(&self) -> Option<Millis> {
        let time = self.terms.as_ref()?.ranking_time?.min(self.find_stated_time());
        let served = self.service().served;
        Some(if time == Millis::NEVER && served.0 > 0 { served } else { time.max(served) })
    }
}

impl State {
    /// Returns whether a pool backfills by predicted run times.
    pub(crate) fn predicts_run_times(&self, pool: PoolId) -> bool {
        self.pool(pool).is_some_and(|pool| pool.settings.policy.backfill == Backfill::Predicted)
    }

    /// Returns whether a pool ranks its runs by predicted run times.
    pub(crate) fn puts_short_first(&self, pool: PoolId) -> bool {
        self.pool_options.get(&pool).is_some_and(|options| options.short_first)
    }

    /// Returns whether a pool keeps the run times of its users.
    pub(crate) fn learns_run_times(&self, pool: PoolId) -> bool {
        self.predicts_run_times(pool) || self.puts_short_first(pool)
    }

    /// Sets the time by which a run is ranked in its pool. The caller must update the index.
    pub(super) fn set_ranking_time(&mut self, id: RunId) {
        let is_ranked = self.run(id).is_some_and(|run| self.puts_short_first(run.pool));
        let time = if is_ranked { Some(self.predict_run_time(id).unwrap_or(Millis::NEVER)) } else { None };
        if let Some(run) = self.runs.get_mut(id).filter(|run| is_ranked || run.terms.is_some()) {
            run.terms.get_or_insert_default().ranking_time = time;
        }
    }

    /// Returns the run `id` with the key of its owner's run times, or `None` if its pool makes no predictions.
    fn find_predicted_run(&self, id: RunId) -> Option<(&Run, (PoolId, u64))> {
        let run = self.run(id).filter(|run| self.learns_run_times(run.pool))?;
        Some((run, (run.pool, fnv1a(FNV_OFFSET, principal::user_of(self.owner(id)).as_bytes()))))
    }

    /// Predicts how long an element of a run takes. Returns `None` if no run of its owner has ended in its pool.
    pub(super) fn predict_run_time(&self, id: RunId) -> Option<Millis> {
        let (run, key) = self.find_predicted_run(id)?;
        let recent = self.run_times.get(&key)?;
        let request = hash_request(run);
        let mean = recent.average(&|other| other == request).or_else(|| recent.average(&|_| true))?;
        Some(mean.max(Millis::seconds(1)))
    }

    /// Records that an element of the run `id` has taken `time`, for later predictions.
    pub(super) fn learn_run_time(&mut self, id: RunId, time: Millis) {
        let Some((run, key)) = self.find_predicted_run(id) else { return };
        let request = hash_request(run);

        if self.run_times.len() >= OWNERS_KEPT
            && !self.run_times.contains(&key)
            && let Some((quietest, _)) = self.run_times.iter().min_by_key(|(_, recent)| recent.updated)
        {
            self.run_times.remove(&quietest);
        }

        let mut runs = self.run_times.get(&key).map(|recent| recent.runs.clone()).unwrap_or_default();
        runs.drain(..runs.len().saturating_sub(RUNS_KEPT - 1));
        runs.push((request, time));
        self.run_times.insert(key, RecentRunTimes { updated: self.now, runs });
    }
}
