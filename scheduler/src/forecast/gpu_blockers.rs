//! Finds and formats the blockers that concern individual GPUs: their health, their models and their memory.

use super::blocker::{Blocker, GpuOutageCause, GpuStock};
use super::usable_capacity::UsableCapacity;
use crate::action::{Hint, UserAction};
use crate::gpu_record::GpuOutage;
use crate::gpus::{Devices, Gpus};
use crate::ids::NodeId;
use crate::resources::Need;
use crate::state::State;
use crate::variants::unreachable_variant;
use std::collections::BTreeMap;
use std::fmt;

/// The maximum number of out-of-service GPUs that get a blocker of their own.
const NAMED_GPUS: usize = 4;
/// The maximum number of kinds of GPU that a sentence lists.
const NAMED_KINDS: usize = 6;

/// Counts GPUs by model and memory.
pub(super) fn count_gpu_stock(state: &State, gpus: impl Iterator<Item = (NodeId, Devices)>) -> Vec<GpuStock> {
    let mut counts: BTreeMap<(&str, u64), u32> = BTreeMap::new();
    for (node, devices) in gpus {
        for device in devices.iter() {
            let model = state.find_device_model(node, device).unwrap_or_default();
            let memory_mib = state.gpu_records(node).get(device).map_or(0, |record| record.memory_mib);
            *counts.entry((model, memory_mib)).or_default() += 1;
        }
    }

    let to_stock = |((model, memory_mib), count): ((&str, u64), u32)| GpuStock {
        model: model.to_owned(),
        memory_mib,
        count,
    };
    counts.into_iter().map(to_stock).collect()
}

/// Lists the GPUs that would suit the run but are out of service, on those of `nodes` that have too few free GPUs for
/// the run.
fn list_blocking_gpus(capacity: &UsableCapacity<'_>, nodes: &[NodeId]) -> Vec<(NodeId, usize)> {
    let state = capacity.view.input.state;
    let demand = &capacity.demand;
    let is_short = |node: &NodeId| {
        capacity.find_free(*node).is_some_and(|free| match demand.need {
            Need::WholeNode => true,
            Need::Part(part) => part.gpus().is_some_and(|need| {
                let (count, each) = need.parts();
                free.gpus.with(each).0 < count * demand.members as usize
            }),
        })
    };

    let mut found = Vec::new();
    for node in nodes.iter().copied().filter(is_short) {
        let blocked = state.find_blocked_gpus(node).union(find_taken_gpus(capacity, node));
        let blocked = blocked.intersection(state.find_matching_gpus(node, capacity.who.run));
        found.extend(blocked.iter().map(|device| (node, device)));
    }
    found
}

/// Returns the GPUs of `node` that have room for the run's share, but hold another run and admit only one.
fn find_taken_gpus(capacity: &UsableCapacity<'_>, node: NodeId) -> Devices {
    let state = capacity.view.input.state;
    let (Some(share), Some(known)) = (capacity.who.find_share(), state.node(node)) else {
        return Devices::NONE;
    };
    let has_room = |device: &usize| {
        known.gpus.free().get(*device).is_some_and(|free| (share..Gpus::WHOLE).contains(free))
    };
    state.find_exclusive_gpus(node).iter().filter(has_room).collect()
}

/// Returns a blocker, with the cause, for each of the first few out-of-service GPUs that the run could otherwise use.
#[deny(clippy::wildcard_enum_match_arm)]
pub(super) fn find_gpu_outages(capacity: &UsableCapacity<'_>, nodes: &[NodeId]) -> Vec<Blocker> {
    let state = capacity.view.input.state;
    let gpus = list_blocking_gpus(capacity, nodes);

    let describe = |(at, &(node, device)): (usize, &(NodeId, usize))| {
        let (cause, why) = match state.find_gpu_outage(node, device) {
            Some(GpuOutage::Unhealthy(why)) => (GpuOutageCause::Unhealthy, why),
            Some(GpuOutage::Drained(why)) => (GpuOutageCause::Drained, why),
            Some(GpuOutage::Foreign(process)) => (GpuOutageCause::Foreign, process),
            Some(_) => unreachable_variant(),
            None => (GpuOutageCause::Exclusive, ""),
        };

        // The last GPU that is named also counts those that are not.
        let others = if at + 1 == NAMED_GPUS { (gpus.len() - NAMED_GPUS) as u64 } else { 0 };
        Blocker::GpuOutOfService {
            pool: capacity.view.pool.settings.name.clone(),
            node: node.to_string(),
            machine: state.machines().node(node).map(|machine| machine.name.to_string()),
            device: device as u8,
            cause,
            why: why.to_owned(),
            others,
        }
    };

    gpus.iter().take(NAMED_GPUS).enumerate().map(describe).collect()
}

