//! Models the provider of each pool: how long its VMs take to boot, when it is out of stock, and when it evicts VMs.
//!
//! Each VM draws its own random numbers, determined by its pool and its index among the VMs of that pool. So the VMs of
//! two scenarios have the same fate as far as their pools are alike.

use std::collections::{BTreeMap, BTreeSet};

use tidegate_scheduler::forecast::NodeLoss;
use tidegate_scheduler::rental::find_recent_setback;
use tidegate_scheduler::resources::Tier;
use tidegate_scheduler::sorting::CompactSort;
use tidegate_scheduler::time::Millis;

use super::availability::Availability;
use super::periods::{Moments, Periods};
use crate::scenario::{Evictions, HazardPhase, PlannedPool, PlannedZone, Spread, StockOuts};
use tidegate_sim_base::Random;

/// The fixed-point representation of 1, with 32 fractional bits, used for the cumulative hazard that a VM survives.
const UNIT: u64 = 1 << 32;

/// The provider of one pool.
#[derive(Debug)]
pub(super) struct PoolProviderModel<'a> {
    plan: &'a PlannedPool,
    boots: u64,
    /// The stock and the evictions that all zones share.
    region: StockModel<'a>,
    zones: Vec<StockModel<'a>>,
    /// The time at which each zone last evicted a VM.
    evicted: BTreeMap<usize, Millis>,
    /// The number of VMs in each zone.
    vms: Vec<i64>,
    /// Whether a gang is in the pool, which has to be set before a request only if there are zones.
    pub(super) has_gang: bool,
}

/// Where a VM is.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct VmSite {
    /// Its place in the pool's availability trace, if the pool has one.
    place: Option<u32>,
    /// The index of its zone, and its place in that zone's trace.
    zone: Option<(usize, Option<u32>)>,
}

impl<'a> PoolProviderModel<'a> {
    pub(super) fn new(plan: &'a PlannedPool, seed: u64) -> PoolProviderModel<'a> {
        let name = format!("pool {}", plan.name);
        let of_zone = |zone: &'a PlannedZone| {
            StockModel::new(&format!("{name} in zone {}", zone.name), zone.stock_outs, &zone.evictions, seed)
        };
        PoolProviderModel {
            plan,
            boots: Random::stream(seed, &format!("boots of {name}")).next_u64(),
            region: StockModel::new(&name, plan.stock_outs, &plan.evictions, seed),
            zones: plan.zones.iter().map(of_zone).collect(),
            evicted: BTreeMap::new(),
            vms: vec![0; plan.zones.len()],
            has_gang: false,
        }
    }

    /// Requests a VM at `now`, and tries the zones in the order in which a controller does.
    pub(super) fn request(&mut self, now: Millis) -> Result<VmSite, OutOfStock> {
        let place = self.region.take(now)?;
        if self.zones.is_empty() {
            return Ok(VmSite { place, zone: None });
        }

        // Low-priority VMs are spread over the zones, unless a gang needs them together.
        let spread = match self.plan.tier {
            Tier::Dedicated => 0,
            Tier::LowPriority if self.has_gang => -1,
            Tier::LowPriority => 1,
        };
        let mut order = Vec::from_iter(0..self.zones.len());
        order.compact_sort_by_key(|zone| {
            (find_recent_setback(self.evicted.get(zone), now), spread * self.vms[*zone])
        });
        let Some(zone) = order.into_iter().find_map(|zone| Some((zone, self.zones[zone].take(now).ok()?)))
        else {
            self.region.give_back(place);
            return Err(OutOfStock);
        };
        self.vms[zone.0] += 1;
        Ok(VmSite { place, zone: Some(zone) })
    }

    /// Frees the site of a VM that is gone.
    pub(super) fn give_back(&mut self, site: VmSite) {
        self.region.give_back(site.place);
        if let Some((zone, place)) = site.zone {
            self.zones[zone].give_back(place);
            self.vms[zone] -= 1;
        }
    }

    pub(super) fn record_eviction(&mut self, site: VmSite, now: Millis) {
        self.evicted.extend(site.zone.map(|(zone, _)| (zone, now)));
    }

    pub(super) fn boots_in(&self, vm: u64) -> Millis {
        draw(&self.plan.boot, &mut Random::for_entity(self.boots, vm))
    }

