//! Finds other ways to pay for the nodes that meet a wait target: reserved, owned and low-priority.

use tidegate_scheduler::resources::Tier;

use super::effort::Halt;
use super::find_nodes::NodeSearch;
use super::low_priority;
use super::offers::how_to_give;
use super::search::{Found, find_min_nodes};
use super::simulations::TargetSet;
use super::sizing::{NodeMix, Sizing, can_be_low_priority};
use super::target::{Target, TargetLimit};

/// The fraction of the break-even utilisation from which a node is tried as reserved or owned. It is below 1 because
/// boots and idle time are paid for too.
const NEARLY: f64 = 0.9;

/// The fraction of the cost that a scenario must undercut to be recommended although it has more nodes than the wait
/// target needs.
pub(super) const SAVES: f64 = 0.99;

impl NodeSearch<'_, '_> {
    /// Tries more nodes than `found` needs to meet `waits`, and returns them if they cost less. That can happen because
    /// nodes are idle while a distributed job waits for further ones.
    pub(super) fn try_more_nodes(&mut self, waits: &[Target], found: &Found) -> Result<Option<Found>, Halt> {
        let cost = |search: &Self, found: &Found| search.simulations.known(&found.scenario).first()?.cost;
        let Some((mut min, unlimited)) = cost(self, found).zip(self.baseline.cost) else { return Ok(None) };
        if !self.buys
            || unlimited >= min * SAVES
            || self.baseline.pools.iter().any(|pool| self.scenario.pools[*pool].is_paid)
        {
            return Ok(None);
        }
        let sizing = Sizing::of_nodes(self.scenario, self.baseline);
        let effort = self.simulations.effort;
        let demands = TargetSet::for_pools(&self.simulations.subject, &sizing.pools, waits);
        let search = || {
            let mut best = None;
            for quarters in 1..=4 {
                let between = |(pool, nodes): (&usize, &u32)| {
                    nodes + (self.baseline.max_vms[*pool].saturating_sub(*nodes) * quarters).div_ceil(4)
                };
                let more = sizing.to_found(sizing.pools.iter().zip(&found.nodes).map(between).collect());
                self.simulations.simulate(&more.scenario, 1)?;
                if let Some(cost) = cost(self, &more).filter(|cost| *cost < min * SAVES) {
                    min = cost;
                    best = Some(more);
                }
            }
            let Some(best) = best else { return Ok(None) };
            Ok((!self.simulations.confirm(&best.scenario, &demands)?.contains(&false)).then_some(best))
        };
        Ok(effort.optional("more nodes than keep the wait", search)?.flatten())
    }

    /// Returns the cheapest mix of reserved or owned nodes with on-demand ones, or `None` if no price makes such a mix
    /// worth trying.
    pub(super) fn try_committed(&mut self, waits: &[Target], found: &Found) -> Result<Option<Found>, Halt> {
        let sizing = Sizing::of_nodes(self.scenario, self.baseline);
        let first: Vec<u32> = sizing.pools.iter().map(|pool| self.worth_committing(*pool, found)).collect();
        if first.iter().all(|fixed| *fixed == 0) {
            return Ok(None);
        }
        let with = |search: &mut Self, what, fixed: &[u32], near: &[u32]| {
            let mixed = sizing.with(NodeMix::Beyond(fixed.to_vec(), Tier::Dedicated));
            let effort = search.simulations.effort;
            let found =
                effort.optional(what, || find_min_nodes(search.simulations, &mixed, waits, Some(near)))?;
            Ok::<_, Halt>(
                found.flatten().map(|found| (search.simulations.weekly_cost(&found.scenario), found)),
            )
        };
        let Some(mut best) = with(self, "reserved or owned nodes", &first, &found.nodes)? else {
            return Ok(None);
        };
        // Jobs do not move back to a committed node that becomes free, so the estimate can be off by a few nodes.
        // Search around it.
        let mut fixed = first.clone();
        let can_vary = |at: &usize| first[*at] > 0 && !sizing.base.pools[sizing.pools[*at]].is_paid;
        for (at, sign) in (0..first.len()).filter(can_vary).flat_map(|at| [(at, -1), (at, 1)]) {
            loop {
                let mut next = fixed.clone();
                next[at] = fixed[at].saturating_add_signed(sign * (fixed[at] as i32 / 12).max(1));
                match with(self, "more numbers of reserved or owned nodes", &next, &best.1.nodes)? {
                    Some(other) if other.0 < best.0 => {
                        best = other;
                        fixed = next;
                    }
                    _ => break,
                }
            }
        }
        Ok(Some(best.1))
    }

