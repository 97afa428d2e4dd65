//! Ranks the servers that could join a lab's own machines, by the waiting that each ends for its price.

use std::collections::BTreeSet;

use serde::Serialize;
use tidegate_scheduler::sorting::CompactSort;

use crate::question::add_servers::{add_servers, is_own};
use crate::question::answer::Answer;
use crate::question::answer::purchases::Purchase;
use crate::question::effort::Halt;
use crate::question::figures::{ChoiceFigures, choice_figures};
use crate::question::forms::{QuestionKind, ServerChange};
use crate::question::headline::waits::WaitReview;
use crate::question::offers::OfferedSize;
use crate::question::reply::Inquiry;
use crate::question::simulations::{Simulations, limit};
use crate::question::target::{Target, TargetLimit};
use crate::question::{monthly, weeks_in};
use crate::scenario::Scenario;
use crate::summary::text::{number, value};
use crate::summary::{Unit, WaitProfile};

/// The numbers of equal servers that are tried first. The gap in which the targets are reached is then bisected.
const COUNTS: [u32; 10] = [1, 2, 3, 4, 6, 8, 12, 16, 24, 32];
/// The fraction of a mean wait that further servers must end to count as a gain.
const MIN_GAIN: f64 = 0.02;
/// The relative difference up to which two prices count as the same.
const SAME_PRICE: f64 = 0.005;

/// The effect of buying servers of one kind. Waits are medians over the seeds, in seconds.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct RankedServer {
    /// The purchase as a question, such as `+1 own:H100:8 for pool lab`.
    pub what: String,
    pub dollars_per_month: f64,
    pub mean_wait: f64,
    pub p90_wait: f64,
    /// The waits weighted by work, of the largest runs, and of each size.
    pub waits: Option<WaitProfile>,
    /// The runs that miss the targets by themselves or are not helped, such as `runs with 8 GPUs`.
    pub left_waiting: Option<String>,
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
    /// The purchases that were simulated, which begin with today's machines.
    purchases: Vec<Purchase>,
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
    let mut search =
        ServerSearch { inquiry, simulations, targets, purchases: Vec::new(), caveats: BTreeSet::new() };
    let figures = search.measure(inquiry.scenario)?;
    let today =
        search.build_purchase("nothing (today)".to_owned(), inquiry.scenario.clone(), figures, Some(0.0));
    search.purchases.push(today);
    let offers =
        pools.iter().flat_map(|(_, pool)| inquiry.servers.iter().map(|size| (size, pool.name.as_str())));
    for (number, (size, pool)) in offers.enumerate() {
        search.try_counts(&ServerOffer { number, size, pool })?;
    }
    if search.add_best(answer) {
        search.advise();
    }

    answer.servers = search.rank();
    answer.purchases = search.purchases;
    let price = |purchase: &Purchase| purchase.dollars_per_month.unwrap_or(f64::INFINITY);
    answer.purchases.compact_sort_by(|one, other| price(one).total_cmp(&price(other)));
    answer.caveats.extend(search.caveats);
    answer.notes.push("Each new server has 16 vCPUs and 256 GiB for each GPU, unless its name is `MODEL:GPUS:CPUS:MEMORY`. Runs are taken to be as fast on it.".to_owned());
    if answer.best.is_some() && answer.find_advised_server().is_some() {
        answer.notes.push("The best choice, its commands and its files keep to the kinds of nodes that the pools already have.".to_owned());
    }
    Ok(())
}

/// A kind of server, and the pool that it would join.
struct ServerOffer<'a> {
    number: usize,
    size: &'a OfferedSize,
    pool: &'a str,
}

impl ServerOffer<'_> {
    fn find_weekly_price(&self, count: u32) -> f64 {
        self.size.owned.unwrap_or(0) as f64 / 1e6 * 168.0 * f64::from(count)
    }

    fn describe(&self, count: u32) -> String {
        let size = &self.size.size;
        let content = match &size.gpu_model {
            Some(model) => format!("{} x {model}", size.capacity.gpu_milli / 1000),
            None => size.capacity.to_string(),
        };
        if count == 1 {
            format!("1 server with {content}")
        } else {
            format!("{count} servers with {content} each")
        }
    }
}

impl ServerSearch<'_, '_> {
    fn is_budget(&self) -> bool {
        self.targets.iter().all(Target::is_cost)
    }

    /// Compares the budgets with the price in the table, because a short trace distorts the simulated cost.
    fn can_afford(&self, weekly: f64) -> bool {
        let is_exceeded = |target: &Target| match target.limit {
            TargetLimit::Cost { per, .. } => weekly * weeks_in(per) >= limit(target),
            TargetLimit::Wait { .. } | TargetLimit::Delay { .. } => false,
        };
        !self.targets.iter().any(is_exceeded)
    }

