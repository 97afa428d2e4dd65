//! Chooses VM sizes, and a pool for each kind of job, by an estimate of the cost. Simulations then decide among the
//! best candidates.
//!
//! Jobs with GPUs and jobs without are separate kinds. A kind is divided further if a few large jobs would otherwise
//! make all nodes large. Each job goes to the cheapest size that holds it, on its own GPU model if any size has that
//! model.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use tidegate_scheduler::gpu_model::GpuMatch;
use tidegate_scheduler::limits::agreed;
use tidegate_scheduler::sorting::CompactSort;

use super::demand::{Spans, part};
use super::low_priority;
use super::offers::OfferedSize;
use super::reply::Inquiry;
use super::sizing::free_name;
use super::subject::Subject;
use crate::scenario::{PlannedPool, Scenario};
use crate::workload::WorkloadJob;
use tidegate_sim_base::Micros;

/// The maximum number of pools for the jobs of each GPU model, and for the jobs without GPUs.
const MAX_SIZES: usize = 3;
/// The factor by which each pool raises the cost estimate, so that an additional pool is chosen only if it saves that
/// much.
const FURTHER_POOL: f64 = 1.05;
/// The maximum ratio of an estimate to the best estimate. More expensive sizes are not simulated.
const DEARER: f64 = 1.5;
/// The maximum number of pool layouts that are simulated.
const MAX_LAYOUTS: usize = 6;

/// Sizes for one kind of job, the cheapest first, each with the peak number of nodes that its jobs use.
type SizeSet<'a> = Vec<(&'a OfferedSize, u32)>;
/// A function that returns the hourly price of a size in a pool, or `None` if the price is unknown.
type PriceOf<'a> = &'a dyn Fn(&OfferedSize, &PlannedPool) -> Option<u64>;

/// A job, and how well the best of the offered sizes matches its GPUs.
#[derive(Clone, Copy)]
struct JobToPlace<'a> {
    job: &'a WorkloadJob,
    best: GpuMatch,
}

impl<'a> JobToPlace<'a> {
    fn among(job: &'a WorkloadJob, offers: &[&OfferedSize]) -> JobToPlace<'a> {
        let best = job
            .gpu_model
            .as_ref()
            .and_then(|_| offers.iter().filter_map(|offer| offer.size.suits(job)).max());
        JobToPlace { job, best: best.unwrap_or(GpuMatch::Other) }
    }

    fn can_use(&self, offer: &OfferedSize) -> bool {
        offer.size.suits(self.job) == Some(self.best)
    }
}

/// One kind of job in a pool: either the jobs with GPUs, or those without.
struct JobKind<'a> {
    pool: usize,
    jobs: Vec<JobToPlace<'a>>,
    spans: Spans,
    offered: Vec<&'a OfferedSize>,
}

