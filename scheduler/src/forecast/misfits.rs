//! Finds why no node of a pool could hold a run even if all were empty: their sizes, names, labels, GPUs, agents, tools or isolation.

use super::blocker::{Blocker, GpuStock};
use super::gpu_blockers::count_gpu_stock;
use super::isolation_blockers::{find_isolation_misfit, name_machines};
use super::wording::amount;
use crate::build_tools::BuildTools;
use crate::gpus::Devices;
use crate::ids::{NodeId, RunId};
use crate::machine::GPU_LABEL;
use crate::plan::elements_on;
use crate::resources::Need;
use crate::state::State;
use crate::state::pools::Pool;
use crate::state::runs::Run;
use std::collections::BTreeSet;
use std::fmt;

/// The number of machines with outdated agents that a reason names.
const NAMED_OUTDATED: usize = 10;

/// Returns the reasons why `run` fits no node of its pool. The list is empty if the run only has to wait for a node.
pub(super) fn find_misfits(state: &State, id: RunId, run: &Run, pool: &Pool) -> Vec<Blocker> {
    if let Some(too_large) = find_size_misfit(state, id, run, pool) {
        return vec![too_large];
    }
    if let Some(closed) = find_isolation_misfit(state, id) {
        return vec![closed];
    }

    // A run without requirements (`require` is 0) suits every node, and a pool can rent more of the VMs that meet them. The
    // pool of the server's own machine cannot.
    let is_met_by_vms = state.matches_vms(run.pool, id) && !state.machines().has_pool(run.pool);
    if run.demand().require == 0 || (is_met_by_vms && !pool.is_this_machine()) {
        return Vec::new();
    }

    // Only the machines that the run's choice of names allows count from here on.
    let choice = state.settings(id).map(|settings| &settings.machines);
    let is_allowed =
        |node: &NodeId| choice.is_none_or(|choice| choice.allows(state.find_machine_name(*node)));
    let of_pool = state.nodes().filter(|(_, node)| node.pool == run.pool).map(|(node, _)| node);
    let nodes: Vec<NodeId> = of_pool.filter(is_allowed).collect();
    let names_leave_no_node = nodes.is_empty();
    if names_leave_no_node && let Some(named) = describe_named_machines(state, id, names_leave_no_node) {
        return vec![named];
    }

    // A GPU model is required as a label. If a GPU has the right model but too little memory, do not also report a missing
    // label.
    let gpu_misfit = find_gpu_misfit(state, (id, run), pool, &nodes);
    let has_model = match &gpu_misfit {
        Some(Blocker::NoSuchGpus { model, .. }) => {
            let min_memory_mib = 0;
            nodes.iter().any(|node| !state.select_gpus(*node, model.as_deref(), min_memory_mib).is_empty())
        }
        _ => false,
    };
    let labels = list_required_labels(state, id);
    let lacks_labels = !labels.is_empty()
        && !has_model
        && !is_met_by_vms
        && !nodes.iter().any(|node| state.is_suitable_machine(*node, id));

    let mut misfits = Vec::new();
    if lacks_labels {
        misfits.push(Blocker::Labels { pool: pool.settings.name.clone(), labels });
    }
    misfits.extend(gpu_misfit);

    if !misfits.is_empty() {
        // These reasons count only the machines that the run names, so say which those are.
        let are_names_the_cause = false;
        misfits.extend(describe_named_machines(state, id, are_names_the_cause));
    } else if state.machines().has_pool(run.pool) && lacks_capable_nodes(state, id, run, pool, &nodes) {
        // Old agents and missing tools last only on joined machines. Other pools can get new nodes, which have the
        // controller's program.
        misfits.extend(find_outdated_agents(state, id, run));
        misfits.extend(find_missing_tools(state, id, run));
    }
    misfits
}

/// Returns whether none of `nodes` is large enough for a run and has the agent and the tools for it, whatever their phase.
fn lacks_capable_nodes(state: &State, id: RunId, run: &Run, pool: &Pool, nodes: &[NodeId]) -> bool {
    !nodes.iter().any(|node| state.fulfils(*node, id) && is_large_enough(state, *node, run, pool))
}