    /// Returns how many nodes of pool `number` are busy enough to be worth paying for around the clock.
    fn worth_committing(&self, number: usize, found: &Found) -> u32 {
        let pool = &self.scenario.pools[number];
        let Some(rent) = self.scenario.size(&pool.size).and_then(|size| size.dedicated) else { return 0 };
        if pool.is_paid {
            return if self.buys { pool.max_nodes } else { 0 };
        }
        let price = self.baseline.commitments[number].and_then(|commitment| commitment.hourly);
        let figures = self.simulations.known(&found.scenario).first();
        let (Some(price), Some(figures)) = (price, figures) else { return 0 };
        let pays = |used: &&f64| **used * rent as f64 >= price as f64 * NEARLY;
        if can_be_low_priority(pool) && !self.is_fallback(number) {
            figures.use_of_nodes[number].iter().filter(pays).count() as u32
        } else {
            0
        }
    }

    /// Returns `true` if another pool uses pool `number` as a fallback, so that it must keep its name.
    fn is_fallback(&self, number: usize) -> bool {
        let name = &self.scenario.pools[number].name;
        self.scenario.pools.iter().any(|pool| pool.policy.fallbacks.contains(name))
    }

    /// Searches for dedicated nodes to replace the low-priority ones that get evicted. Returns `None` if no pool can be
    /// converted, or if no number of nodes meets `waits`.
    pub(super) fn try_dedicated(&mut self, waits: &[Target]) -> Result<Option<Found>, Halt> {
        let sizing = Sizing::of_nodes(self.scenario, self.baseline).with(NodeMix::Dedicated);
        if !sizing.pools.iter().any(|pool| low_priority::can_be_dedicated(self.scenario, *pool)) {
            return Ok(None);
        }
        find_min_nodes(self.simulations, &sizing, waits, None)
    }

    /// Replaces the nodes of `found` with as many low-priority nodes as the `delays` targets allow. Returns `None` if
    /// that does not cost less.
    pub(super) fn low_priority_instead(
        &mut self,
        delays: &[Target],
        found: &Found,
    ) -> Result<Option<Found>, Halt> {
        let sizing = Sizing::of_nodes(self.scenario, self.baseline);
        let mut mixes = Vec::new();
        if self.has_cheaper_nodes() {
            mixes.push((NodeMix::DedicatedOf(found.nodes.clone()), vec![1; found.nodes.len()]));
            if self.buys && !sizing.pools.iter().any(|pool| self.is_fallback(*pool)) {
                mixes.push((
                    NodeMix::Beyond(vec![0; found.nodes.len()], Tier::LowPriority),
                    found.nodes.clone(),
                ));
            }
        }
        let effort = self.simulations.effort;
        let mut best = None;
        let mut min = self.simulations.weekly_cost(&found.scenario);
        for (mix, near) in mixes {
            let search = || find_min_nodes(self.simulations, &sizing.with(mix), delays, Some(&near));
            let Some(other) = effort.optional("more low-priority nodes", search)?.flatten() else { continue };
            let cost = self.simulations.weekly_cost(&other.scenario);
            if cost < min {
                min = cost;
                best = Some(other);
            }
        }
        Ok(best)
    }

    /// Returns `true` if, in every pool that the search sizes, low-priority nodes could replace the current ones and
    /// would cost less.
    pub(super) fn has_cheaper_nodes(&self) -> bool {
        self.baseline.pools.iter().map(|pool| &self.scenario.pools[*pool]).all(|pool| {
            can_be_low_priority(pool) && self.scenario.size(&pool.size).is_some_and(low_priority::is_cheaper)
        })
    }

    /// Returns a sentence that names a size whose missing price keeps low-priority nodes from being tried, or `None` if
    /// there is no such size.
    pub(super) fn describe_missing_price(&self) -> Option<String> {
        let pools = self.baseline.pools.iter().map(|pool| &self.scenario.pools[*pool]);
        let mut sizes =
            pools.filter(|pool| can_be_low_priority(pool)).filter_map(|pool| self.scenario.size(&pool.size));
        let size = &sizes.find(|size| size.low_priority.is_none())?.name;
        Some(format!(
            "Low-priority nodes were not tried, since {size} has no low-priority price; {}",
            how_to_give(size, "low_priority")
        ))
    }
}

/// Converts a wait target into a delay target with the same limit, since an evicted job waits again. Other targets are
/// returned unchanged.
pub(super) fn as_delay(target: &Target) -> Target {
    match target.limit {
        TargetLimit::Wait { statistic, below } => {
            Target { limit: TargetLimit::Delay { statistic, below }, ..target.clone() }
        }
        TargetLimit::Delay { .. } | TargetLimit::Cost { .. } => target.clone(),
    }
}
