//! Simulates the same jobs with each policy that can shorten waits, and reports what the policy gains and which users
//! it makes wait longer.

use std::fmt;

use serde::Serialize;
use tidegate_scheduler::policy::Backfill;
use tidegate_scheduler::sorting::CompactSort;
use tidegate_scheduler::time::Millis;

use crate::question::answer::Answer;
use crate::question::baseline::never_start;
use crate::question::effort::{SearchEffort, SearchProgress};
use crate::question::forms::Question;
use crate::question::headline::Headline;
use crate::question::reply::{Inquiry, QuestionFailure};
use crate::question::simulations::is_random;
use crate::question::subject::Subject;
use crate::scenario::{Checkpoints, PlannedPool, Scenario, Seeds};
use crate::study::{Case, MissingTimeLimits, Simulated, SimulatedBy, StudyError, simulate_cases};
use crate::summary::text::{number, span, value};
use crate::summary::{Figure, FigureChange, Group, QueueTimes, Unit, WaitProfile, bands};

/// The fraction of today's mean queue time by which another mean must differ to count as a change.
const MIN_CHANGE: f64 = 0.05;
/// The minimum increase in queue time, in seconds, for a user or team to count as worse off.
const MIN_SECONDS_LOST: f64 = 60.0;
/// The maximum number of worse-off users and teams that a sentence names.
const MAX_NAMES: usize = 3;

/// A setting of a pool that can shorten waits.
#[derive(Clone, Copy)]
struct WaitPolicy {
    /// The key and its value, as written under `tidegate` in a pool file.
    setting: &'static str,
    /// The name of the policy in a table.
    label: &'static str,
    /// What the policy does, as advice.
    advice: &'static str,
    /// Turns the policy on, unless it is on already.
    enable: fn(&mut PlannedPool),
}

const POLICIES: [WaitPolicy; 3] = [
    WaitPolicy {
        setting: "backfill: predicted",
        label: "predicted run times",
        advice: "fill gaps with runs that are predicted to fit",
        enable: |pool| pool.policy.backfill = Backfill::Predicted,
    },
    WaitPolicy {
        setting: "yield_after: 2h",
        label: "long runs give way",
        advice: "let long runs give way after two hours",
        enable: |pool| pool.options.yield_after = pool.options.yield_after.or(Some(Millis::seconds(7200))),
    },
    WaitPolicy {
        setting: "defragment: true",
        label: "runs move to make room",
        advice: "move small runs together to make room for large ones",
        enable: |pool| pool.options.defragments = true,
    },
];

const SHORT_FIRST: WaitPolicy = WaitPolicy {
    setting: "short_first: true",
    label: "short runs first",
    advice: "start short runs first",
    enable: |pool| pool.options.short_first = true,
};

/// The factor by which a recommended policy may raise the 99th percentile of the time in the queue.
const MAX_P99_GROWTH: f64 = 1.1;

/// The effect of applying some settings to all pools. Each figure is the median over the seeds, and times are in
/// seconds.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct PolicyEffect {
    /// The keys under `tidegate` in a pool file, with their values. Empty for the unchanged pools.
    pub settings: Vec<&'static str>,
    /// The mean time in the queue, over all attempts.
    pub queue_mean: f64,
    pub queue_p99: f64,
    pub queue_worst: f64,
    /// The figures of the runs that take up to an hour, or `None` if there are none.
    pub short_runs: Option<QueueTimes>,
    /// The figures of the longer runs, or `None` if there are none.
    pub long_runs: Option<QueueTimes>,
    pub yields: f64,
    pub moves: f64,
    /// The time spent on repeated work and on loading checkpoints, as a fraction of all work.
    pub lost_work: f64,
    /// The users and teams whose runs would spend longer in the queue, those who lose most first.
    pub worse_for: Vec<WorseOff>,
    /// The time in the queue weighted by work, of the largest runs, and of each size.
    pub waits: Option<WaitProfile>,
    /// Whether the answer advises these settings.
    pub is_recommended: bool,
}

/// A user or a team whose mean time in the queue would grow.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct WorseOff {
    /// The kind and name of the user or team, such as `user ann`.
    pub who: String,
    pub today_seconds: f64,
    pub seconds: f64,
}