fn is_large_enough(state: &State, node: NodeId, run: &Run, pool: &Pool) -> bool {
    state.node(node).is_some_and(|node| elements_on(node.capacity(pool), &run.need) > 0)
}

/// Names the machines that a run could use if their agents were upgraded.
pub(super) fn find_outdated_agents(state: &State, id: RunId, run: &Run) -> Option<Blocker> {
    let pool = state.pool(run.pool)?;
    let of_pool = state.nodes().filter(|(_, node)| node.pool == run.pool).map(|(node, _)| node);
    let outdated = of_pool.filter(|node| {
        state.is_agent_too_old(*node, id)
            && state.is_suitable_machine(*node, id)
            && is_large_enough(state, *node, run, pool)
    });

    let name = |node: NodeId| state.find_machine_name(node).map_or_else(|| node.to_string(), str::to_owned);
    let names: BTreeSet<String> = outdated.map(name).collect();
    let others = names.len().saturating_sub(NAMED_OUTDATED) as u64;
    let machines: Vec<String> = names.into_iter().take(NAMED_OUTDATED).collect();
    (!machines.is_empty()).then_some(Blocker::OutdatedAgents { machines, others })
}

/// Names the machines that a run could use if they had the tools for its environment.
pub(super) fn find_missing_tools(state: &State, id: RunId, run: &Run) -> Option<Blocker> {
    let pool = state.pool(run.pool)?;

    let mut nodes = Vec::new();
    let mut missing = BuildTools::NONE;
    for (node, _) in state.nodes().filter(|(_, node)| node.pool == run.pool) {
        let own = state.find_missing_tools(node, id);
        if !own.is_empty() && state.is_suitable_machine(node, id) && is_large_enough(state, node, run, pool) {
            nodes.push(node);
            missing = missing.union(own);
        }
    }
    if nodes.is_empty() {
        return None;
    }

    let rule = format!(
        "it waits for a machine that can build its environment; an operator can install {missing} on {}",
        name_machines(state, &nodes)
    );
    Some(Blocker::LimitRule { rule })
}

/// Writes a [`Blocker::OutdatedAgents`] as a sentence.
pub(super) fn write_outdated(f: &mut fmt::Formatter<'_>, machines: &[String], others: u64) -> fmt::Result {
    write!(
        f,
        "its job needs a later release of the agent; an operator must upgrade {}",
        machines.join(", ")
    )?;
    if others > 0 { write!(f, " and {others} more") } else { Ok(()) }
}

/// Tells which machines a run names, since the other reasons count only those that it may use.
pub(super) fn describe_named_machines(state: &State, id: RunId, leaves_none: bool) -> Option<Blocker> {
    let settings = state.settings(id)?;
    if !settings.machines.has_names() {
        return None;
    }

    let only = settings.machines.only.iter().cloned().collect();
    let except = settings.machines.except.iter().cloned().collect();
    let partition = settings.find_partition().map(str::to_owned);
    Some(Blocker::NamedMachines { only, except, leaves_none, partition })
}

/// Writes a [`Blocker::NamedMachines`] as a sentence.
pub(super) fn write_named(f: &mut fmt::Formatter<'_>, blocker: &Blocker) -> fmt::Result {
    let Blocker::NamedMachines { only, except, leaves_none, partition } = blocker else { return Ok(()) };
    let list = |names: &[String]| match names {
        [one] => format!("machine {one}"),
        [first, second, third, _, _, ..] => {
            format!("machines {first}, {second}, {third} and {} others", names.len() - 3)
        }
        _ => format!("machines {}", names.join(", ")),
    };
    let allowed: Vec<String> = only.iter().filter(|name| !except.contains(name)).cloned().collect();

    if let Some(partition) = partition {
        write!(f, "in partition {partition}, ")?;
    }
    if allowed.is_empty() {
        write!(f, "it must not use {}", list(except))?;
    } else {
        write!(f, "it may use only {}", list(&allowed))?;
    }
    f.write_str(if *leaves_none { ", which leaves no machine of its pool" } else { "" })
}

