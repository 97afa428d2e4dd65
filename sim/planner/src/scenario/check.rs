//! Validates scenarios. An inconsistent or absurd scenario is refused with an error that names the field.

use std::collections::BTreeSet;

use thiserror::Error;
use tidegate_scheduler::gpus::Gpus;
use tidegate_scheduler::limits::agreed;
use tidegate_scheduler::run_quota::QuotaUnit;
use tidegate_scheduler::time::Millis;

use super::market::{Evictions, Spread, StockOuts};
use super::{PlannedPool, PricedSize, Scenario};

mod machines;
mod serverless;

/// The maximum duration in a scenario: ten years.
const LONGEST: Millis = Millis::seconds(10 * 366 * 24 * 3600);
/// The minimum mean time between random events. With less, a simulation would be busy with nothing else.
const SHORTEST: Millis = Millis::seconds(1);
/// The coarsest allowed resolution. With a coarser one, simulated waits would be meaningless.
const COARSEST: Millis = Millis::seconds(60);
const MAX_POOLS: usize = 1000;
const MAX_OFFERS: usize = 10_000;
const MAX_SEEDS: u32 = 10_000;
/// The maximum price, in millionths of a dollar per hour: a million dollars an hour.
const MAX_PRICE: u64 = 1_000_000_000_000;

/// The error returned when a field of a scenario is invalid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{field}: {reason}")]
pub struct ScenarioError {
    /// The field, for example `pools[2].max_nodes`. Items are counted from 0.
    pub field: String,
    /// What is wrong, and what to write instead.
    pub reason: String,
}

type Checked = Result<(), ScenarioError>;

pub(super) fn refuse<T>(field: impl Into<String>, reason: impl Into<String>) -> Result<T, ScenarioError> {
    Err(ScenarioError { field: field.into(), reason: reason.into() })
}

/// Checks that `span`, the value of `field`, is at most `LONGEST` or is `Millis::NEVER`.
fn time(field: String, span: Millis) -> Checked {
    if span > LONGEST && span != Millis::NEVER {
        refuse(field, "is longer than ten years; is it in milliseconds?")
    } else {
        Ok(())
    }
}

fn mean(field: String, span: Millis) -> Checked {
    if span < SHORTEST {
        refuse(field, format!("is {span}; a mean time is at least {SHORTEST}"))
    } else {
        time(field, span)
    }
}

fn unique<'a>(list: &str, names: impl Iterator<Item = &'a String>) -> Checked {
    let mut known = BTreeSet::new();
    for (at, name) in names.enumerate() {
        if name.is_empty() {
            return refuse(format!("{list}[{at}].name"), "is empty; give a name");
        }
        if !known.insert(name) {
            return refuse(
                format!("{list}[{at}].name"),
                format!("{name} is there already; choose another name"),
            );
        }
    }
    Ok(())
}

impl Scenario {
    /// Refuses a scenario that is inconsistent or absurd.
    ///
    /// # Errors
    /// The first field that is wrong.
    pub fn check(&self) -> Checked {
        unique("sizes", self.sizes.iter().map(|size| &size.name))?;
        unique("pools", self.pools.iter().map(|pool| &pool.name))?;
        let offers = self.pools.iter().filter(|pool| pool.is_offer).count();
        if offers > MAX_OFFERS {
            return refuse("serverless.sizes", format!("has {offers} offers; give at most {MAX_OFFERS}"));
        }
        if self.pools.is_empty() || self.pools.len() - offers > MAX_POOLS {
            let reason = format!("has {} pools; give 1 to {MAX_POOLS}", self.pools.len() - offers);
            return refuse("pools", reason);
        }
        for (at, size) in self.sizes.iter().enumerate() {
            check_size(&format!("sizes[{at}]"), size)?;
        }
        for (at, pool) in self.pools.iter().enumerate() {
            self.check_pool(&format!("pools[{at}]"), pool)?;
        }
        self.check_serverless()?;
        self.check_sharing()?;
        self.check_run_quotas()?;
        self.check_bookings()?;
        self.check_elastic_jobs()?;
        if let Some(checkpoints) = &self.checkpoints {
            checkpoints.interval.map_or(Ok(()), |interval| mean("checkpoints.interval".into(), interval))?;
            time("checkpoints.cost".into(), checkpoints.cost)?;
            time("checkpoints.restore".into(), checkpoints.restore)?;
        }
        time("warm_up".into(), self.warm_up)?;
        time("shake".into(), self.shake)?;
        if self.resolution.0 == 0 || self.resolution > COARSEST {
            return refuse("resolution", format!("is {}; give 1 ms to {COARSEST}", self.resolution));
        }
        if let Some(length) = self.length {
            time("length".into(), length)?;
            if length <= self.warm_up {
                return refuse("length", "ends before `warm_up`; make it longer");
            }
        }
        match self.seeds.count {
            1..=MAX_SEEDS => Ok(()),
            count => refuse("seeds.count", format!("is {count}; give 1 to {MAX_SEEDS}")),
        }
    }

