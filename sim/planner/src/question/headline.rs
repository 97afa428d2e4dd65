//! Builds the headline of every answer: one sentence, and what that sentence must not hide.

mod screen;
pub(crate) mod waits;

use std::collections::BTreeMap;

use serde::Serialize;
use tidegate_scheduler::resources::Tier;
use tidegate_sim_base::Micros;

use super::answer::policies::PolicyEffect;
use super::answer::purchases::Purchase;
use super::answer::{Answer, Choice};
use super::forms::QuestionKind;
use super::simulations::{ONE_IN, limit};
use super::target::{JobsOf, Statistic, Target, TargetLimit};
use super::text::MAX_POOLS;
use super::{duration, obstacle};
use crate::scenario::PlannedPool;
use crate::summary::text::{number, span, value};
use crate::summary::{SeedBand, Unit, rate};
use crate::workload::reading::MUCH_WORK;
use waits::WaitReview;

const DAY: f64 = 86_400.0;
const EQUAL_SPEED: &str =
    "All GPU models are assumed to be equally fast, so a faster model gets no credit for its speed.";

/// What a person reads first of an answer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Headline {
    /// The answer in one sentence. Unlike [`Answer::sentence`], it describes a policy in words.
    pub sentence: String,
    /// What to know before acting on the sentence: who still waits, and what was assumed.
    pub details: Vec<String>,
}

/// Gives a finished `answer` its sentence and its headline. `targets` are those that the question sets.
pub(super) fn complete(answer: &mut Answer, targets: &[Target]) {
    let mut headline = if let Some(today) = answer.policies.first() {
        advise_policy(answer, today)
    } else if let Some(purchase) = answer.find_advised_server() {
        advise_purchase(answer, purchase, targets)
    } else {
        describe_choice(answer, targets)
    };
    let chooses_servers =
        !answer.servers.is_empty() || matches!(answer.question.kind, QuestionKind::MoreServers(_));
    let has_gpus = answer.best.iter().flat_map(|best| &best.figures.waits).any(|waits| waits.unit == "GPU");
    if chooses_servers || (answer.question.kind == QuestionKind::Buy && has_gpus) {
        headline.details.push(EQUAL_SPEED.to_owned());
    }

    // Programs read the keys of the advised policy from `sentence`.
    let with_keys = answer.find_advised_policy().map(|best| {
        format!(
            "With {} under `tidegate:` in the pool files, {}.",
            best.format_settings(),
            compare_queue_times(best, &answer.policies[0])
        )
    });
    answer.sentence = with_keys.unwrap_or_else(|| headline.sentence.clone());
    answer.headline = headline;
}

fn compare_queue_times(best: &PolicyEffect, today: &PolicyEffect) -> String {
    format!(
        "runs would spend {} in the queue on average, instead of {}",
        span(best.queue_mean),
        span(today.queue_mean)
    )
}

fn advise_policy(answer: &Answer, today: &PolicyEffect) -> Headline {
    let best = answer.find_advised_policy();
    let mean = span(today.queue_mean);
    let sentence = match best {
        Some(best) => format!("{}: {}.", best.describe(), compare_queue_times(best, today)),
        None if answer.list_policies().any(|effect| effect.shortens_mean(today)) => format!(
            "The policies that shorten the mean time in the queue, {mean}, all lengthen its 99th percentile; choose from the table."
        ),
        None => format!("No other policy shortens the mean time in the queue noticeably; it is {mean}."),
    };

    let mut details = Vec::new();
    if let Some(best) = best {
        details.push(format!("Set {} under `tidegate:` in the pool files.", best.format_settings()));
        details.extend(best.describe_losers());
    }
    if let Some(waits) = &best.unwrap_or(today).waits {
        let before = best.and(today.waits.as_ref());
        details.extend(WaitReview { waits, today: before, targets: &[] }.describe(""));
    }
    details.extend(answer.gain_of_time_limits.clone());
    Headline { sentence, details }
}

