//! Ranks the servers that could join a lab's own machines, by the waiting that each ends for its price.

use std::collections::BTreeSet;

use serde::Serialize;
use tidegate_scheduler::sorting::CompactSort;

use crate::question::add_servers::{add_servers, is_own};
use crate::question::answer::Answer;
use crate::question::effort::Halt;
use crate::question::figures::{ChoiceFigures, choice_figures};
use crate::question::forms::{QuestionKind, ServerChange};
use crate::question::monthly;
use crate::question::offers::OfferedSize;
use crate::question::reply::Inquiry;
use crate::question::simulations::{Simulations, limit};
use crate::question::target::{Target, TargetLimit};
use crate::scenario::Scenario;
use crate::summary::Unit;
use crate::summary::text::{number, span, value};

/// The numbers of equal servers that are tried, until one meets the targets.
const COUNTS: [u32; 6] = [1, 2, 3, 4, 6, 8];
/// The fraction of today's mean wait that further servers must end to count as a gain.
const MIN_GAIN: f64 = 0.02;

/// The effect of buying servers of one kind. Waits are medians over the seeds, in seconds.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct RankedServer {
    /// The purchase as a question, such as `+1 own:H100:8 for pool lab`.
    pub what: String,
    pub dollars_per_month: f64,
    pub mean_wait: f64,
    pub p90_wait: f64,
    /// The hours by which the waits of a month's runs fall in total.
    pub hours_saved_per_month: f64,
    /// Whether every seed meets the question's targets.
    pub meets_targets: bool,
    /// Whether the answer's sentence advises this purchase. [`Answer::best`] never contains a new server.
    pub is_recommended: bool,
}

impl RankedServer {
    fn measure_value(&self) -> f64 {
        1000.0 * self.hours_saved_per_month / self.dollars_per_month.max(0.01)
    }
}

struct ServerSearch<'a, 's> {
    inquiry: &'a Inquiry<'a>,
    simulations: Simulations<'s>,
    targets: &'a [Target],
    caveats: BTreeSet<String>,
}

/// Adds the ranking to an answer about buying or about a budget, if the scenario has machines of its own.
pub(in crate::question) fn rank_servers(
    answer: &mut Answer,
    inquiry: &Inquiry<'_>,
    targets: &[Target],
    simulations: Simulations<'_>,
) -> Result<(), Halt> {
    let pools = Vec::from_iter(
        inquiry
            .scenario
            .pools
            .iter()
            .enumerate()
            .filter(|(at, pool)| is_own(pool) && simulations.subject.homes.contains(at)),
    );
    let buys = matches!(answer.question.kind, QuestionKind::Buy | QuestionKind::Targets);
    if !buys || !inquiry.has_today || !answer.is_complete || pools.is_empty() {
        return Ok(());
    }
    if inquiry.servers.is_empty() {
        let hint = "To rank servers that you could buy, add `--prices FILE` with a line such as `H100:8: {owned: DOLLARS_AN_HOUR}` for each.";
        answer.caveats.extend(answer.best.is_none().then(|| hint.to_owned()));
        return Ok(());
    }
    let mut search = ServerSearch { inquiry, simulations, targets, caveats: BTreeSet::new() };
    let today = search.measure(inquiry.scenario)?;
    let mut servers = Vec::new();
    for (_, pool) in &pools {
        for server in inquiry.servers {
            servers.extend(search.try_counts(server, &pool.name, &today)?);
        }
    }
    answer.servers = servers;
    answer.caveats.extend(search.caveats);
    answer.servers.compact_sort_by(|one, other| other.measure_value().total_cmp(&one.measure_value()));
    // An answer that has found nodes of today's size stays, and so do machines that already meet a target for waits.
    let is_unchanged = answer.best.as_ref().is_none_or(|best| best.scenario == *inquiry.scenario);
    let is_enough = today.met == today.seeds && !targets.iter().all(Target::is_cost);
    if is_unchanged
        && !is_enough
        && let Some(best) = choose_purchase(&mut answer.servers, targets, today.mean_wait.p50)
    {
        best.is_recommended = true;
        answer.sentence = format!(
            "Buy {} for {} a month: runs then wait {} on average, instead of {}.",
            best.what,
            value(Unit::Dollars, best.dollars_per_month),
            span(best.mean_wait),
            span(today.mean_wait.p50)
        );
    }
    answer.notes.push("Each new server has 16 vCPUs and 256 GiB for each GPU, unless its name is `MODEL:GPUS:CPUS:MEMORY`. Runs are taken to be as fast on it.".to_owned());
    Ok(())
}

