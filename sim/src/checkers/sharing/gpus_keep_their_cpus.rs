//! Checks that, where a pool gives each GPU a share of CPUs or memory, runs without GPUs start only on the rest of a
//! node.

use super::list_planned_starts;
use crate::checkers::placement::steady_pool::StartStep;
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use crate::naive::run_rules::{find_share_of_gpu, find_spare, is_without_gpus};
use std::collections::BTreeMap;
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::resources::Resources;

pub(crate) struct GpusKeepTheirCpus;

impl Checker for GpusKeepTheirCpus {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        let state = at.before;
        let sum_held = |node: NodeId| {
            let held = state
                .attempts()
                .filter(|(_, attempt)| attempt.node == node && attempt.resources.gpu_milli == 0);
            held.fold(Resources::default(), |sum, (_, attempt)| sum.plus(&attempt.resources))
        };
        let mut held: BTreeMap<NodeId, Resources> = BTreeMap::new();
        for StartStep { run: id, places, .. } in list_planned_starts(at) {
            let Some(run) = state.run(id).filter(|run| is_without_gpus(&run.need)) else { continue };
            let Some((share, pool)) = find_share_of_gpu(state, run.pool).zip(state.pool(run.pool)) else {
                continue;
            };
            for node in places.iter().map(|place| place.node) {
                let Some(size) =
                    state.node(node).map(|node| node.capacity(pool)).filter(|size| size.gpu_milli > 0)
                else {
                    continue;
                };
                let (part, spare) = (run.need.on(size), find_spare(size, share));
                let sum = held.entry(node).or_insert_with(|| sum_held(node));
                *sum = sum.plus(&part);
                coverage.mark(Mark::StartedBesideGpus);
                // Runs that predate the rule may already exceed it, so check only the resources that this run takes.
                if (part.vcpu > 0 && sum.vcpu > spare.vcpu)
                    || (part.memory_mib > 0 && sum.memory_mib > spare.memory_mib)
                {
                    problems.push(format!(
                        "GPUs keep their CPUs: entry {}: with {id}, runs without GPUs hold {sum:?} of {node}, whose GPUs leave {spare:?}",
                        at.index
                    ));
                }
            }
        }
    }
}
