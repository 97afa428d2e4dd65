//! Computes the earliest and latest start of a run that waits behind runs of unknown duration.

use super::estimate::{Estimate, EstimateEffort, UnknownStart, estimate_with, reaches};
use super::expected_durations::{LikelyDurations, UnknownEnds};
use super::fork::IndexedFork;
use super::run_time_distribution::UnknownDuration;
use super::simulation::Simulation;
use super::wording::list_runs;
use super::workspace_view::run_name;
use crate::duration::format_span;
use crate::ids::RunId;
use crate::sorting::CompactSort;
use crate::time::Millis;
use serde::{Deserialize, Serialize};

/// The maximum number of runs of unknown duration that are tested as the cause of the wait.
const CAUSES: usize = 8;
/// The maximum number of runs of unknown duration that a range names.
const NAMED: usize = 3;
/// The number of futures that are simulated for each bound of the range if durations are drawn at random.
const FUTURES: u64 = 3;

/// The time range in which a run is expected to start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartRange {
    /// The milliseconds until the run starts if all runs of unknown duration end immediately.
    pub earliest_ms: u64,
    /// The milliseconds until the run starts if the runs of unknown duration never end, or `None` if the run does not
    /// start in that case.
    pub latest_ms: Option<u64>,
    /// The runs of unknown duration that determine when the run starts. Runs of other workspaces are not named.
    pub depends_on: Vec<String>,
    /// The reason why the duration of the first run in `depends_on` is unknown.
    pub unknown: Option<UnknownDuration>,
    /// Whether the start depends on the domains in which the provider creates nodes.
    #[serde(default)]
    pub depends_on_domains: bool,
    /// Whether `latest_ms` is notably later because runs that are stopped may use their whole grace period.
    #[serde(default)]
    pub depends_on_grace: bool,
    /// Whether `latest_ms` is `None` only because a yield, a move, a wrong prediction or a booking may let another run
    /// go first.
    #[serde(default)]
    pub may_be_overtaken: bool,
    /// Whether the start follows from the time limits or expected times of other runs, and not from earlier runs.
    #[serde(default)]
    pub follows_stated_time: bool,
}

impl StartRange {
    /// Creates the range for an `estimate` that depends on no run of unknown duration. Returns `None` if the estimate
    /// has no start time.
    pub(super) fn from_estimate(estimate: &Estimate) -> Option<StartRange> {
        let earliest_ms = estimate.earliest_ms.or(estimate.p50_ms)?;
        Some(StartRange { earliest_ms, latest_ms: estimate.p90_ms, ..StartRange::default() })
    }

    /// Formats `estimate` as a sentence that also states what the start depends on.
    pub(super) fn sentence(&self, estimate: &Estimate) -> String {
        // `unknown` is why the duration of a run in `depends_on` is unknown. Without such a run, the estimate itself is
        // stated.
        let Some(unknown) = self.unknown else { return self.qualify(estimate) };

        let runs: Vec<&str> = self.depends_on.iter().map(String::as_str).collect();
        let is_single = runs.len() == 1;
        let runs = list_runs(&runs);

        if let Some(latest) = self.latest_ms {
            let end = if is_single { "ends" } else { "end" };
            return format!(
                "it should start in {} at the latest, sooner if {runs} {end}",
                format_span(latest)
            );
        }

        // There is no latest start. The median is stated only if the other run merely gives no time, and the median is over a
        // second after the earliest start. Otherwise the sentence has only the earliest.
        let start = match (unknown, estimate.p50_ms) {
            (UnknownDuration::NotStated, Some(median)) if median > self.earliest_ms + 1000 => {
                format!("it should start in about {}, but it may take much longer", format_span(median))
            }
            _ if self.earliest_ms < 1000 => "it may start at any moment, or take much longer".to_owned(),
            _ => format!(
                "it starts in {} at the earliest, and may take much longer",
                format_span(self.earliest_ms)
            ),
        };

        let why = match (unknown, is_single) {
            (UnknownDuration::NotStated, true) => {
                "which does not say how long it takes (`tidegate.expected_time`)"
            }
            (UnknownDuration::NotStated, false) => {
                "which do not say how long they take (`tidegate.expected_time`)"
            }
            (UnknownDuration::LongerThanAll, true) => {
                "which has run longer than every run before it on its pool"
            }
            (UnknownDuration::LongerThanAll, false) => "which have run longer than the runs before them",
            (UnknownDuration::Late, true) => "which has run longer than its `tidegate.expected_time`",
            (UnknownDuration::Late, false) => "which have run longer than their `tidegate.expected_time`",
        };
        format!("{start}: it waits for {runs}, {why}")
    }