    fn check_pool(&self, field: &str, pool: &PlannedPool) -> Checked {
        if self.size(&pool.size).is_none() {
            let known: Vec<&str> = self.sizes.iter().map(|size| &*size.name).collect();
            let reason = format!("no size {} in `sizes`; there are: {}", pool.size, known.join(", "));
            return refuse(format!("{field}.size"), reason);
        }
        if pool.max_nodes == 0 || pool.max_nodes > agreed::INSTANCES {
            let reason = format!("is {}; give 1 to {}", pool.max_nodes, agreed::INSTANCES);
            return refuse(format!("{field}.max_nodes"), reason);
        }
        if pool.min_nodes > pool.max_nodes {
            let reason = format!("is {}, which is more than `max_nodes`, {}", pool.min_nodes, pool.max_nodes);
            return refuse(format!("{field}.min_nodes"), reason);
        }
        self.check_machines(field, pool)?;
        let fallbacks = &pool.policy.fallbacks;
        if let Some(unknown) = fallbacks.iter().find(|name| self.pools.iter().all(|pool| pool.name != **name))
        {
            return refuse(format!("{field}.policy.fallbacks"), format!("there is no pool {unknown}"));
        }
        pool.options.check(&pool.name).or_else(|refusal| refuse(field, refusal.to_string()))?;
        check_spread(&format!("{field}.boot"), &pool.boot)?;
        for (name, span) in [("idle", pool.idle), ("release", pool.release), ("notice", pool.notice)] {
            time(format!("{field}.{name}"), span)?;
        }
        pool.breaks_after.map_or(Ok(()), |after| mean(format!("{field}.breaks_after"), after))?;
        check_market(field, pool.stock_outs, &pool.evictions)?;
        unique(&format!("{field}.zones"), pool.zones.iter().map(|zone| &zone.name))?;
        let mut zones = pool.zones.iter().enumerate();
        zones.try_for_each(|(at, zone)| {
            check_market(&format!("{field}.zones[{at}]"), zone.stock_outs, &zone.evictions)
        })
    }

    fn check_run_quotas(&self) -> Checked {
        for (at, quota) in self.run_quotas.iter().enumerate() {
            let mut earlier = self.run_quotas[..at].iter();
            if earlier.any(|other| other.holder == quota.holder && other.has_scope_of(quota)) {
                return refuse(
                    format!("run_quotas[{at}]"),
                    "the same runs have such a quota already; keep one",
                );
            }
            if quota.unit == QuotaUnit::Sessions {
                let reason =
                    "a workload has no interactive sessions; give those jobs a class, and limit its `runs`";
                return refuse(format!("run_quotas[{at}].unit"), reason);
            }
        }
        crate::cluster::check_run_quotas(self)
    }

    fn check_sharing(&self) -> Checked {
        let mut known = BTreeSet::new();
        for (at, quota) in self.quotas.iter().enumerate() {
            if quota.vcpu > agreed::VCPU {
                return refuse(format!("quotas[{at}].vcpu"), format!("is {}; give less", quota.vcpu));
            }
            if quota.team.is_none() && (quota.borrow > 0 || quota.lend.is_some()) {
                let reason =
                    "a region has no other to borrow from or to lend to; name a team, or leave this out";
                return refuse(format!("quotas[{at}]"), reason);
            }
            if !known.insert((&quota.region, &quota.family, quota.tier, &quota.team)) {
                return refuse(format!("quotas[{at}]"), "the same vCPU have a quota already; keep one");
            }
        }
        for (at, quota) in self.quotas.iter().enumerate().filter(|(_, quota)| quota.team.is_none()) {
            let of_teams = self.quotas.iter().filter(|other| {
                let key = (&other.region, &other.family, other.tier);
                other.team.is_some() && key == (&quota.region, &quota.family, quota.tier)
            });
            let owned: u64 = of_teams.map(|other| other.vcpu).sum();
            if owned > quota.vcpu {
                let reason = format!("is {}, but the quotas of its teams are {owned} together", quota.vcpu);
                return refuse(format!("quotas[{at}].vcpu"), reason);
            }
        }
        for (at, team) in self.teams.iter().enumerate() {
            if team.weight > agreed::WEIGHT {
                let reason = format!("is {}; give 0 to {}", team.weight, agreed::WEIGHT);
                return refuse(format!("teams[{at}].weight"), reason);
            }
        }
        let mut teams = BTreeSet::new();
        match self.teams.iter().position(|team| !teams.insert(&team.team)) {
            Some(at) => refuse(format!("teams[{at}].team"), "is there already; keep one"),
            None => Ok(()),
        }
    }
}

