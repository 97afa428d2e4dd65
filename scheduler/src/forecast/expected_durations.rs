//! The duration models that forecasts use, which predict run times and boot times from what the state records.

use super::boot_times::BootTimes;
use super::duration_model::{DurationModel, RELEASE_TIME, STOP_TIME};
use super::fork::IndexedFork;
use super::run_time_distribution::{RunTimeDistribution, UnknownDuration};
use crate::ids::{NodeId, PoolId, RunId};
use crate::mutants::{self, Mutant};
use crate::policy::Topology;
use crate::state::State;
use crate::state::pools::Pool;
use crate::state::runs::Attempt;
use crate::time::Millis;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum number of runs of unknown duration that are recorded, so that an explanation can name them.
const REMEMBERED: usize = 64;

/// Returns the pool of `run` if the run is a gang that requires all its nodes in one domain, otherwise `None`.
fn single_domain_pool(state: &State, run: RunId) -> Option<PoolId> {
    let run = state.run(run)?;
    run.gang().is_some_and(|gang| gang.topology == Topology::Required).then_some(run.pool)
}

/// Returns the domain of each node in `pool` other than `id`, or `None` if the provider names no domains.
fn collect_known_domains(state: &State, id: NodeId, pool: PoolId) -> Option<Vec<&str>> {
    let others = state.nodes().filter(|(other, node)| *other != id && node.pool == pool && !node.is_coming());
    let domains: Vec<&str> = others.map(|(_, node)| &*node.domain).collect();
    domains.iter().all(|domain| !domain.is_empty()).then_some(domains)
}

/// A duration model in which nodes boot but no attempt ends. A run that starts under this model does not depend on any
/// other run ending.
#[derive(Clone, Copy, Debug, Default)]
pub struct NothingEnds {
    boots: BootTimes,
    /// The pool of the run, if the run needs nodes of one domain.
    single_domain_pool: Option<PoolId>,
}

impl NothingEnds {
    /// Creates the model for a forecast about `run` in the cluster `present`.
    pub fn of(present: &IndexedFork, run: RunId) -> NothingEnds {
        NothingEnds {
            boots: present.fork.boots,
            single_domain_pool: single_domain_pool(present.state(), run),
        }
    }
}

impl DurationModel for NothingEnds {
    fn boots_in(&mut self, state: &State, _: NodeId, pool: &Pool) -> Option<Millis> {
        if state.has_failed(pool) { None } else { Some(self.boots.of(state, pool)) }
    }

    fn ends_in(&mut self, _: &State, _: &Attempt, _: Millis) -> Option<Millis> {
        None
    }

    /// Gives each new node a domain of its own if the run needs a single domain. The provider decides where a new node
    /// is, so no node is assumed to be near another.
    fn domain(&mut self, state: &State, node: NodeId, pool: PoolId) -> Option<String> {
        if self.single_domain_pool != Some(pool) {
            return None;
        }
        let known = collect_known_domains(state, node, pool)?;
        if known.is_empty() { None } else { Some(format!("of {node}")) }
    }
}

/// A duration model in which nodes boot and every attempt ends soon. A run that does not start under this model will
/// not start by waiting.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AllEnds;

impl DurationModel for AllEnds {
    fn boots_in(&mut self, state: &State, _: NodeId, pool: &Pool) -> Option<Millis> {
        Some(BootTimes::default().of(state, pool))
    }

    fn ends_in(&mut self, _: &State, _: &Attempt, _: Millis) -> Option<Millis> {
        Some(Millis::seconds(1))
    }
}

/// The assumption about when attempts of unknown duration end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum UnknownEnds {
    /// The attempts take as long as others in their pool did, and never end if none has ended there.
    #[default]
    AsOthers,
    Never,
    AtOnce,
    /// The attempts of the given run end immediately, and all others never end.
    AtOnceOf(RunId),
    /// Each attempt ends after an hour. This is used to compare two futures in which the same runs start in a different
    /// order.
    AfterAnHour,
}