/// Returns scenarios with alternative sizes and pools, the most promising first, and notes on the pools that must keep
/// their size.
pub(super) fn layouts(subject: &Subject<'_>, inquiry: &Inquiry<'_>) -> (Vec<Scenario>, Vec<String>) {
    let scenario = inquiry.scenario;
    let mut kinds = Vec::new();
    let mut notes = Vec::new();
    for (number, pool) in scenario.pools.iter().enumerate().filter(|(_, pool)| !pool.is_paid) {
        match classify_jobs(subject, inquiry, number) {
            Ok(more) => kinds.extend(more),
            Err(why) => notes.push(format!("Pool {} keeps its VM size: {why}.", pool.name)),
        }
    }
    let listed = |offer: &OfferedSize, pool: &PlannedPool| pool.hourly_price(&offer.size);
    let min = |listed: Option<u64>, other: Option<u64>| listed.map(|price| price.min(other.unwrap_or(price)));
    let ranked = |price: PriceOf<'_>| -> Vec<_> {
        kinds.iter().map(|kind| kind.rank_sizes(&scenario.pools[kind.pool], price)).collect()
    };
    let on_demand = ranked(&listed);
    // Other sizes may be the cheapest at reserved, owned or low-priority prices.
    let mut ways = Vec::new();
    if inquiry.offers.iter().any(|offer| offer.commitment().is_some()) {
        ways.push(ranked(&|offer, pool| {
            min(listed(offer, pool), offer.commitment().and_then(|commitment| commitment.hourly))
        }));
    }
    if low_priority::is_known(scenario) {
        ways.push(ranked(&|offer, pool| min(listed(offer, pool), offer.size.low_priority)));
    }
    let mut chosen: Vec<Vec<&SizeSet<'_>>> = [&on_demand]
        .into_iter()
        .chain(&ways)
        .map(|way| way.iter().map(|sets| &sets[0].1).collect())
        .collect();
    let mut swaps = Vec::new();
    for (at, sets) in on_demand.iter().enumerate() {
        let near = sets[1..].iter().filter(|(cost, _)| *cost <= sets[0].0 * DEARER);
        swaps.extend(near.map(|(cost, set)| (cost - sets[0].0, at, set)));
    }
    swaps.compact_sort_by(|one, other| one.0.total_cmp(&other.0));
    for (_, at, set) in swaps.into_iter().take(MAX_LAYOUTS) {
        let mut sets = chosen[0].clone();
        sets[at] = set;
        chosen.push(sets);
    }
    let mut layouts = Vec::new();
    for layout in chosen.iter().map(|sets| layout(inquiry, &kinds, sets)) {
        if layouts.len() < MAX_LAYOUTS && !layouts.contains(&layout) {
            layouts.push(layout);
        }
    }
    (layouts, notes)
}

/// Splits the jobs of pool `number` into kinds, or returns the reason why the pool must keep its size. Jobs that no
/// size can hold belong to no kind.
fn classify_jobs<'a>(
    subject: &Subject<'a>,
    inquiry: &Inquiry<'a>,
    number: usize,
) -> Result<Vec<JobKind<'a>>, &'static str> {
    let scenario = inquiry.scenario;
    let jobs = &subject.workload.jobs;
    let pool = &scenario.pools[number];
    let is_here = |job: &usize| subject.homes[*job] == number && jobs[*job].instances <= agreed::MEMBERS;
    let numbers: Vec<usize> = (0..jobs.len()).filter(is_here).collect();
    if numbers.is_empty() {
        return Ok(Vec::new());
    }
    let is_fallback = scenario.pools.iter().any(|other| other.policy.fallbacks.contains(&pool.name));
    if is_fallback || !pool.policy.fallbacks.is_empty() {
        return Err("jobs move between it and its fallbacks");
    }
    if !inquiry.is_size_open && numbers.iter().any(|job| jobs[*job].whole_node) {
        return Err("some of its jobs take whole nodes, and do not say what they need");
    }
    let has_gpus = scenario.size(&pool.size).is_some_and(|size| size.capacity.gpu_milli > 0);
    // A pool keeps its GPU model, because run times on other models are unknown.
    let model = scenario.size(&pool.size).and_then(|size| size.gpu_model.as_ref());
    let suits = |offer: &&OfferedSize| {
        let is_alike = inquiry.is_size_open || !has_gpus || offer.size.gpu_model.as_ref() == model;
        offer.can_be_chosen && (offer.size.capacity.gpu_milli == 0 || is_alike)
    };
    let (mut plain, mut with_gpus): (Vec<_>, Vec<_>) =
        inquiry.offers.iter().filter(suits).partition(|offer| offer.size.capacity.gpu_milli == 0);
    // Choose the jobs' GPU models before dropping sizes without a price, so that a missing price does not change a
    // model.
    let to_place: Vec<JobToPlace<'a>> = jobs.iter().map(|job| JobToPlace::among(job, &with_gpus)).collect();
    for offers in [&mut plain, &mut with_gpus] {
        offers.retain(|offer| pool.hourly_price(&offer.size).is_some());
    }
    let holds =
        |offered: &[&OfferedSize], job: usize| offered.iter().any(|offer| to_place[job].can_use(offer));
    let (small, others): (Vec<usize>, Vec<usize>) = numbers.into_iter().partition(|job| holds(&plain, *job));
    let (large, unfit): (Vec<usize>, Vec<usize>) =
        others.into_iter().partition(|job| holds(&with_gpus, *job));
    if unfit.iter().any(|job| subject.can_start(*job)) {
        return Err("no size with a known price holds all of its jobs");
    }
    // A node is also paid for while it boots, and while it is idle after its jobs.
    let around = Micros::millis(pool.boot.0[pool.boot.0.len() / 2].0 + pool.idle.0.min(3_600_000));
    let kind = |(numbers, offered): (Vec<usize>, Vec<&'a OfferedSize>)| {
        let spans = numbers.iter().enumerate().map(|(at, job)| {
            (at, jobs[*job].submitted, jobs[*job].submitted.after(subject.runs(*job)).after(around))
        });
        let spans = Spans::of(spans);
        let jobs = numbers.iter().map(|job| to_place[*job]).collect();
        (!numbers.is_empty()).then_some(JobKind { pool: number, jobs, spans, offered })
    };
    Ok([(small, plain), (large, with_gpus)].into_iter().filter_map(kind).collect())
}