fn advise_purchase(answer: &Answer, purchase: &Purchase, targets: &[Target]) -> Headline {
    let today = &answer.purchases[0];
    let sentence = format!(
        "Buy {} for {} a month: runs then wait {} on average, instead of {}.",
        purchase.what,
        purchase.format_price(),
        span(purchase.figures.mean_wait.p50),
        span(today.figures.mean_wait.p50)
    );
    let wanted = Vec::from_iter(targets.iter().map(Target::to_string)).join(", ");
    let is_budget = targets.iter().all(Target::is_cost);
    let why = if is_budget {
        format!("which gives the shortest waits for {wanted}")
    } else {
        format!("the cheapest purchase that meets the target, {wanted}")
    };
    let exception = purchase.left_waiting.as_ref().map(|runs| format!(", but {runs} still wait"));
    let mut details =
        vec![format!("That is {}, {why}{}.", purchase.description, exception.unwrap_or_default())];
    if let Some(waits) = &purchase.figures.waits {
        details.extend(WaitReview { waits, today: today.figures.waits.as_ref(), targets }.describe(""));
    }

    if purchase.left_waiting.is_some() && !is_budget {
        details.push(match answer.purchases.iter().find(|other| other.helps_all()) {
            Some(other) => format!(
                "To help runs of every size, buy {} for {} a month.",
                other.what,
                other.format_price()
            ),
            None => describe_best_for_work(answer),
        });
    }
    if let left_out @ 1.. = answer.never_start.iter().map(|never| never.jobs).sum::<u64>() {
        details.push(format!(
            "Runs that can start on none of today's machines are in none of these figures: {left_out}."
        ));
    }
    Headline { sentence, details }
}

/// Names the purchase after which the work waits least, for an answer in which every purchase leaves some runs waiting.
fn describe_best_for_work(answer: &Answer) -> String {
    let weighted =
        answer.purchases.iter().filter_map(|purchase| Some((purchase, purchase.figures.waits.as_ref()?)));
    let best = weighted.min_by(|(_, one), (_, other)| one.weighted_mean.total_cmp(&other.weighted_mean));
    let advice = best.map(|(purchase, waits)| {
        format!(
            " Weighted by {} hours, the mean wait is shortest with {} for {} a month: {}.",
            waits.unit,
            purchase.what,
            purchase.format_price(),
            span(waits.weighted_mean)
        )
    });
    format!("Every purchase that was tried leaves some runs waiting.{}", advice.unwrap_or_default())
}

/// Builds the headline of an answer that is about its best choice, or about the closest one if there is none.
fn describe_choice(answer: &Answer, targets: &[Target]) -> Headline {
    let changed = answer.others.first().filter(|_| answer.question.is_about_a_change());
    let candidates = [
        answer.best.as_ref(),
        find_lucky_choice(answer),
        changed,
        answer.today.as_ref(),
        answer.others.first(),
    ];
    let mut details = Vec::new();
    if let Some(choice) = candidates.into_iter().flatten().next()
        && let Some(waits) = &choice.figures.waits
    {
        let today = answer.today.as_ref().filter(|today| today.scenario != choice.scenario);
        let today = today.and_then(|today| today.figures.waits.as_ref());
        let subject = if answer.best.is_some() { String::new() } else { format!("With {}: ", choice.nodes) };
        details = WaitReview { waits, today, targets }.describe(&subject);
    }
    Headline { sentence: build_sentence(answer), details }
}

/// Returns a choice that meets the question's targets in its seeds, although the search has not confirmed it.
fn find_lucky_choice(answer: &Answer) -> Option<&Choice> {
    let keeps =
        |choice: &&Choice| choice.figures.met == choice.figures.seeds && !answer.question.targets.is_empty();
    answer.today.iter().chain(&answer.others).find(keeps)
}

/// Describes the nodes of `pools`, such as `6 x D4s_v5 + 2 x NC6s_v3 low-priority`.
pub(super) fn nodes(pools: &[&PlannedPool]) -> String {
    let mut kinds: Vec<(String, u32)> = Vec::new();
    for pool in pools {
        let way = match pool.commitment {
            _ if pool.is_paid => " owned",
            Some(_) => " reserved",
            None if pool.tier == Tier::LowPriority => " low-priority",
            None => "",
        };
        for (size, count) in pool.count_sizes() {
            let kind = format!("{}{way}", size.trim_start_matches("Standard_"));
            match kinds.iter_mut().find(|(known, _)| *known == kind) {
                Some((_, nodes)) => *nodes += count,
                None => kinds.push((kind, count)),
            }
        }
    }
    if kinds.len() > 2 * MAX_POOLS {
        return format!(
            "{} nodes in {} pools",
            kinds.iter().map(|(_, nodes)| nodes).sum::<u32>(),
            pools.len()
        );
    }
    kinds.iter().map(|(kind, nodes)| format!("{nodes} x {kind}")).collect::<Vec<_>>().join(" + ")
}