    /// Formats an `estimate` that depends on no run of unknown duration, with the assumption on which it rests.
    fn qualify(&self, estimate: &Estimate) -> String {
        if self.depends_on_grace
            && let Some(latest) = self.latest_ms
        {
            let latest = format_span(latest);
            return format!(
                "{estimate}, or in {latest} if the runs that are stopped use their whole grace period"
            );
        }
        if self.may_be_overtaken {
            return format!("{estimate}, unless other runs go first");
        }
        if self.is_open() && self.depends_on_domains {
            return format!("{estimate}: the provider decides whether its nodes are near each other");
        }

        // The durations were sampled from the pool's history, which may not resemble the current runs.
        let is_sampled = estimate.futures > 1 && estimate.p90_ms.is_some();
        if is_sampled && !self.depends_on_domains && !self.follows_stated_time {
            return format!("{estimate}, if the runs before it take as long as earlier ones on their pool");
        }
        estimate.to_string()
    }

    /// Returns `true` if the range has no latest start.
    pub(super) fn is_open(&self) -> bool {
        self.latest_ms.is_none()
    }
}

/// Estimates when `run` starts, and computes the range of its start, allowing for any runs of unknown duration that
/// affect it.
pub(super) fn estimate_range(
    present: &IndexedFork,
    run: RunId,
    effort: EstimateEffort,
) -> (Estimate, Option<StartRange>) {
    let mut durations = LikelyDurations::of(present, run);
    let mut estimate = estimate_with(present, run, effort, &mut durations);

    // Search for bounds only if the estimate had to guess, and the run can start at all.
    let is_unknown = !durations.unknown.is_empty() || durations.guessed_domain;
    let could_start = estimate.p50_ms.is_some()
        || matches!(estimate.unsure, Some(UnknownStart::Ends | UnknownStart::Far { .. }));
    durations.unknown.clear();
    let search = RangeSearch { present, run, effort, durations: &durations };
    let range = if is_unknown && could_start { search.range() } else { None };
    if range.as_ref().is_some_and(StartRange::is_open) {
        estimate.p90_ms = None;
    }

    let range = range.or_else(|| StartRange::from_estimate(&estimate));
    let follows_stated_time = follows_stated_time(present, run, &estimate);
    let range = range.map(|range| StartRange { follows_stated_time, ..search.allow_for_grace(range) });
    (estimate, range)
}

/// Returns `true` if no future starts `run` before an attempt in its pool reaches its stated end, and chance plays no part.
fn follows_stated_time(present: &IndexedFork, run: RunId, estimate: &Estimate) -> bool {
    let state = present.state();
    let find_pool = |run| state.run(run).map(|run| run.pool);
    let Some(start) = estimate.p90_ms else { return false };
    if estimate.earliest_ms != Some(start) {
        return false;
    }

    let before_start = present.now()..=present.now().after(Millis(start));
    state.attempts().any(|(_, attempt)| {
        attempt.stopping.is_none()
            && before_start.contains(&attempt.stated_end())
            && find_pool(attempt.slot.run) == find_pool(run)
    })
}

/// Returns by how much two starts must differ for the difference to be reported, if the later one is in `latest_ms`.
fn find_tolerance_ms(latest_ms: u64) -> u64 {
    (latest_ms / 8).max(2000)
}

/// A search for the bounds of a `StartRange`. It simulates futures that differ only in when runs of unknown duration
/// end.
struct RangeSearch<'a> {
    present: &'a IndexedFork,
    run: RunId,
    effort: EstimateEffort,
    durations: &'a LikelyDurations,
}

/// The outcome of one simulated future.
struct SimulatedFuture {
    /// The time until the run started, or `None` if it did not start.
    start: Option<Millis>,
    unknown: Vec<(RunId, UnknownDuration)>,
    /// Whether a duration was drawn at random from a known distribution, so that another seed gives another future.
    is_random: bool,
}