    /// Draws when and how a VM that becomes ready at `now` is lost. Returns `None` if the VM is never lost.
    pub(super) fn sample_loss(&mut self, vm: u64, site: VmSite, now: Millis) -> Option<(Millis, NodeLoss)> {
        let mut random = Random::for_entity(self.region.losses, vm);
        let mut first = self.region.sample_eviction(&mut random, site.place, now);
        if let Some((zone, place)) = site.zone {
            let zone = &mut self.zones[zone];
            first = first.min(zone.sample_eviction(&mut Random::for_entity(zone.losses, vm), place, now));
        }

        let breaks = self.plan.breaks_after.map(|mean| Millis(random.exponential(mean.0)));
        match breaks.filter(|breaks| *breaks < first) {
            Some(breaks) => Some((breaks, NodeLoss::Failed)),
            None if first == Millis::NEVER => None,
            None => Some((first, NodeLoss::Evicted { notice: self.plan.notice })),
        }
    }
}

/// The stock-outs and the evictions of a pool, or of one of its zones.
#[derive(Debug)]
struct StockModel<'a> {
    evictions: &'a [Evictions],
    losses: u64,
    stock_outs: Option<Periods>,
    /// The times of the shocks, with one sequence for each `Evictions::Shocks` entry.
    shocks: Vec<Moments>,
    available: Option<Availability<'a>>,
    /// The places in the availability trace that VMs currently occupy.
    taken: BTreeSet<u32>,
}

impl<'a> StockModel<'a> {
    fn new(
        name: &str,
        stock_outs: Option<StockOuts>,
        evictions: &'a [Evictions],
        seed: u64,
    ) -> StockModel<'a> {
        let stream = |purpose: &str| Random::stream(seed, &format!("{purpose} of {name}"));
        let shocks = evictions.iter().filter_map(|evictions| match evictions {
            Evictions::Shocks { name, every, .. } => {
                Some(Moments::new(Random::stream(seed, &format!("shocks {name}")), *every))
            }
            _ => None,
        });
        let mut available = evictions.iter().filter_map(|evictions| match evictions {
            Evictions::Trace { steps, length, times, begins } => {
                let begins = begins.unwrap_or_else(|| Millis(stream("begin").below(length.0)));
                Some(Availability::new(steps, *length, *times, begins))
            }
            _ => None,
        });
        StockModel {
            evictions,
            losses: stream("losses").next_u64(),
            stock_outs: stock_outs.map(|outs| Periods::new(stream("stock"), outs.every, outs.lasts)),
            shocks: shocks.collect(),
            available: available.next(),
            taken: BTreeSet::new(),
        }
    }

    /// Takes a VM at `now`. Returns its place in the availability trace, or `None` if there is no trace.
    fn take(&mut self, now: Millis) -> Result<Option<u32>, OutOfStock> {
        if self.stock_outs.as_mut().is_some_and(|outs| outs.covers(now)) {
            return Err(OutOfStock);
        }
        let Some(available) = &self.available else { return Ok(None) };
        let place = (0..available.at(now)).find(|place| !self.taken.contains(place)).ok_or(OutOfStock)?;
        self.taken.insert(place);
        Ok(Some(place))
    }

    fn give_back(&mut self, place: Option<u32>) {
        if let Some(place) = place {
            self.taken.remove(&place);
        }
    }

    /// Draws the time until a VM that becomes ready at `now` is evicted, which may be `Millis::NEVER`.
    fn sample_eviction(&mut self, random: &mut Random, place: Option<u32>, now: Millis) -> Millis {
        let mut shocks = self.shocks.iter_mut();
        let mut first = Millis::NEVER;
        for evictions in self.evictions {
            let after = match evictions {
                Evictions::Exponential { mean } => Some(Millis(random.exponential(mean.0))),
                Evictions::Piecewise { phases } => survives(phases, random.exponential(UNIT)),
                Evictions::Shocks { percent, .. } => {
                    shocks.next().map(|shocks| sample_first_hit(shocks, *percent, random, now))
                }
                Evictions::Trace { .. } => {
                    let available = self.available.as_ref().zip(place);
                    available.and_then(|(available, place)| available.time_until_unavailable(place, now))
                }
            };
            first = first.min(after.unwrap_or(Millis::NEVER));
        }
        first
    }
}

/// The error returned when the provider has no VM available.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct OutOfStock;

/// Draws a duration from the distribution that a `Spread` describes.
fn draw(Spread(times): &Spread, random: &mut Random) -> Millis {
    let steps = times.len().saturating_sub(1) as u64;
    let at = random.below(steps * UNIT);
    let step = (at / UNIT) as usize;
    let part = at % UNIT;
    let from = times.get(step).copied().unwrap_or_default();
    let to = times.get(step + 1).copied().unwrap_or(from);
    Millis(from.0 + (u128::from(to.since(from).0) * u128::from(part) / u128::from(UNIT)) as u64)
}