    fn measure(&mut self, scenario: &Scenario) -> Result<ChoiceFigures, Halt> {
        self.simulations.simulate(scenario, self.simulations.effort.seeds_of_others.max(1))?;
        let pools = Vec::from_iter(
            (0..scenario.pools.len()).filter(|pool| self.simulations.subject.homes.contains(pool)),
        );
        choice_figures(&self.simulations, scenario, &pools, self.targets, &[]).ok_or(Halt::Stopped)
    }

    fn build_purchase(
        &self,
        what: String,
        scenario: Scenario,
        figures: ChoiceFigures,
        weekly: Option<f64>,
    ) -> Purchase {
        let today = self.purchases.first().and_then(|today| today.figures.waits.as_ref());
        let review = figures.waits.as_ref().map(|waits| WaitReview { waits, today, targets: self.targets });
        let meets_targets = if self.is_budget() {
            weekly.is_some_and(|weekly| self.can_afford(weekly))
        } else {
            figures.met == figures.seeds
        };
        Purchase {
            description: what.clone(),
            what,
            offer: None,
            dollars_per_month: weekly.map(monthly),
            meets_targets,
            left_waiting: review.and_then(|review| review.name_left_waiting()),
            is_advised: false,
            figures,
            scenario,
        }
    }

    fn simulate_purchase(&mut self, offer: &ServerOffer<'_>, count: u32) -> Result<Purchase, Halt> {
        let kind = format!("own:{}", offer.size.size.name);
        let mut what = format!("+{count} {kind}");
        if self.inquiry.scenario.pools.len() > 1 {
            what += &format!(" for pool {}", offer.pool);
        }
        let change = ServerChange { count, kind, pool: Some(offer.pool.to_owned()) };
        let inquiry = Inquiry { new_server: Some(offer.size), ..*self.inquiry };
        let added = add_servers(&change, &inquiry).map_err(Halt::Failed)?;
        self.caveats.extend(added.caveat);
        let figures = self.measure(&added.scenario)?;
        let purchase =
            self.build_purchase(what, added.scenario, figures, Some(offer.find_weekly_price(count)));
        Ok(Purchase { offer: Some(offer.number), description: offer.describe(count), ..purchase })
    }

    /// Simulates more and more servers of `offer`, as long as that gains something and some runs need it.
    fn try_counts(&mut self, offer: &ServerOffer<'_>) -> Result<(), Halt> {
        let mut last = self.purchases[0].clone();
        let mut last_count = 0;
        let mut was_useful = true;
        for count in self.list_counts(offer) {
            let purchase = self.simulate_purchase(offer, count)?;
            let mut is_useful = self.gains(&last, &purchase);
            if !self.is_budget() {
                let goals: [fn(&Purchase) -> bool; 2] =
                    [|purchase| purchase.meets_targets, Purchase::helps_all];
                for is_enough in goals {
                    if is_enough(&purchase) && !is_enough(&last) {
                        self.bisect(offer, last_count, count, is_enough)?;
                        is_useful = true;
                    }
                }
            }
            if is_useful || count == 1 {
                self.purchases.push(purchase.clone());
            }
            // Waits do not fall evenly, so one count without a gain does not end the search for a missed target.
            let tries_again = was_useful && !self.is_budget() && !purchase.meets_targets;
            if !(is_useful || tries_again) || (purchase.helps_all() && !self.is_budget()) {
                break;
            }
            was_useful = is_useful;
            last = purchase;
            last_count = count;
        }
        Ok(())
    }

    /// Returns whether `purchase` has shorter waits than the smaller one before it.
    fn gains(&self, smaller: &Purchase, purchase: &Purchase) -> bool {
        let before = smaller.find_mean_waits();
        let after = purchase.find_mean_waits();
        if !self.is_budget() && !smaller.meets_targets {
            // Any gain brings a missed target nearer. A percentile can fall while large runs keep the mean up.
            let mut asked = smaller.figures.asked.iter().zip(&purchase.figures.asked);
            return before[0] - after[0] > 1.0
                || asked.any(|(old, new)| old.seconds.p50 - new.seconds.p50 > 1.0);
        }
        let today = self.purchases[0].find_mean_waits();
        (0..after.len()).any(|at| before[at] - after[at] > MIN_GAIN * today[at])
    }

    /// Lists the counts to try. With a budget, they end with the most that it buys and with one more.
    fn list_counts(&self, offer: &ServerOffer<'_>) -> Vec<u32> {
        let max = COUNTS[COUNTS.len() - 1];
        let Some(too_many) = (1..=max).find(|count| !self.can_afford(offer.find_weekly_price(*count))) else {
            return COUNTS.to_vec();
        };
        let mut counts = BTreeSet::from_iter(COUNTS.into_iter().filter(|count| *count < too_many));
        counts.extend([(too_many - 1).max(1), too_many]);
        Vec::from_iter(counts)
    }