/// A duration model in which an attempt ends after its run's expected time, or else after a time drawn, with a seed,
/// from recent run times in its pool.
#[derive(Clone, Debug)]
pub struct LikelyDurations {
    /// The distribution of run times in each pool.
    run_times: Arc<BTreeMap<PoolId, RunTimeDistribution>>,
    boots: BootTimes,
    /// The pool of the run, if the run needs nodes of one domain.
    single_domain_pool: Option<PoolId>,
    seed: u64,
    pub(super) unknown_ends: UnknownEnds,
    /// Whether a random number was drawn. If not, every seed gives the same future.
    pub(super) is_random: bool,
    /// The number of attempts that have no known end.
    pub(super) endless: u64,
    /// The number of nodes whose arrival is unknown because the provider has recently refused requests.
    pub(super) refused: u64,
    /// The runs whose duration is unknown, in the order in which the simulation encountered them.
    pub(super) unknown: Vec<(RunId, UnknownDuration)>,
    /// Whether the domain of a new node was guessed for a run that needs nodes of one domain.
    pub(super) guessed_domain: bool,
    /// Whether an attempt that is asked to stop takes its whole grace period.
    pub(super) uses_grace: bool,
    /// Whether any attempt was asked to stop.
    pub(super) has_stopped: bool,
}

impl LikelyDurations {
    /// Creates the model for a forecast about `run`, from the run times and boot times known in `present`.
    pub fn of(present: &IndexedFork, run: RunId) -> LikelyDurations {
        LikelyDurations {
            run_times: Arc::new(RunTimeDistribution::of(present.state(), present.now())),
            boots: present.fork.boots,
            single_domain_pool: single_domain_pool(present.state(), run),
            seed: 0,
            unknown_ends: UnknownEnds::default(),
            is_random: false,
            endless: 0,
            refused: 0,
            unknown: Vec::new(),
            guessed_domain: false,
            uses_grace: false,
            has_stopped: false,
        }
    }

    /// Returns a copy of the model with a different `seed`, to simulate another future.
    #[must_use]
    pub fn seeded(&self, seed: u64) -> LikelyDurations {
        LikelyDurations { seed, ..self.clone() }
    }

    /// Returns a copy of the model with a different assumption about attempts of unknown duration.
    #[must_use]
    pub(super) fn assuming(&self, unknown_ends: UnknownEnds) -> LikelyDurations {
        LikelyDurations { unknown_ends, ..self.clone() }
    }

    /// Returns a pseudo-random number less than `below`, computed with SplitMix64. The number depends only on the seed
    /// and on `of`, so that a run takes equally long in two futures with the same seed.
    fn draw(&mut self, of: (u64, u64), below: u64) -> u64 {
        self.is_random = true;
        let mix = |state: u64| {
            let state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let mixed = (state ^ state >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
            mixed ^ mixed >> 31
        };
        mix(mix(mix(self.seed) ^ of.0) ^ of.1) % below.max(1)
    }

    /// Returns the assumed remaining time of an attempt of unknown duration, or `None` if it is assumed never to end,
    /// and records `run` in `unknown`. `likely` is a guess based on other runs.
    fn assume_remaining_time(
        &mut self,
        run: RunId,
        why: UnknownDuration,
        likely: Option<Millis>,
    ) -> Option<Millis> {
        if self.unknown.len() < REMEMBERED && self.unknown.iter().all(|(known, _)| *known != run) {
            self.unknown.push((run, why));
        }

        let rest = match self.unknown_ends {
            UnknownEnds::AsOthers => likely,
            UnknownEnds::Never => None,
            UnknownEnds::AtOnce => Some(Millis(1)),
            UnknownEnds::AtOnceOf(only) => (only == run).then_some(Millis(1)),
            UnknownEnds::AfterAnHour => Some(Millis::seconds(3600)),
        };
        self.endless += u64::from(rest.is_none());
        rest
    }
}

impl DurationModel for LikelyDurations {
    fn boots_in(&mut self, state: &State, _: NodeId, pool: &Pool) -> Option<Millis> {
        if state.has_failed(pool) {
            self.refused += 1;
            return None;
        }
        Some(self.boots.of(state, pool))
    }