impl ServerSearch<'_, '_> {
    fn measure(&mut self, scenario: &Scenario) -> Result<ChoiceFigures, Halt> {
        self.simulations.simulate(scenario, self.simulations.effort.seeds_of_others.max(1))?;
        let pools = Vec::from_iter(
            (0..scenario.pools.len()).filter(|pool| self.simulations.subject.homes.contains(pool)),
        );
        choice_figures(&self.simulations, scenario, &pools, self.targets, &[]).ok_or(Halt::Stopped)
    }

    /// Simulates more and more of `server` in `pool`, as long as that gains something and is needed.
    fn try_counts(
        &mut self,
        server: &OfferedSize,
        pool: &str,
        today: &ChoiceFigures,
    ) -> Result<Vec<RankedServer>, Halt> {
        let subject = &self.simulations.subject;
        let runs = (0..subject.homes.len()).filter(|job| !subject.leaves_out(*job)).count();
        let runs_per_month = monthly(runs as f64 / subject.weeks);
        let (mut rows, mut last_wait) = (Vec::new(), today.mean_wait.p50);
        for count in COUNTS {
            let change = ServerChange {
                count,
                kind: format!("own:{}", server.size.name),
                pool: Some(pool.to_owned()),
            };
            let added = add_servers(&change, &Inquiry { new_server: Some(server), ..*self.inquiry })
                .map_err(Halt::Failed)?;
            let figures = self.measure(&added.scenario)?;
            self.caveats.extend(added.caveat);
            let weekly = server.owned.unwrap_or(0) as f64 / 1e6 * 168.0 * f64::from(count);
            let is_too_dear = |target: &Target| matches!(target.limit, TargetLimit::Cost { per, .. } if weekly * crate::question::weeks_in(per) >= limit(target));
            let is_affordable = !self.targets.iter().any(is_too_dear);
            // A budget is compared with the price in the table, because a short trace distorts the simulated cost.
            let is_budget = self.targets.iter().all(Target::is_cost);
            let meets_targets = if is_budget { is_affordable } else { figures.met == figures.seeds };
            let mean_wait = figures.mean_wait.p50;
            let gains =
                std::mem::replace(&mut last_wait, mean_wait) - mean_wait > MIN_GAIN * today.mean_wait.p50;
            let suffix = if self.inquiry.scenario.pools.len() > 1 {
                format!(" for pool {pool}")
            } else {
                String::new()
            };
            let is_done = meets_targets && !is_budget;
            rows.extend((gains || is_done || count == 1).then(|| RankedServer {
                what: format!("+{count} {}{suffix}", change.kind),
                dollars_per_month: monthly(weekly),
                mean_wait,
                p90_wait: figures.p90_wait.p50,
                hours_saved_per_month: (today.mean_wait.p50 - mean_wait).max(0.0) * runs_per_month / 3600.0,
                meets_targets,
                is_recommended: false,
            }));
            if !gains || is_done || !is_affordable {
                break;
            }
        }
        Ok(rows)
    }
}

/// Chooses the cheapest purchase that meets a target for waits, or the one with the shortest waits within a budget.
fn choose_purchase<'a>(
    servers: &'a mut [RankedServer],
    targets: &[Target],
    today: f64,
) -> Option<&'a mut RankedServer> {
    let helps = |server: &RankedServer| server.meets_targets && server.hours_saved_per_month > 0.0;
    let shortest =
        servers.iter().filter(|server| helps(server)).map(|server| server.mean_wait).fold(today, f64::min);
    let is_budget = targets.iter().all(Target::is_cost);
    let near = servers
        .iter_mut()
        .filter(|server| helps(server) && (!is_budget || server.mean_wait - shortest <= MIN_GAIN * today));
    near.min_by(|one, other| one.dollars_per_month.total_cmp(&other.dollars_per_month))
}

/// Returns the headings of the ranking, and a row for each purchase.
pub(super) fn tabulate(servers: &[RankedServer]) -> Vec<Vec<String>> {
    let headings = [
        "purchase",
        "a month",
        "mean wait",
        "p90 wait",
        "hours saved a month",
        "per $1,000",
        "meets the target",
    ];
    let rows = servers.iter().map(|server| {
        vec![
            server.what.clone(),
            value(Unit::Dollars, server.dollars_per_month),
            span(server.mean_wait),
            span(server.p90_wait),
            number(server.hours_saved_per_month),
            number(server.measure_value()),
            if server.meets_targets { "yes" } else { "no" }.to_owned(),
        ]
    });
    std::iter::once(headings.map(str::to_owned).to_vec()).chain(rows).collect()
}
