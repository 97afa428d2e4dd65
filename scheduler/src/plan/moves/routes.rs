//! Lists the pools to which a waiting run may fall back, and from when.

use super::deadlines::behind_at;
use crate::ids::{PoolId, RunId};
use crate::mutants::{self, Mutant};
use crate::plan::pass::PlanInput;
use crate::policy::Band;
use crate::resources::Tier;
use crate::state::State;
use crate::state::pools::Pool;
use crate::state::runs::Run;
use crate::time::Millis;
use std::collections::BTreeMap;

/// A pool to which a run may move.
#[derive(Clone, Copy)]
pub(super) struct FallbackRoute<'a> {
    pub(super) to: (PoolId, &'a Pool),
    /// The earliest time at which the run may move to the pool.
    pub(super) due: Millis,
}

/// A lookup of the pools to which runs may move. It caches each pool's fallbacks, so that their names are resolved only
/// once.
pub(super) struct Routes<'a> {
    state: &'a State,
    now: Millis,
    fallbacks: BTreeMap<PoolId, Vec<(PoolId, &'a Pool)>>,
}

impl<'a> Routes<'a> {
    pub(super) fn new(input: &PlanInput<'a>) -> Routes<'a> {
        Routes { state: input.state, now: input.now, fallbacks: BTreeMap::new() }
    }

    /// Returns the existing fallbacks of the pool `id`, in order of preference.
    pub(super) fn find_fallbacks(&mut self, id: PoolId) -> &[(PoolId, &'a Pool)] {
        let state = self.state;
        self.fallbacks.entry(id).or_insert_with(|| {
            let Some(pool) = state.pool(id) else { return Vec::new() };
            let names = pool.settings.policy.fallbacks.iter();
            names.filter_map(|name| state.find_pool(pool.workspace, name)).collect()
        })
    }

    /// Returns the routes of `run` in order of preference: its home pool, the fallbacks of its home pool, and the
    /// fallbacks of its current pool.
    pub(super) fn find(&mut self, id: RunId, run: &Run) -> Vec<FallbackRoute<'a>> {
        let state = self.state;
        let mut routes = Vec::new();
        if let Some(home) = state.home_pool(id) {
            routes.extend(state.pool(home).map(|pool| FallbackRoute { to: (home, pool), due: Millis(0) }));
            routes.extend(self.list_fallbacks(home, id, run));

            // The deadline and eviction rules chose the tier of such a run, so returning home must not change that
            // tier.
            let tier = state.pool(run.pool).map(|pool| pool.settings.tier);
            let keeps_tier = run.is_timed() || run.is_tired();
            routes.retain(|route| !keeps_tier || Some(route.to.1.settings.tier) == tier);
        }

        // If the home pool and the current pool share a fallback, keep the home pool's route and its delay.
        let further = self.list_fallbacks(run.pool, id, run);
        let known: Vec<PoolId> = routes.iter().map(|route| route.to.0).collect();
        routes.extend(further.into_iter().filter(|route| !known.contains(&route.to.0)));
        routes.retain(|route| route.to.0 != run.pool);
        routes
    }

    fn list_fallbacks(&mut self, pool: PoolId, id: RunId, run: &Run) -> Vec<FallbackRoute<'a>> {
        let state = self.state;
        let now = self.now;
        let all = self.find_fallbacks(pool);
        // A run that is on schedule for its deadline waits for a low-priority VM.
        let is_on_schedule = behind_at(run, all).is_some_and(|until| until > now);
        let due = waiting_since(run).after(fallback_delay(state, pool));
        let suitable = find_suitable(state, id, all).into_iter();
        let allowed = suitable.filter(|(_, pool)| !is_on_schedule || pool.settings.tier == Tier::LowPriority);
        allowed.map(|to| FallbackRoute { to, due }).collect()
    }
}

/// Returns the time that a run must wait before it may use the fallbacks of `pool`.
pub(super) fn fallback_delay(state: &State, pool: PoolId) -> Millis {
    if mutants::is(Mutant::FallBackEarly) {
        return Millis(0);
    }
    state.pool_options(pool).fallback_after
}

/// Returns the time at which the current wait of `run` started. A promotion resets `waits_since`, but must not restart
/// the fallback delay.
pub(super) fn waiting_since(run: &Run) -> Millis {
    if run.band > Band::of(run.priority) { run.queued } else { run.waits_since }
}

/// Returns the fallbacks in `all` that suit `run`. Before machine version 8, runs with other needs add their sizes to the
/// fallbacks of a serverless pool.
fn find_suitable<'a>(state: &State, run: RunId, all: &[(PoolId, &'a Pool)]) -> Vec<(PoolId, &'a Pool)> {
    let suitable = state.settings(run).map_or(&[][..], |settings| &settings.suitable_pools);
    let suits =
        |(id, pool): &(PoolId, &Pool)| suitable.is_empty() || !pool.is_serverless() || suitable.contains(id);
    all.iter().copied().filter(suits).collect()
}