/// Returns the age at which a VM is evicted if it survives a cumulative `hazard` (in multiples of `1 / UNIT`), or
/// `None` if it is never evicted.
fn survives(phases: &[HazardPhase], mut hazard: u64) -> Option<Millis> {
    for (at, phase) in phases.iter().enumerate() {
        let lasts = phases.get(at + 1).map_or(Millis::NEVER, |next| next.from.since(phase.from));
        let Some(mean) = phase.mean else { continue };
        let needs = (u128::from(hazard) * u128::from(mean.0) / u128::from(UNIT)) as u64;
        if needs < lasts.0 {
            return Some(phase.from.after(Millis(needs)));
        }
        hazard -= (u128::from(lasts.0) * u128::from(UNIT) / u128::from(mean.0)) as u64;
    }
    None
}

/// Draws the time from `now` until a shock evicts a VM that becomes ready at `now`. Each shock hits the VM with a
/// probability of `percent`.
fn sample_first_hit(shocks: &mut Moments, percent: u32, random: &mut Random, now: Millis) -> Millis {
    let mut at = shocks.find_first_after(now);
    while !random.chance(percent * 10_000) {
        at += 1;
    }
    shocks.get(at).since(now)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;

    fn mean(of: impl Iterator<Item = u64>) -> f64 {
        let (sum, count) = of.fold((0, 0), |(sum, count), one| (sum + one, count + 1));
        sum as f64 / f64::from(count)
    }

    #[test]
    fn a_sampled_spread_matches_its_minimum_median_and_maximum() {
        let spread = Spread([40, 60, 180].map(Millis::seconds).to_vec());
        let mut times: Vec<u64> =
            (0..10_001).map(|vm| draw(&spread, &mut Random::for_entity(7, vm)).0).collect();
        times.sort_unstable();
        assert!(times[0] >= 40_000 && times[0] < 40_100 && times[10_000] > 179_000, "{times:?}");
        assert!(times[5000].abs_diff(60_000) < 1500, "{}", times[5000]);
        assert_eq!(draw(&Spread::default(), &mut Random::new(1)), Millis::seconds(60));
    }

    #[test]
    fn a_piecewise_eviction_rate_applies_in_each_phase() {
        let phases = [
            HazardPhase { from: Millis(0), mean: None },
            HazardPhase { from: Millis(HOUR), mean: Some(Millis(2 * HOUR)) },
            HazardPhase { from: Millis(3 * HOUR), mean: Some(Millis(HOUR)) },
        ];
        let ages = || {
            (0..40_000)
                .map(|vm| Random::for_entity(3, vm).exponential(UNIT))
                .map(|hazard| survives(&phases, hazard))
        };
        let ages: Vec<u64> = ages().map(|age| age.expect("each VM is evicted").0).collect();
        assert!(ages.iter().all(|age| *age >= HOUR));
        // A fraction of e^-1 of the VMs survives the second phase, and lives one more hour on average.
        let old = ages.iter().filter(|age| **age >= 3 * HOUR);
        let share = old.clone().count() as f64 / ages.len() as f64;
        assert!((share - 0.367_879).abs() < 0.01, "{share}");
        let more = mean(old.map(|age| age - 3 * HOUR)) / HOUR as f64;
        assert!((more - 1.0).abs() < 0.04, "{more}");
    }

    #[test]
    fn eviction_shocks_hit_all_pools_at_once_and_take_their_percentage() {
        let shocks = || Evictions::Shocks { name: "region".into(), every: Millis(10 * HOUR), percent: 50 };
        let pool = |name: &str| PlannedPool { evictions: vec![shocks()], ..PlannedPool::new(name, "D", 1) };
        let one = pool("one");
        let other = pool("other");
        let mut one = PoolProviderModel::new(&one, 5);
        let mut other = PoolProviderModel::new(&other, 5);
        let moments = |provider: &mut PoolProviderModel<'_>| -> Vec<u64> {
            (0..1000)
                .filter_map(|vm| Some(provider.sample_loss(vm, VmSite::default(), Millis(0))?.0.0))
                .collect()
        };
        let one = moments(&mut one);
        let other = moments(&mut other);
        let first = *one.iter().min().expect("VMs are evicted");
        assert_eq!(other.iter().min(), Some(&first), "both pools are hit at the same moments");
        let hit = one.iter().filter(|at| **at == first).count();
        assert!((440..560).contains(&hit), "{hit} of 1000 VMs");
    }
}