/// Answers which policies would shorten the waits of today's pools.
pub(in crate::question) fn compare_policies(
    question: &Question,
    inquiry: &Inquiry<'_>,
    subject: &Subject<'_>,
) -> Result<Answer, QuestionFailure> {
    let mut today = inquiry.scenario.clone();
    let mut notes = Vec::new();
    if *today.checkpoints.get_or_insert(Checkpoints::ASSUMED) == Checkpoints::ASSUMED {
        notes.push(subject.workload.describe_saves().to_owned());
    }
    let (unused, used): (Vec<WaitPolicy>, Vec<WaitPolicy>) =
        POLICIES.into_iter().partition(|policy| enable(&today, &[*policy]) != today);
    notes.extend(
        used.iter().map(|policy| format!("All pools have `{}` or the like already.", policy.setting)),
    );
    let mut sets: Vec<&[WaitPolicy]> = std::iter::once(&[][..]).chain(unused.chunks(1)).collect();
    sets.extend((unused.len() > 1).then_some(&unused[..]));
    let (count, yielding) = (sets.len(), [SHORT_FIRST, POLICIES[1]]);
    if enable(&today, &[SHORT_FIRST]) != today {
        sets.push(&yielding[..1]);
        sets.extend((enable(&today, &yielding[1..]) != today).then_some(&yielding[..]));
    }
    let results = simulate_sets(inquiry, subject, &today, &sets)?;
    let measure =
        |(set, result): (&&[WaitPolicy], &Simulated)| PolicyEffect::measure(set, result, &results[0]);
    let mut policies: Vec<PolicyEffect> = sets.iter().zip(&results).map(measure).collect();
    let best = choose_policy(&policies);
    policies[best].is_recommended = best > 0;
    let gain_of_time_limits = try_time_limits(inquiry, subject, &today, &results[0], &results[best])?;
    if subject.workload.jobs.iter().all(|job| job.user.is_none()) {
        notes.push(
            "No run names a user, so run times are predicted as if one user had submitted all.".to_owned(),
        );
    }
    Ok(Answer {
        question: question.clone(),
        sentence: String::new(),
        headline: Headline::default(),
        purchases: Vec::new(),
        is_overloaded: false,
        gain_of_time_limits,
        caveats: policies.iter().map(PolicyEffect::to_string).chain(notes).collect(),
        curve: Vec::new(),
        curve_shows: String::new(),
        window_seconds: subject.seconds(),
        window: subject.window,
        never_start: never_start(subject),
        targets: Vec::new(),
        best: None,
        why_none: None,
        one_less: None,
        today: None,
        others: Vec::new(),
        owning: Vec::new(),
        notes: Vec::new(),
        simulations: results.iter().map(|result| result.seeds.len() as u32).sum(),
        ended_early: 0,
        is_complete: true,
        more_policies: policies[count..].to_vec(),
        policies: policies[..count].to_vec(),
        servers: Vec::new(),
    })
}

fn enable(today: &Scenario, policies: &[WaitPolicy]) -> Scenario {
    let mut changed = today.clone();
    for policy in policies {
        changed.pools.iter_mut().for_each(policy.enable);
    }
    changed
}

fn build_case(inquiry: &Inquiry<'_>, scenario: Scenario) -> Case {
    Case { name: String::new(), by: SimulatedBy::Tidegate, scenario, jobs: inquiry.jobs.clone() }
}

/// Simulates today's pools with each set of policies, all with the same seeds.
fn simulate_sets(
    inquiry: &Inquiry<'_>,
    subject: &Subject<'_>,
    today: &Scenario,
    sets: &[&[WaitPolicy]],
) -> Result<Vec<Simulated>, QuestionFailure> {
    let cases = Vec::from_iter(sets.iter().map(|set| build_case(inquiry, enable(today, set))));
    let effort = SearchEffort::new(&subject.workload.jobs, today.seeds.count, inquiry.threads, inquiry.watch);
    let count = if is_random(today) || inquiry.jobs.differ_by_seed() { effort.seeds_of_others } else { 1 };
    let all = f64::from(count) * cases.len() as f64;
    let watch = |part: f64| (inquiry.watch)(SearchProgress { done: part * all, left: (1.0 - part) * all });
    require_complete(simulate_cases(&cases, Seeds { count, ..today.seeds }, inquiry.threads, &watch))
}