impl<'a> JobKind<'a> {
    /// Returns sets of sizes that together hold all jobs of this kind, with their cost estimates, the cheapest first.
    /// The result is never empty.
    fn rank_sizes(&self, pool: &PlannedPool, price: PriceOf<'_>) -> Vec<(f64, SizeSet<'a>)> {
        let matched = self.jobs.iter().filter(|job| job.best > GpuMatch::Other);
        let models = matched.map(|matched| &matched.job.gpu_model).collect::<BTreeSet<_>>().len();
        let sizes = self.worth_their_price(pool, price, models > 0);
        let mut cover: Vec<usize> = Vec::new();
        for job in &self.jobs {
            let holds = |at: &usize| job.can_use(sizes[*at].1);
            if !cover.iter().any(holds) {
                cover.extend((0..sizes.len()).find(holds));
            }
        }
        let mut tried: BTreeMap<Vec<usize>, Option<(f64, SizeSet<'a>)>> = BTreeMap::new();
        let mut next: Vec<Vec<usize>> = (0..sizes.len()).map(|at| vec![at]).chain([cover]).collect();
        // Each round adds or replaces one size in the best set so far.
        loop {
            let before = tried.len();
            for mut set in next {
                set.sort_unstable();
                set.dedup();
                tried.entry(set).or_insert_with_key(|set| self.estimate(set.iter().map(|at| sizes[*at])));
            }
            let held = tried.iter().filter_map(|(set, estimate)| Some((set, estimate.as_ref()?)));
            let best =
                held.min_by(|one, other| one.1.0.total_cmp(&other.1.0).then(one.0.len().cmp(&other.0.len())));
            let Some((best, _)) = best.filter(|_| tried.len() > before) else { break };
            let places =
                if best.len() < MAX_SIZES * models.max(1) { 0..best.len() + 1 } else { 0..best.len() };
            let with = |place: usize, size: usize| {
                best.iter()
                    .enumerate()
                    .filter(|(at, _)| *at != place)
                    .map(|(_, size)| *size)
                    .chain([size])
                    .collect()
            };
            next = places.flat_map(|place| (0..sizes.len()).map(move |size| with(place, size))).collect();
        }
        let mut ranked: Vec<(f64, SizeSet<'a>)> = tried.into_values().flatten().collect();
        ranked.compact_sort_by(|one, other| one.0.total_cmp(&other.0));
        ranked.dedup_by(|one, other| one.1 == other.1);
        ranked
    }

    /// Returns the offered sizes that no other size beats in both price and every resource, with their prices, the
    /// cheapest first. If `keeps_models`, only sizes with the same GPU model are compared.
    fn worth_their_price(
        &self,
        pool: &PlannedPool,
        price: PriceOf<'_>,
        keeps_models: bool,
    ) -> Vec<(u64, &'a OfferedSize)> {
        let mut all: Vec<(u64, &OfferedSize)> =
            self.offered.iter().filter_map(|offer| Some((price(offer, pool)?, *offer))).collect();
        // Break ties by preferring the current size, then a size that is available as low-priority, then the latest
        // series.
        all.compact_sort_by_key(|(price, OfferedSize { size, .. })| {
            let order = (size.name != pool.size, size.low_priority.is_none(), Reverse(size.name.clone()));
            (*price, Reverse(size.capacity), order)
        });
        let mut worth: Vec<(u64, &OfferedSize)> = Vec::new();
        for (price, offer) in all {
            let replaces = |cheaper: &OfferedSize| {
                cheaper.size.capacity.fits(&offer.size.capacity)
                    && (!keeps_models || cheaper.size.gpu_model == offer.size.gpu_model)
            };
            if !worth.iter().any(|(_, cheaper)| replaces(cheaper)) {
                worth.push((price, offer));
            }
        }
        worth
    }

    /// Estimates the cost of the jobs on `sizes` if no job waits, and returns it with the sizes that get jobs. Returns
    /// `None` if some job fits none of the sizes.
    fn estimate(&self, sizes: impl Iterator<Item = (u64, &'a OfferedSize)>) -> Option<(f64, SizeSet<'a>)> {
        let sizes: Vec<(u64, &OfferedSize)> = sizes.collect();
        let place = |job: &JobToPlace<'_>| {
            let at = sizes.iter().position(|(_, offer)| job.can_use(offer))?;
            Some((at, part(job.job, &sizes[at].1.size.capacity)))
        };
        let places: Vec<(usize, u64)> = self.jobs.iter().map(place).collect::<Option<_>>()?;
        let mut cost = 0.0;
        let mut used = Vec::new();
        for (at, (price, offer)) in sizes.into_iter().enumerate() {
            if places.iter().any(|(place, _)| *place == at) {
                let busy = self.spans.busy(|job| if places[job].0 == at { places[job].1 } else { 0 });
                cost += price as f64 * busy.iter().sum::<f64>();
                used.push((offer, (busy.len() as u32).clamp(1, agreed::INSTANCES)));
            }
        }
        Some((used.iter().fold(cost, |cost, _| cost * FURTHER_POOL), used))
    }
}

/// Builds the scenario in which each of `kinds` has pools of the sizes in its entry of `sets`. These replace the pool
/// that has the kind's jobs today.
fn layout(inquiry: &Inquiry<'_>, kinds: &[JobKind<'_>], sets: &[&SizeSet<'_>]) -> Scenario {
    let today = inquiry.scenario;
    let mut layout = today.clone();
    for (number, pool) in today.pools.iter().enumerate().rev() {
        let of_pool = kinds.iter().zip(sets).filter(|(kind, _)| kind.pool == number);
        let sizes: Vec<_> = of_pool.flat_map(|(_, set)| set.iter()).collect();
        for (at, (OfferedSize { size, .. }, nodes)) in sizes.iter().enumerate() {
            let mut new =
                PlannedPool { size: size.name.clone(), min_nodes: 0, max_nodes: *nodes, ..pool.clone() };
            // An existing pool keeps its name only if it keeps its size.
            let is_other = if inquiry.is_new { sizes.len() > 1 } else { size.name != pool.size };
            if is_other {
                let kind = if size.capacity.gpu_milli > 0 { "gpu" } else { "cpu" };
                new.name = free_name(&layout, format!("{}-{kind}", pool.name));
                new.instead_of = Some(pool.name.clone());
            }
            layout.pools.splice(number + at..number + at.max(1), [new]);
            if layout.size(&size.name).is_none() {
                layout.sizes.push(size.clone());
            }
        }
    }
    layout
}