/// Returns the name and the band of the first time that the targets limit, or of the p90 wait if they limit none.
pub(super) fn wait(choice: &Choice) -> (&str, SeedBand) {
    choice
        .figures
        .asked
        .first()
        .map_or(("p90 wait", choice.figures.p90_wait), |requested| (&requested.name, requested.seconds))
}

/// Builds the answer's main sentence: what to buy, what quota to request, what it costs and what it achieves.
fn build_sentence(answer: &Answer) -> String {
    let question = &answer.question;
    let Some(best) = &answer.best else {
        let why =
            answer.why_none.as_deref().unwrap_or("the search was stopped before it had found an answer");
        let verdict = match find_lucky_choice(answer) {
            _ if question.is_about_a_change() => "not advised".to_owned(),
            Some(other) => format!(
                "{} keeps it in the seeds that were tried, but the search found no answer",
                other.nodes
            ),
            None => "nothing gives that".to_owned(),
        };
        return format!("{question}: {verdict}: {why}.");
    };
    let mut text = if question.is_about_a_change() { format!("With {question}: ") } else { String::new() };
    text.push_str(&best.nodes);
    if let vcpu @ 1.. = sum_requested_vcpu(best) {
        text.push_str(&format!(", ask for {} vCPU", number(vcpu as f64)));
    }
    text.push_str(&format!(", {}", answer.format_cost(best)));
    text.push_str(&format!("; {}{}", promise(best), limits_of_promise(best)));
    let left = best.figures.unpaid_work.still_waits;
    if left > MUCH_WORK {
        text.push_str(&format!(
            "; overloaded: {} of the work still waits at the end",
            value(Unit::Part, left)
        ));
    }
    if answer.is_overloaded {
        text.push_str(", and the queue grows for as long as runs come");
    }
    match answer.never_start.iter().map(|never| never.jobs).sum::<u64>() + best.figures.never_start {
        0 => text + ".",
        1 => text + "; 1 run can never start.",
        runs => format!("{text}; {runs} runs can never start."),
    }
}

/// Returns the total vCPUs to request, over all regions and tiers. Where there is a request for all families, the
/// requests for single families are part of it and are not added.
fn sum_requested_vcpu(best: &Choice) -> u64 {
    let mut sums = BTreeMap::new();
    for request in &best.quota_requests {
        let (all, families) = sums.entry((&request.region, request.tier)).or_insert((None, 0));
        match request.family {
            Some(_) => *families += request.vcpu,
            None => *all = Some(request.vcpu),
        }
    }
    sums.into_values().map(|(all, families)| all.unwrap_or(families)).sum()
}

/// Returns the clauses that qualify the promised wait, such as seeds that miss the target and evictions after the
/// start. The text is empty if there are none.
fn limits_of_promise(best: &Choice) -> String {
    let figures = &best.figures;
    let mut text = String::new();
    let Some(requested) = figures.asked.first() else { return text };
    if (figures.seeds - figures.met) as usize * ONE_IN > figures.seeds as usize {
        text.push_str(&format!(", but only {} of {} seeds keep the target", figures.met, figures.seeds));
    }
    let is_of_starts = matches!(requested.target.limit, TargetLimit::Wait { .. });
    let is_late = figures.p90_delay.p50 > limit(&requested.target).max(figures.p90_wait.p95);
    if is_of_starts && is_late && figures.evictions.p95 > 0.0 {
        text.push_str(&format!(
            ", but with evictions one of ten ends {} late or more",
            span(figures.p90_delay.p50)
        ));
    }
    if figures.never_end > 0 {
        text.push_str(&format!(
            "; runs that are stopped again and again, and had not ended: {}",
            figures.never_end
        ));
    }
    text
}

