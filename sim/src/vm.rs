//! A running VM, and the links of its agent to controllers.

mod gpus;
mod health;

pub(crate) use gpus::{GPU_MODELS, GpuLayout, SimulatedGpuModel, SimulatedGpus};
pub(crate) use health::{VmHealth, is_rejection, make_rejection};

use crate::agent::SimulatedAgent;
use crate::events::ToVm;
use std::collections::{BTreeMap, VecDeque};
use tidegate_scheduler::message::{FromWorker, ToWorker};
use tidegate_sim_base::Micros;

/// A VM whose agent has started.
pub(crate) struct RunningVm {
    pub(crate) agent: SimulatedAgent,
    /// Whether the VM is on. `false` while it reboots, during which it receives nothing.
    pub(crate) on: bool,
    /// Whether the VM is paused. Messages then wait in `inbox`.
    pub(crate) paused: bool,
    pub(crate) inbox: Vec<ToVm>,
    /// Whether the provider will report the VM as failed right after the VM's next report of an ended attempt.
    pub(crate) condemned: bool,
    pub(crate) health: VmHealth,
    /// The GPUs, if the VM is a machine whose agent reports them.
    pub(crate) gpus: Option<SimulatedGpus>,
    pub(crate) links: BTreeMap<u64, SimulatedLink>,
}

#[derive(Debug)]
pub(crate) struct LinkLane<T> {
    pub(crate) waiting: VecDeque<T>,
    pub(crate) last: Micros,
    pub(crate) pumping: bool,
}

impl<T> Default for LinkLane<T> {
    fn default() -> Self {
        LinkLane { waiting: VecDeque::new(), last: Micros(0), pumping: false }
    }
}

/// A link to a controller, as seen from the agent's side. Each end notices on its own that the link is broken.
#[derive(Debug)]
pub(crate) struct SimulatedLink {
    pub(crate) number: u64,
    /// The controller's number of starts at the time the link was established.
    pub(crate) life: u32,
    pub(crate) missed: u32,
    pub(crate) up_lane: LinkLane<FromWorker>,
    pub(crate) down_lane: LinkLane<ToWorker>,
}