fn check_size(field: &str, size: &PricedSize) -> Checked {
    if size.capacity.vcpu == 0 {
        return refuse(format!("{field}.capacity.vcpu"), "is 0; a VM has at least 1");
    }
    let max = 1000 * Gpus::COUNT as u32;
    if size.capacity.gpu_milli > max || !size.capacity.gpu_milli.is_multiple_of(1000) {
        let reason = format!("is {}; give whole GPUs in thousandths, up to {max}", size.capacity.gpu_milli);
        return refuse(format!("{field}.capacity.gpu_milli"), reason);
    }
    for (name, price) in [("dedicated", size.dedicated), ("low_priority", size.low_priority)] {
        if price.is_some_and(|price| price > MAX_PRICE) {
            let reason = "is more than a million dollars an hour; is it in millionths of a dollar?";
            return refuse(format!("{field}.{name}"), reason);
        }
    }
    Ok(())
}

fn check_spread(field: &str, Spread(times): &Spread) -> Checked {
    if times.is_empty() || !times.is_sorted() {
        return refuse(field, "gives no spread; list times from the shortest to the longest");
    }
    times.iter().enumerate().try_for_each(|(at, span)| time(format!("{field}[{at}]"), *span))
}

fn check_market(field: &str, stock_outs: Option<StockOuts>, evictions: &[Evictions]) -> Checked {
    if let Some(stock_outs) = stock_outs {
        mean(format!("{field}.stock_outs.every"), stock_outs.every)?;
        mean(format!("{field}.stock_outs.lasts"), stock_outs.lasts)?;
    }
    let of_trace = |evictions: &&Evictions| matches!(evictions, Evictions::Trace { .. });
    if evictions.iter().filter(of_trace).count() > 1 {
        return refuse(format!("{field}.evictions"), "has two traces; keep one");
    }
    let mut evictions = evictions.iter().enumerate();
    evictions.try_for_each(|(at, one)| check_evictions(&format!("{field}.evictions[{at}]"), one))
}

fn check_evictions(field: &str, evictions: &Evictions) -> Checked {
    let begins = |first: Option<Millis>, is_sorted: bool, list: &str| {
        if first == Some(Millis(0)) && is_sorted {
            Ok(())
        } else {
            refuse(format!("{field}.{list}"), "must begin `from` 0 and be in the order of time")
        }
    };
    match evictions {
        Evictions::Exponential { mean: span } => mean(format!("{field}.mean"), *span),
        Evictions::Piecewise { phases } => {
            begins(
                phases.first().map(|phase| phase.from),
                phases.is_sorted_by(|a, b| a.from < b.from),
                "phases",
            )?;
            let mut means = phases.iter().enumerate().filter_map(|(at, phase)| Some((at, phase.mean?)));
            means.try_for_each(|(at, span)| mean(format!("{field}.phases[{at}].mean"), span))
        }
        Evictions::Shocks { name: _, every, percent } => {
            mean(format!("{field}.every"), *every)?;
            match percent {
                1..=100 => Ok(()),
                _ => refuse(format!("{field}.percent"), format!("is {percent}; give 1 to 100")),
            }
        }
        Evictions::Trace { steps, length, times, begins: _ } => {
            begins(steps.first().map(|step| step.from), steps.is_sorted_by(|a, b| a.from < b.from), "steps")?;
            mean(format!("{field}.length"), *length)?;
            if steps.last().is_some_and(|last| last.from >= *length) {
                return refuse(format!("{field}.length"), "ends before the last step; make it longer");
            }
            match times {
                0 => refuse(format!("{field}.times"), "is 0; give 1 or more"),
                _ => Ok(()),
            }
        }
    }
}

#[cfg(test)]
mod tests;