/// Lists the node labels that the run `id` requires, each formatted as `name: value`.
fn list_required_labels(state: &State, id: RunId) -> Vec<String> {
    let required = state.settings(id).map(|settings| &settings.require);
    required.into_iter().flatten().map(|(name, value)| format!("{name}: {value}")).collect()
}

/// Lists what narrows the nodes of its pool for the run `id`: its labels, and its partition unless that is the whole pool.
pub(super) fn list_node_conditions(state: &State, id: RunId) -> Vec<String> {
    let is_part = |name: &&str| {
        let options = state.run(id).map(|run| state.pool_options(run.pool));
        options.is_some_and(|options| {
            options.partitions.get(*name).is_some_and(|partition| !partition.machines.is_empty())
        })
    };
    let partition = state.settings(id).and_then(|settings| settings.find_partition()).filter(is_part);
    let mut conditions = list_required_labels(state, id);
    conditions.extend(partition.map(|name| format!("partition: {name}")));
    conditions
}

/// Returns a `Blocker::TooLarge` if no machine of `pool` can hold `run`. That happens if the run was submitted before
/// any machine joined, or if the large machines have left.
fn find_size_misfit(state: &State, id: RunId, run: &Run, pool: &Pool) -> Option<Blocker> {
    let part = match &run.need {
        Need::Part(part) => part,
        Need::WholeNode => state.settings(id)?.least_machine.as_deref()?,
    };
    if pool.can_hold(&Need::Part(*part)) {
        return None;
    }

    Some(Blocker::TooLarge {
        pool: pool.settings.name.clone(),
        need: amount(part),
        largest: state.largest_machines(run.pool),
    })
}

/// Returns a `Blocker::NoSuchGpus` if none of `nodes` has enough GPUs of the model and memory that `run` requires,
/// whether or not the GPUs are in service.
fn find_gpu_misfit(
    state: &State,
    (id, run): (RunId, &Run),
    pool: &Pool,
    nodes: &[NodeId],
) -> Option<Blocker> {
    let settings = state.settings(id)?;
    let model = settings.require.get(GPU_LABEL);
    let requirement = settings.gpus;
    let has_requirement = model.is_some() || !requirement.is_empty();

    // Without GPU records, the model is known only from the node's label, and `Blocker::Labels` reports a mismatch.
    let is_only_label =
        requirement.is_empty() && nodes.iter().all(|node| state.gpu_records(*node).is_empty());
    if !has_requirement || is_only_label || nodes.is_empty() {
        return None;
    }

    // A run that takes a whole node needs all of its GPUs to match.
    let needed_gpus = match run.need {
        Need::Part(part) => Some(part.gpu_milli.div_ceil(1000)),
        Need::WholeNode => None,
    };
    let list_gpus = |node: NodeId| Devices::first(state.node(node).map_or(0, |node| node.gpus.free().len()));
    let has_enough = |&node: &NodeId| {
        let matching = state.find_matching_gpus(node, id);
        // Group the node's matching GPUs by kind.
        let stock = count_gpu_stock(state, [(node, matching.intersection(list_gpus(node)))].into_iter());

        // If the run needs a single model, only the GPUs of the most frequent one count.
        let count_usable_with = |kind: &GpuStock| -> u32 {
            let usable = stock.iter().filter(|other| !requirement.is_uniform || other.model == kind.model);
            usable.map(|other| other.count).sum()
        };
        let usable = stock.iter().map(count_usable_with).max().unwrap_or(0);
        !matching.is_empty() && usable >= needed_gpus.unwrap_or(list_gpus(node).count() as u32)
    };
    if nodes.iter().any(has_enough) {
        return None;
    }

    Some(Blocker::NoSuchGpus {
        pool: pool.settings.name.clone(),
        needed: needed_gpus,
        model: model.cloned(),
        min_memory_mib: requirement.min_memory_mib,
        is_uniform: requirement.is_uniform,
        present: count_gpu_stock(state, nodes.iter().map(|node| (*node, list_gpus(*node)))),
    })
}