impl RangeSearch<'_> {
    /// Returns the range of the start, or `None` unless the run is known to start and runs of unknown duration affect
    /// when.
    fn range(&self) -> Option<StartRange> {
        // The latest start is that of the worst future in which the unknown runs never end. It is `None` if any has no start.
        // `follow` simulates one future with a seed. More seeds than the first matter only if a duration was drawn at random.
        let first = self.follow(UnknownEnds::Never, 1);
        let seeds = if first.is_random { FUTURES } else { 1 };
        let mut latest = first.start;
        let mut causes = first.unknown;
        for seed in 2..=seeds {
            let SimulatedFuture { start, unknown, .. } = self.follow(UnknownEnds::Never, seed);
            latest = latest.zip(start).map(|(latest, start)| latest.max(start));
            causes.extend(unknown);
        }

        // The earliest start is that of the best future in which they end at once.
        let earliest = (1..=seeds).filter_map(|seed| self.follow(UnknownEnds::AtOnce, seed).start).min()?;

        // A range is worth stating only if its bounds differ notably. If durations are drawn at random and the start is
        // bounded, the estimate's percentiles already give a range.
        let is_notably_sooner = |start: Millis| match latest {
            Some(latest) => start.after(Millis(find_tolerance_ms(latest.0))) < latest,
            None => true,
        };
        if !is_notably_sooner(earliest) || (first.is_random && latest.is_some()) {
            return None;
        }

        // `causes` are the runs of unknown duration. The end of one can also delay the start, by letting a run that is ahead
        // reserve nodes, so raise the latest start for that. Then name those whose end makes the start notably sooner.
        let causes = self.order_causes(causes);
        let latest = latest.and_then(|latest| self.allow_for_earlier_runs(latest, &causes));
        let causes = self.decisive(causes, &is_notably_sooner);
        let state = self.present.state();
        let names = causes.iter().filter_map(|(run, _)| run_name(state, self.run, *run));

        Some(StartRange {
            earliest_ms: earliest.0,
            latest_ms: latest.map(|latest| latest.0),
            depends_on: names.collect(),
            unknown: causes.first().map(|(_, why)| *why),
            depends_on_domains: self.durations.guessed_domain,
            // The callers fill these in.
            depends_on_grace: false,
            may_be_overtaken: false,
            follows_stated_time: false,
        })
    }

    /// Raises the latest start by the time that stopped runs may take to end. Most of them end within a second.
    fn allow_for_grace(&self, range: StartRange) -> StartRange {
        let Some(latest) = range.latest_ms else { return range };
        if !self.durations.has_stopped {
            return range;
        }

        // Compare two futures that differ only in whether stopped runs use their whole grace period.
        let unknown = if range.unknown.is_some() { UnknownEnds::Never } else { UnknownEnds::AsOthers };
        let mut slow = self.durations.clone();
        slow.uses_grace = true;
        let late = RangeSearch { durations: &slow, ..*self }.follow(unknown, 1).start;
        let early = self.follow(unknown, 1).start;
        let delay = late.zip(early).map_or(0, |(late, early)| late.since(early).0);

        StartRange {
            latest_ms: Some(latest + delay),
            depends_on_grace: delay > find_tolerance_ms(latest),
            ..range
        }
    }

    /// Returns `causes` without duplicates and without the waiting run itself, starting with the runs of the waiting
    /// run's pool.
    fn order_causes(&self, mut causes: Vec<(RunId, UnknownDuration)>) -> Vec<(RunId, UnknownDuration)> {
        let pool_of = |run| self.present.state().run(run).map(|run| run.pool);
        let own = pool_of(self.run);
        causes.retain(|(run, _)| *run != self.run);
        causes.compact_sort_by_key(|(run, _)| (pool_of(*run) != own, *run));
        causes.dedup_by_key(|(run, _)| *run);
        causes
    }

    /// Returns `latest`, raised if the end of one of `causes` can delay the start, or `None` if the run may then not
    /// start at all.
    ///
    /// When a run ends, a run that is ahead in the queue may reserve the nodes on which the waiting run would have
    /// overtaken it.
    fn allow_for_earlier_runs(&self, latest: Millis, causes: &[(RunId, UnknownDuration)]) -> Option<Millis> {
        if self.present.position(self.run).ahead == 0 {
            return Some(latest);
        }

        let mut latest = latest;
        for (cause, _) in causes.iter().take(CAUSES.min(self.effort.futures as usize)) {
            let start = self.follow(UnknownEnds::AtOnceOf(*cause), 1).start?;
            latest = latest.max(start);
        }
        Some(latest)
    }

    /// Returns the `causes` whose end alone makes the run start sooner. If no single cause is enough, returns the
    /// causes in the run's pool.
    fn decisive(
        &self,
        causes: Vec<(RunId, UnknownDuration)>,
        sooner: &dyn Fn(Millis) -> bool,
    ) -> Vec<(RunId, UnknownDuration)> {
        let pool_of = |run| self.present.state().run(run).map(|run| run.pool);
        let own = pool_of(self.run);

        let tried = causes.iter().copied().take(CAUSES.min(self.effort.futures as usize));
        let enough = |cause: &(RunId, UnknownDuration)| {
            self.follow(UnknownEnds::AtOnceOf(cause.0), 1).start.is_some_and(sooner)
        };
        let found: Vec<_> = tried.filter(enough).take(NAMED).collect();
        if !found.is_empty() {
            return found;
        }

        causes.into_iter().filter(|(run, _)| pool_of(*run) == own).take(NAMED).collect()
    }

    fn follow(&self, unknown: UnknownEnds, seed: u64) -> SimulatedFuture {
        let durations = self.durations.seeded(seed).assuming(unknown);
        let mut simulation = Simulation::from(self.present.clone(), durations);
        let started = reaches(&mut simulation, self.run, self.effort.steps / 8) == Some(true);

        let start = if started { Some(simulation.elapsed()) } else { None };
        let outside = simulation.outside_mut();
        SimulatedFuture { start, unknown: std::mem::take(&mut outside.unknown), is_random: outside.is_random }
    }
}