    /// Returns the time from `now` until `attempt` ends, or `None` if it is assumed never to end. Where the duration is
    /// unknown, `assume_remaining_time` records the run, and applies the assumption `self.unknown_ends`. Its last argument is
    /// the best guess, if any, which only the default assumption `AsOthers` uses.
    fn ends_in(&mut self, state: &State, attempt: &Attempt, now: Millis) -> Option<Millis> {
        let soon = Millis::seconds(1);
        let run = attempt.slot.run;

        // An attempt with a stated end is taken at its word until it is overdue.
        let until = attempt.stated_end();
        if until != Millis::NEVER {
            let late = now.since(until);
            return match late.0 {
                // A mutant is a deliberate bug, switched on only to check that the tests find it.
                0 if mutants::is(Mutant::ForecastEarlyEnds) => Some(Millis(until.since(now).0 / 2 + 1)),
                0 => Some(until.since(now).max(Millis(1))),
                // Assume that an overdue attempt needs as much more time as it is already overdue.
                _ => self.assume_remaining_time(run, UnknownDuration::Late, Some(late.max(soon))),
            };
        }

        // Any other attempt takes as long as earlier ones in its pool.
        let time_so_far = now.since(attempt.placed);
        let run_times = Arc::clone(&self.run_times);
        let Some(distribution) = state.node(attempt.node).and_then(|node| run_times.get(&node.pool)) else {
            return self.assume_remaining_time(run, UnknownDuration::NotStated, None);
        };

        // The history may say too little about this attempt. Only the default assumption then still draws from it.
        let unknown = distribution.unknown_after(time_so_far);
        if let Some(why) = unknown
            && self.unknown_ends != UnknownEnds::AsOthers
        {
            return self.assume_remaining_time(run, why, None);
        }

        // Draw a total duration beyond what has run. The draw depends on the element, so that it is the same in all futures
        // with one seed.
        let element = (run.0, attempt.slot.element.into());
        let takes = distribution.draw_duration(time_so_far, |below| self.draw(element, below));
        let rest = takes.since(time_so_far).max(soon);
        match unknown {
            Some(why) => self.assume_remaining_time(run, why, Some(rest)),
            None => Some(rest),
        }
    }

    fn domain(&mut self, state: &State, node: NodeId, pool: PoolId) -> Option<String> {
        if self.single_domain_pool != Some(pool) {
            return None;
        }
        let known = collect_known_domains(state, node, pool)?;
        self.guessed_domain = true;

        // The worst case for the run is a new domain, and the best case the one that has the most nodes.
        let new_domain = || Some(format!("of {node}"));
        match self.unknown_ends {
            UnknownEnds::Never | UnknownEnds::AtOnceOf(_) => new_domain(),
            UnknownEnds::AtOnce => {
                let nodes = |domain: &&str| known.iter().filter(|other| *other == domain).count();
                known.iter().copied().max_by_key(nodes).map(str::to_owned)
            }
            UnknownEnds::AsOthers | UnknownEnds::AfterAnHour if known.is_empty() => None,
            // Draw uniformly between the domain of each other node and a new domain.
            UnknownEnds::AsOthers | UnknownEnds::AfterAnHour => {
                let at = self.draw((u64::MAX, node.0), known.len() as u64 + 1) as usize;
                known.get(at).map(|domain| (*domain).to_owned()).or_else(new_domain)
            }
        }
    }

    fn stops_in(&mut self, _: &State, attempt: &Attempt, now: Millis) -> Millis {
        self.has_stopped = true;
        // The stop request moved the attempt's expected end to the end of its grace period.
        if self.uses_grace { attempt.until.since(now).max(STOP_TIME) } else { STOP_TIME }
    }

    fn gone_in(&self, _: NodeId) -> Millis {
        match self.unknown_ends {
            UnknownEnds::AtOnce => Millis(1),
            _ => RELEASE_TIME,
        }
    }
}
