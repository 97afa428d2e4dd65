//! Keeps a GPU in the need of each waiting run [for which one is optional](crate::job::JobSettings::has_optional_gpu),
//! as long as that run can expect one.
//!
//! The planner and the forecasts thus see ordinary needs. If the supply changes while a start is on its way through the
//! log, that start no longer fits the need, and is planned again.

use super::{ApplyContext, IndexUpdate, State};
use crate::gpus::{Devices, Gpus};
use crate::ids::{NodeId, PoolId, RunId};
use crate::page_map::PageMap;
use crate::resources::Need;
use crate::state::nodes::Node;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The waiting runs of one pool for which a GPU is optional.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct OptionalGpuRuns {
    /// The supply to which their needs were last adapted.
    supply: GpuSupply,
    waiting: PageMap<RunId, ()>,
}

/// What a run for which a GPU is optional can expect of its pool.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum GpuSupply {
    /// A GPU is free, or another such run holds one and has no children for which it could wait.
    Available,
    /// Only these such runs hold GPUs, and all of them have open children. Their descendants must not wait for them.
    HeldByParents(BTreeSet<RunId>),
    /// Every GPU is out of service or held on request, possibly for ever.
    Unavailable,
}

impl State {
    /// Adapts the needs to the entry that has just been applied. All runs of a pool are visited only if its supply has changed.
    pub(in crate::state::apply) fn settle_optional_gpus(&mut self, context: &mut ApplyContext<'_>) {
        let touched = context.changes.touched.iter().filter_map(|update| match update {
            IndexUpdate::Run(id) | IndexUpdate::Settings(id, _) | IndexUpdate::Moved(id, _) => Some(*id),
            _ => None,
        });

        // Update the lists of waiting runs for the runs that this entry has touched.
        let mut due: BTreeSet<RunId> = touched.filter(|id| self.has_optional_gpu(*id)).collect();
        for id in &due {
            self.file_optional_gpu_run(*id);
        }

        // If a pool's supply has changed, all its waiting runs are affected.
        let pools = Vec::from_iter(self.optional_gpus.iter().map(|(pool, _)| pool));
        for pool in pools {
            let supply = self.find_gpu_supply(pool);
            if self.optional_gpus.get(&pool).is_some_and(|runs| runs.supply != supply)
                && let Some(runs) = self.optional_gpus.get_mut(&pool)
            {
                runs.supply = supply;
                due.extend(runs.waiting.iter().map(|(id, ())| id));
            }
        }

        for id in due {
            self.adapt_gpu_need(id, context);
        }
    }

    /// Lists the run `id` under its pool if it waits there, and under no other.
    fn file_optional_gpu_run(&mut self, id: RunId) {
        let waits_in = self.run(id).filter(|run| run.elements.counts().waiting > 0).map(|run| run.pool);
        let is_outdated =
            |(pool, runs): &(PoolId, &OptionalGpuRuns)| Some(*pool) != waits_in && runs.waiting.contains(&id);
        let outdated = self.optional_gpus.iter().find(is_outdated).map(|(pool, _)| pool);
        if let Some(pool) = outdated
            && let Some(runs) = self.optional_gpus.get_mut(&pool)
        {
            runs.waiting.remove(&id);
            if runs.waiting.is_empty() {
                self.optional_gpus.remove(&pool);
            }
        }

        let Some(pool) = waits_in else { return };
        if !self.optional_gpus.contains(&pool) {
            let runs = OptionalGpuRuns { supply: GpuSupply::Unavailable, waiting: PageMap::default() };
            self.optional_gpus.insert(pool, runs);
        }
        if let Some(runs) = self.optional_gpus.get_mut(&pool) {
            runs.waiting.insert(id, ());
        }
    }

    /// Returns whether a waiting run for which a GPU is optional can expect one in the pool `id`.
    fn find_gpu_supply(&self, id: PoolId) -> GpuSupply {
        if !self.gives_optional_gpus(id) {
            return GpuSupply::Unavailable;
        }
        let is_ready = |(_, node): &(NodeId, &Node)| node.pool == id && node.is_ready();
        let mut nodes = self.nodes().filter(is_ready).peekable();
        // Without a ready node, nothing shows yet that the GPUs are taken.
        if nodes.peek().is_none() {
            return GpuSupply::Available;
        }

        // Holders that wait for their children are collected apart: a child that waited for such a GPU would never get it.
        let mut parents = BTreeSet::new();
        for (node_id, node) in nodes {
            // `free()` has the free share of each GPU of the node. Those with an outage are left out.
            let in_service =
                Devices::first(node.gpus.free().len()).difference(self.find_blocked_gpus(node_id));
            if in_service.iter().any(|device| node.gpus.free()[device] == Gpus::WHOLE) {
                return GpuSupply::Available;
            }

            // A GPU that is in use can be expected only if it is optional for its holder too.
            for (_, attempt) in self.attempts_on(node_id) {
                let holder = attempt.slot.run;
                if attempt.devices.intersection(in_service).is_empty() || !self.has_optional_gpu(holder) {
                    continue;
                }
                if self.trees.open_children(holder) == 0 {
                    return GpuSupply::Available;
                }
                parents.insert(holder);
            }
        }

        if parents.is_empty() { GpuSupply::Unavailable } else { GpuSupply::HeldByParents(parents) }
    }

    fn adapt_gpu_need(&mut self, id: RunId, context: &mut ApplyContext<'_>) {
        let Some(run) = self.run(id) else { return };
        let Need::Part(mut part) = run.need else { return };
        let Some(runs) = self.optional_gpus.get(&run.pool).filter(|runs| runs.waiting.contains(&id)) else {
            return;
        };

        let can_expect = match &runs.supply {
            GpuSupply::Available => true,
            GpuSupply::HeldByParents(parents) => !self.trees.ancestors(id).any(|run| parents.contains(&run)),
            GpuSupply::Unavailable => false,
        };
        part.gpu_milli = if can_expect && !self.has_gpu_rules(id) { Gpus::WHOLE.into() } else { 0 };

        if run.need != Need::Part(part) {
            context.touch(IndexUpdate::Settings(id, run.demand()));
            if let Some(run) = self.runs.get_mut(id) {
                run.need = Need::Part(part);
            }
        }
    }

    /// Returns whether a GPU would break a limit of the run `id`, or expose it to its pool's rule for idle GPUs.
    fn has_gpu_rules(&self, id: RunId) -> bool {
        let rules = self.find_rules_of(id);
        rules.limits.gpus == Some(0) || rules.defaults.on_idle_gpus.or(rules.limits.on_idle_gpus).is_some()
    }
}