/// Returns a clause that promises a time that other seeds will meet too. That time is the larger of the worst seed's
/// value and the 95th percentile plus the spread of the seeds, but never above the target.
fn promise(best: &Choice) -> String {
    let figures = &best.figures;
    let Some(requested) = figures.asked.first().filter(|requested| !requested.seconds.at_least) else {
        return format!("one of ten runs waits for {} or longer", format_duration(figures.p90_wait.p50).1);
    };
    let SeedBand { p5, p95, .. } = requested.seconds;
    let kept = limit(&requested.target);
    let (seconds, rounded) = format_duration((requested.worst.max(2.0 * p95 - p5) + 1.0).min(kept));
    let time = if seconds <= kept { rounded } else { duration::write(Micros::seconds(kept as u64)) };
    let (statistic, verb) = match requested.target.limit {
        TargetLimit::Delay { statistic, .. } => (statistic, format!("end at most {time} late")),
        TargetLimit::Wait { statistic, .. } => (statistic, format!("start within {time}")),
        TargetLimit::Cost { .. } => (Statistic::P90, format!("start within {time}")),
    };
    let runs = match &requested.target.jobs {
        JobsOf::Team(team) => format!("runs of team {team}"),
        JobsOf::Pool(pool) if requested.name.contains(" for pool ") => format!("runs of pool {pool}"),
        JobsOf::All | JobsOf::Pool(_) => "runs".to_owned(),
    };
    match statistic {
        Statistic::Mean => format!("{runs} {verb} on average"),
        Statistic::Weighted => format!("{runs} {verb} on average, weighted by their work"),
        Statistic::P50 => format!("half of the {runs} {verb}"),
        Statistic::P90 => format!("nine of ten {runs} {verb}"),
        Statistic::P95 => format!("95 of 100 {runs} {verb}"),
        Statistic::P99 => format!("99 of 100 {runs} {verb}"),
        Statistic::Worst => format!("all {runs} {verb}"),
    }
}

/// Rounds `seconds` up to a whole number of one suitable unit. Returns the rounded time in seconds and as text.
fn format_duration(seconds: f64) -> (f64, String) {
    let (unit, length) = match seconds {
        ..120.0 => ("second", 1.0),
        ..7_200.0 => ("minute", 60.0),
        ..259_200.0 => ("hour", 3_600.0),
        _ => ("day", DAY),
    };
    let count = (seconds / length).ceil();
    (count * length, format!("{count} {unit}{}", if count == 1.0 { "" } else { "s" }))
}

impl Answer {
    fn has_rate(&self) -> bool {
        rate::has_rate(self.window, self.best.as_ref().and_then(|best| best.figures.nodes_needed.as_deref()))
    }

    /// Formats the cost of `best` for the main sentence. A rate is given per month, unless the question limits the cost
    /// per week.
    fn format_cost(&self, best: &Choice) -> String {
        if let Some(no_price) = rate::no_price(best.figures.unpaid_work.never_starts) {
            return no_price;
        }
        let is_weekly = self.question.targets.iter().any(
            |target| matches!(target.limit, TargetLimit::Cost { per, .. } if super::weeks_in(per) == 1.0),
        );
        let cost = match best.figures.cost.map(|cost| cost.p50) {
            None => "at an unknown cost".to_owned(),
            Some(week) if !self.has_rate() => {
                rate::format_total_cost(week * self.window.weeks(), self.window)
            }
            Some(week) if is_weekly => format!("{} a week", value(Unit::Dollars, week)),
            Some(week) => format!("{} a month", self.dollars(super::monthly(week))),
        };
        let cost = format!("{}{cost}", best.figures.cost.as_ref().map_or("", rate::cost_prefix));
        let goes_on =
            self.window.is_batch() && best.scenario.pools.iter().any(|pool| pool.commitment.is_some());
        let after = if goes_on { " (owned and reserved nodes go on costing after them)" } else { "" };
        cost + after + &rate::if_they_go_on(best.figures.nodes_needed.as_deref())
    }

    /// Returns the text that says what the curve's costs cover: `a month` or `for these runs`.
    pub fn cost_is_for(&self) -> &'static str {
        if self.has_rate() { "a month" } else { "for these runs" }
    }

    /// Formats a monthly cost as the curve shows it: per month, or as the total for the simulated runs if the answer
    /// gives no rate.
    pub fn dollars(&self, per_month: f64) -> String {
        let months = if self.has_rate() { 1.0 } else { self.window.weeks() / super::monthly(1.0) };
        value(Unit::Dollars, per_month * months)
    }

    /// Returns sentences that explain why runs or a price are missing from the answer, for a reader who sees no
    /// details.
    pub fn gaps(&self) -> Vec<String> {
        let best = self.best.iter().filter(|_| self.find_advised_server().is_none());
        let unpriced = best.filter(|best| best.figures.cost.is_none());
        let prices =
            unpriced.filter_map(|best| obstacle::unknown_price(&best.scenario, best.scenario.pools.iter()));
        self.never_start
            .iter()
            .map(ToString::to_string)
            .chain(prices.map(|why| format!("Here {why}.")))
            .collect()
    }
}