    /// Looks for the fewest servers that are enough, between a count that is `too_few` and one that is `enough`.
    fn bisect(
        &mut self,
        offer: &ServerOffer<'_>,
        mut too_few: u32,
        mut enough: u32,
        is_enough: fn(&Purchase) -> bool,
    ) -> Result<(), Halt> {
        while enough - too_few > 1 {
            let count = too_few.midpoint(enough);
            let purchase = self.simulate_purchase(offer, count)?;
            if is_enough(&purchase) {
                enough = count;
            } else {
                too_few = count;
            }
            if self.purchases.iter().all(|known| known.what != purchase.what) {
                self.purchases.push(purchase);
            }
        }
        Ok(())
    }

    /// Adds the best choice of `answer` to the purchases, unless an offer is the same. Returns whether a purchase is
    /// worth advising, which it is not if the best choice costs no more than today's nodes.
    fn add_best(&mut self, answer: &Answer) -> bool {
        let today = &self.purchases[0];
        if today.meets_targets && !self.is_budget() {
            return false;
        }
        let Some(best) = answer.best.as_ref().filter(|best| best.scenario != today.scenario) else {
            return true;
        };
        let weekly = best.figures.cost.zip(today.figures.cost).map(|(best, today)| best.p50 - today.p50);
        if weekly.is_some_and(|weekly| weekly <= 0.0) {
            return false;
        }
        let purchase =
            self.build_purchase(best.nodes.clone(), best.scenario.clone(), best.figures.clone(), weekly);
        let is_same = |other: &Purchase| {
            let prices = other.dollars_per_month.zip(purchase.dollars_per_month);
            other.meets_targets && prices.is_some_and(|(other, own)| (other - own).abs() <= SAME_PRICE * own)
        };
        if !self.purchases.iter().any(is_same) {
            // The search has confirmed this choice, and allows a rare seed to miss.
            self.purchases.push(Purchase { meets_targets: true, ..purchase });
        }
        true
    }

    /// Marks the cheapest purchase that meets a target for waits, or the one with the shortest waits within a budget.
    fn advise(&mut self) {
        let is_budget = self.is_budget();
        let wait = |purchase: &Purchase| purchase.figures.mean_wait.p50;
        let today = wait(&self.purchases[0]);
        let helps = |purchase: &Purchase| purchase.meets_targets && wait(purchase) < today;
        let shortest =
            self.purchases.iter().filter(|purchase| helps(purchase)).map(wait).fold(today, f64::min);
        let is_near = |purchase: &Purchase| !is_budget || wait(purchase) - shortest <= MIN_GAIN * today;
        let price = |purchase: &Purchase| purchase.dollars_per_month.unwrap_or(f64::INFINITY);
        let candidates = self.purchases.iter_mut().filter(|purchase| helps(purchase) && is_near(purchase));
        if let Some(cheapest) = candidates.min_by(|one, other| price(one).total_cmp(&price(other))) {
            cheapest.is_advised = true;
        }
    }

    /// Lists the purchases of offers, the best value first.
    fn rank(&self) -> Vec<RankedServer> {
        let subject = &self.simulations.subject;
        let runs = (0..subject.homes.len()).filter(|job| !subject.leaves_out(*job)).count();
        let runs_per_month = monthly(runs as f64 / subject.weeks);
        let today = self.purchases[0].figures.mean_wait.p50;
        let mut servers = Vec::new();
        for purchase in self.purchases.iter().filter(|purchase| purchase.offer.is_some()) {
            let mean_wait = purchase.figures.mean_wait.p50;
            servers.push(RankedServer {
                what: purchase.what.clone(),
                dollars_per_month: purchase.dollars_per_month.unwrap_or_default(),
                mean_wait,
                p90_wait: purchase.figures.p90_wait.p50,
                waits: purchase.figures.waits.clone(),
                left_waiting: purchase.left_waiting.clone(),
                hours_saved_per_month: (today - mean_wait).max(0.0) * runs_per_month / 3600.0,
                meets_targets: purchase.meets_targets,
                is_recommended: purchase.is_advised,
            });
        }
        servers.compact_sort_by(|one, other| other.measure_value().total_cmp(&one.measure_value()));
        servers
    }
}

/// Returns the headings of the ranking, and a row for each purchase.
pub(super) fn tabulate(servers: &[RankedServer]) -> Vec<Vec<String>> {
    let headings = ["purchase", "a month", "hours saved a month", "per $1,000"];
    let rows = servers.iter().map(|server| {
        vec![
            server.what.clone(),
            value(Unit::Dollars, server.dollars_per_month),
            number(server.hours_saved_per_month),
            number(server.measure_value()),
        ]
    });
    std::iter::once(headings.map(str::to_owned).to_vec()).chain(rows).collect()
}