fn require_complete(results: Result<Vec<Simulated>, StudyError>) -> Result<Vec<Simulated>, QuestionFailure> {
    match results {
        Ok(results) if results.iter().all(|result| result.is_complete) => Ok(results),
        Ok(_) => Err(QuestionFailure::Stopped),
        Err(StudyError::ClusterSimulation { error, .. }) => Err(error.into()),
        Err(StudyError::Jobs(error)) => Err(error.into()),
    }
}

/// Simulates the first seed of today's pools with time limits, if many jobs have none. Returns a sentence if that gains
/// something. `best` is the result of the advised policy.
fn try_time_limits(
    inquiry: &Inquiry<'_>,
    subject: &Subject<'_>,
    scenario: &Scenario,
    today: &Simulated,
    best: &Simulated,
) -> Result<Option<String>, QuestionFailure> {
    let case = build_case(inquiry, scenario.clone());
    let Some(case) = MissingTimeLimits::of(&case, subject.workload).and_then(|missing| missing.case(today))
    else {
        return Ok(None);
    };
    let watch = |_| (inquiry.watch)(SearchProgress { done: 1.0, left: 0.0 });
    let results = require_complete(simulate_cases(&[case], Seeds { count: 1, ..scenario.seeds }, 1, &watch))?;
    let means = [&results[0], today, best].map(|result| result.queue_times.first().map(|times| times.mean));
    let [Some(with_limits), Some(today), Some(best)] = means else { return Ok(None) };
    if today - with_limits <= MIN_CHANGE * today {
        return Ok(None);
    }
    Ok(Some(format!(
        "Time limits would gain {}: if all runs stated twice their run time, they would spend {} in the queue on average, with today's settings.",
        if with_limits < best { "more" } else { "something too" },
        span(with_limits)
    )))
}

/// Returns the index of the fewest settings that come close to the shortest mean queue time. `effects[0]` must be the
/// effect of today's pools.
fn choose_policy(effects: &[PolicyEffect]) -> usize {
    let today = effects[0].queue_mean;
    let is_safe =
        |effect: &PolicyEffect| effect.queue_p99 <= effects[0].queue_p99 * MAX_P99_GROWTH + MIN_SECONDS_LOST;
    let safe = || effects.iter().enumerate().filter(|(_, effect)| is_safe(effect));
    let shortest = safe().map(|(_, effect)| effect.queue_mean).fold(today, f64::min);
    let near = safe().filter(|(_, effect)| effect.queue_mean - shortest <= MIN_CHANGE * today);
    let best = near.min_by(|(_, one), (_, other)| {
        one.settings.len().cmp(&other.settings.len()).then(one.queue_mean.total_cmp(&other.queue_mean))
    });
    best.map_or(0, |(at, _)| at)
}

impl PolicyEffect {
    fn measure(policies: &[WaitPolicy], simulated: &Simulated, today: &Simulated) -> PolicyEffect {
        let (before, after) = (bands(&today.figures), bands(&simulated.figures));
        let find_loss = |group: &Group| {
            let today_seconds = before.get(group)?.get(&Figure::QueueMean)?.p50;
            let seconds = after.get(group)?.get(&Figure::QueueMean)?.p50;
            let change = FigureChange::of(Figure::QueueMean, group, &today.figures, &simulated.figures)?;
            let is_worse = change.difference.p5 > 0.0
                && seconds - today_seconds > (MIN_CHANGE * today_seconds).max(MIN_SECONDS_LOST);
            is_worse.then(|| WorseOff { who: group.to_string(), today_seconds, seconds })
        };
        let people = after.keys().filter(|group| matches!(group, Group::User(_) | Group::Team(_)));
        let mut worse_for: Vec<WorseOff> = people.filter_map(find_loss).collect();
        let loss = |one: &WorseOff| one.seconds - one.today_seconds;
        worse_for.compact_sort_by(|one, other| loss(other).total_cmp(&loss(one)));
        let get =
            |figure| after.get(&Group::All).and_then(|all| all.get(&figure)).map_or(0.0, |band| band.p50);
        let [short_runs, long_runs] = [0, 1].map(|kind| {
            QueueTimes::find_median(&Vec::from_iter(simulated.by_length.iter().filter_map(|seed| seed[kind])))
        });
        PolicyEffect {
            short_runs,
            long_runs,
            settings: policies.iter().map(|policy| policy.setting).collect(),
            queue_mean: get(Figure::QueueMean),
            queue_p99: get(Figure::QueueP99),
            queue_worst: get(Figure::QueueWorst),
            yields: get(Figure::Yields),
            moves: get(Figure::Moves),
            lost_work: get(Figure::LostWork),
            worse_for,
            waits: WaitProfile::find_median(simulated.queue_times.iter()),
            is_recommended: false,
        }
    }

