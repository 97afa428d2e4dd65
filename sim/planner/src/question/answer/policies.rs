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
use crate::question::reply::{Inquiry, QuestionFailure};
use crate::question::simulations::is_random;
use crate::question::subject::Subject;
use crate::scenario::{Checkpoints, PlannedPool, Scenario, Seeds};
use crate::study::{Case, Simulated, SimulatedBy, StudyError, simulate_cases};
use crate::summary::text::{number, span, value};
use crate::summary::{Figure, FigureChange, Group, QueueTimes, Unit, bands};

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
    /// Turns the policy on, unless it is on already.
    enable: fn(&mut PlannedPool),
}

const POLICIES: [WaitPolicy; 3] = [
    WaitPolicy { setting: "backfill: predicted", enable: |pool| pool.policy.backfill = Backfill::Predicted },
    WaitPolicy {
        setting: "yield_after: 2h",
        enable: |pool| pool.options.yield_after = pool.options.yield_after.or(Some(Millis::seconds(7200))),
    },
    WaitPolicy { setting: "defragment: true", enable: |pool| pool.options.defragments = true },
];

const SHORT_FIRST: WaitPolicy =
    WaitPolicy { setting: "short_first: true", enable: |pool| pool.options.short_first = true };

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
    let policies: Vec<PolicyEffect> = sets.iter().zip(&results).map(measure).collect();
    if subject.workload.jobs.iter().all(|job| job.user.is_none()) {
        notes.push(
            "No run names a user, so run times are predicted as if one user had submitted all.".to_owned(),
        );
    }
    Ok(Answer {
        question: question.clone(),
        sentence: recommend(&policies),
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

/// Simulates today's pools with each set of policies, all with the same seeds.
fn simulate_sets(
    inquiry: &Inquiry<'_>,
    subject: &Subject<'_>,
    today: &Scenario,
    sets: &[&[WaitPolicy]],
) -> Result<Vec<Simulated>, QuestionFailure> {
    let build_case = |set: &&[WaitPolicy]| Case {
        name: String::new(),
        by: SimulatedBy::Tidegate,
        scenario: enable(today, set),
        jobs: inquiry.jobs.clone(),
    };
    let cases: Vec<Case> = sets.iter().map(build_case).collect();
    let effort = SearchEffort::new(&subject.workload.jobs, today.seeds.count, inquiry.threads, inquiry.watch);
    let count = if is_random(today) || inquiry.jobs.differ_by_seed() { effort.seeds_of_others } else { 1 };
    let all = f64::from(count) * cases.len() as f64;
    let watch = |part: f64| (inquiry.watch)(SearchProgress { done: part * all, left: (1.0 - part) * all });
    match simulate_cases(&cases, Seeds { count, ..today.seeds }, inquiry.threads, &watch) {
        Ok(results) if results.iter().all(|result| result.is_complete) => Ok(results),
        Ok(_) => Err(QuestionFailure::Stopped),
        Err(StudyError::ClusterSimulation { error, .. }) => Err(error.into()),
        Err(StudyError::Jobs(error)) => Err(error.into()),
    }
}

/// Returns a sentence that recommends the fewest settings that come close to the shortest mean queue time. `effects[0]`
/// must be the effect of today's pools.
fn recommend(effects: &[PolicyEffect]) -> String {
    let today = effects[0].queue_mean;
    let is_safe =
        |effect: &&PolicyEffect| effect.queue_p99 <= effects[0].queue_p99 * MAX_P99_GROWTH + MIN_SECONDS_LOST;
    let shortest = effects.iter().filter(is_safe).map(|effect| effect.queue_mean).fold(today, f64::min);
    let near =
        effects.iter().filter(is_safe).filter(|effect| effect.queue_mean - shortest <= MIN_CHANGE * today);
    let best = near.min_by(|one, other| {
        one.settings.len().cmp(&other.settings.len()).then(one.queue_mean.total_cmp(&other.queue_mean))
    });
    match best.filter(|best| !best.settings.is_empty()) {
        None if effects.iter().any(|effect| today - effect.queue_mean > MIN_CHANGE * today) => {
            format!(
                "The policies that shorten the mean time in the queue, {}, all lengthen its 99th percentile; choose from the table.",
                span(today)
            )
        }
        None => {
            format!("No other policy shortens the mean time in the queue noticeably; it is {}.", span(today))
        }
        Some(best) => format!(
            "With {} under `tidegate:` in the pool files, runs would spend {} in the queue on average, instead of {}.",
            best.format_settings(),
            span(best.queue_mean),
            span(today)
        ),
    }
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
        }
    }

    /// Returns the name of the policy in a table or chart.
    pub fn format_label(&self) -> String {
        if self.settings.is_empty() { "today".to_owned() } else { self.settings.join(", ") }
    }

    fn format_settings(&self) -> String {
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
        let describe = |one: &WorseOff| {
            format!("{} ({} instead of {})", one.who, span(one.seconds), span(one.today_seconds))
        };
        let mut names: Vec<String> = self.worse_for.iter().take(MAX_NAMES).map(describe).collect();
        names.extend(
            (self.worse_for.len() > MAX_NAMES)
                .then(|| format!("and {} more", self.worse_for.len() - MAX_NAMES)),
        );
        if names.is_empty() { f.write_str(".") } else { write!(f, ". It is worse for {}.", names.join(", ")) }
    }
}

/// Returns the headings of the comparison, and a row for each policy.
pub(super) fn tabulate(answer: &Answer) -> Vec<Vec<String>> {
    let headings =
        ["time in the queue", "mean", "p99", "runs up to 1h: mean", "p99", "longer runs: mean", "p99"];
    let rows = answer.list_policies().map(|effect| {
        let all = Some(QueueTimes { mean: effect.queue_mean, p99: effect.queue_p99 });
        let cells = [all, effect.short_runs, effect.long_runs].into_iter().flat_map(|times| {
            times.map_or_else(|| ["-"; 2].map(str::to_owned), |times| [times.mean, times.p99].map(span))
        });
        std::iter::once(effect.format_label()).chain(cells).collect()
    });
    std::iter::once(headings.map(str::to_owned).to_vec()).chain(rows).collect()
}