/// Returns the blocker for a run that would fit on `hosts` if its GPUs could be of several models.
pub(super) fn describe_mixed_models(capacity: &UsableCapacity<'_>, hosts: &[(NodeId, u32)]) -> Blocker {
    let each = match capacity.demand.need {
        Need::Part(part) => part.gpus().map_or(Gpus::WHOLE, |need| need.parts().1),
        Need::WholeNode => Gpus::WHOLE,
    };
    let list_free = |&(node, _): &(NodeId, u32)| {
        let gpus = capacity.find_free(node)?.gpus;
        Some((node, (0..gpus.free().len()).filter(|device| gpus.free()[*device] >= each).collect()))
    };
    Blocker::MixedGpuModels {
        pool: capacity.view.pool.settings.name.clone(),
        free: count_gpu_stock(capacity.view.input.state, hosts.iter().filter_map(list_free)),
    }
}

/// Returns the hint for a `GpuOutOfService` or `NoSuchGpus` blocker, or `None` for any other.
pub(super) fn build_gpu_hint(blocker: &Blocker) -> Option<Hint> {
    Some(match blocker {
        Blocker::GpuOutOfService { node, device, cause: GpuOutageCause::Drained, .. } => {
            let resume = UserAction::ResumeGpu { node: node.clone(), device: *device };
            Hint::around("", resume, " lets runs start there again")
        }
        Blocker::GpuOutOfService { .. } | Blocker::NoSuchGpus { .. } => {
            Hint::around("", UserAction::list("gpu"), " shows all GPUs")
        }
        _ => return None,
    })
}

/// Writes the sentence for a blocker about individual GPUs.
pub(super) fn write_gpu_reason(f: &mut fmt::Formatter<'_>, blocker: &Blocker) -> fmt::Result {
    match blocker {
        Blocker::GpuOutOfService { node, machine, device, cause, why, others, .. } => {
            let machine = machine.as_ref().map(|name| format!(" on machine {name}")).unwrap_or_default();
            let why = if why.is_empty() { String::new() } else { format!(" ({why})") };
            write!(f, "GPU {device} of node {node}{machine} ")?;
            match cause {
                GpuOutageCause::Unhealthy => write!(f, "is unhealthy{why}")?,
                GpuOutageCause::Drained => write!(f, "is drained{why}")?,
                GpuOutageCause::Exclusive => write!(f, "admits only one process, and another run holds it")?,
                GpuOutageCause::Foreign => write!(f, "is used outside Tidegate{why}")?,
            }

            match others {
                0 => Ok(()),
                1 => write!(f, "; 1 more GPU is out of service"),
                others => write!(f, "; {others} more GPUs are out of service"),
            }
        }
        Blocker::NoSuchGpus { pool, needed, model, min_memory_mib, is_uniform, present } => {
            write!(f, "no node of pool {pool} has ")?;
            // `needed` is a number of GPUs, or `None` for a run that takes a whole node, all of whose GPUs must match.
            match needed {
                None => write!(f, "only GPUs")?,
                Some(..2) => write!(f, "a GPU")?,
                Some(needed) => write!(f, "{needed} GPUs")?,
            }

            match (model, is_uniform) {
                (Some(model), true) => write!(f, " of one model that matches {model}")?,
                (Some(model), false) => write!(f, " of model {model}")?,
                (None, true) => write!(f, " of one model")?,
                (None, false) => {}
            }

            if *min_memory_mib > 0 {
                write!(f, " with at least {} of memory", format_memory(*min_memory_mib))?;
            }
            write!(f, "; the pool has {}", format_stock(present))
        }
        Blocker::MixedGpuModels { pool, free } => write!(
            f,
            "its GPUs must be of one model (`same_gpu_model`), and pool {pool} has too few of each free: {}",
            format_stock(free)
        ),
        _ => Ok(()),
    }
}

fn format_memory(mib: u64) -> String {
    if mib < 1024 { format!("{mib} MiB") } else { format!("{} GiB", (mib + 512) / 1024) }
}

/// Formats kinds of GPUs, as in `2 of NVIDIA L4 (22 GiB), 1 of an unknown model`.
fn format_stock(stock: &[GpuStock]) -> String {
    let format = |GpuStock { model, memory_mib, count }: &GpuStock| {
        let model = if model.is_empty() { "an unknown model" } else { model };
        let memory =
            if *memory_mib > 0 { format!(" ({})", format_memory(*memory_mib)) } else { String::new() };
        format!("{count} of {model}{memory}")
    };

    let named = stock.iter().take(NAMED_KINDS).map(format).collect::<Vec<_>>().join(", ");
    match stock.len() {
        0 => "no GPU".to_owned(),
        1..=NAMED_KINDS => named,
        _ => format!("{named} and others"),
    }
}