    fn list_policies(&self) -> Vec<WaitPolicy> {
        let all = [SHORT_FIRST].into_iter().chain(POLICIES);
        all.filter(|policy| self.settings.contains(&policy.setting)).collect()
    }

    /// Returns the name of the policy in a table or chart.
    pub fn format_label(&self) -> String {
        match self.settings.len() {
            0 => "today".to_owned(),
            1 | 2 => Vec::from_iter(self.list_policies().iter().map(|policy| policy.label)).join(", "),
            _ => "the three above together".to_owned(),
        }
    }

    /// Describes the settings in words, as the beginning of a sentence.
    pub(in crate::question) fn describe(&self) -> String {
        let mut text = Vec::from_iter(self.list_policies().iter().map(|policy| policy.advice)).join(", and ");
        if let Some(first) = text.get_mut(..1) {
            first.make_ascii_uppercase();
        }
        text
    }

    /// Returns a sentence that names the users and teams who would wait longer, or `None` if nobody would.
    pub(in crate::question) fn describe_losers(&self) -> Option<String> {
        let describe = |one: &WorseOff| {
            format!("{} ({} instead of {})", one.who, span(one.seconds), span(one.today_seconds))
        };
        let mut names: Vec<String> = self.worse_for.iter().take(MAX_NAMES).map(describe).collect();
        if self.worse_for.len() > MAX_NAMES {
            names.push(format!("and {} more", self.worse_for.len() - MAX_NAMES));
        }
        (!names.is_empty()).then(|| format!("It is worse for {}.", names.join(", ")))
    }

    pub(in crate::question) fn shortens_mean(&self, today: &PolicyEffect) -> bool {
        today.queue_mean - self.queue_mean > MIN_CHANGE * today.queue_mean
    }

    pub(in crate::question) fn format_settings(&self) -> String {
        self.settings.iter().map(|setting| format!("`{setting}`")).collect::<Vec<_>>().join(" and ")
    }
}

impl fmt::Display for PolicyEffect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self.settings.len() {
            0 => "Today".to_owned(),
            1 => format!("With {}", self.format_settings()),
            _ if self.settings[0] == SHORT_FIRST.setting => format!("With {}", self.format_settings()),
            _ => "With all of these".to_owned(),
        };
        let [mean, p99, worst] = [self.queue_mean, self.queue_p99, self.queue_worst].map(span);
        write!(f, "{name}: {mean} in the queue on average, p99 {p99}, at most {worst}")?;
        if self.yields + self.moves > 0.0 {
            let [yields, moves] = [self.yields, self.moves].map(number);
            write!(
                f,
                "; yields: {yields}, moves: {moves}, lost work: {}",
                value(Unit::Part, self.lost_work)
            )?;
        }
        match self.describe_losers() {
            Some(losers) => write!(f, ". {losers}"),
            None => f.write_str("."),
        }
    }
}

/// Returns the headings of the comparison, and a row for each policy.
pub(in crate::question) fn tabulate(answer: &Answer) -> Vec<Vec<String>> {
    let weighted = format!("by {}", answer.name_work());
    let headings = [
        "time in the queue",
        "mean",
        "p99",
        "up to 1h: mean",
        "p99",
        "longer: mean",
        "p99",
        "largest: p90",
        &weighted,
    ];
    let mut rows = vec![headings.map(str::to_owned).to_vec()];
    for effect in answer.list_policies() {
        let mut times = vec![Some(effect.queue_mean), Some(effect.queue_p99)];
        for runs in [effect.short_runs, effect.long_runs] {
            times.extend([runs.map(|runs| runs.mean), runs.map(|runs| runs.p99)]);
        }
        let waits = effect.waits.as_ref();
        times.push(waits.and_then(|waits| waits.largest_runs).map(|largest| largest.p90_wait_seconds));
        times.push(waits.map(|waits| waits.weighted_mean));
        let cells = times.into_iter().map(|time| time.map_or("-".to_owned(), span));
        rows.push(std::iter::once(effect.format_label()).chain(cells).collect());
    }
    rows
}
