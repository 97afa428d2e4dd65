//! A machine: its agent with the runs, and its links to controllers.

use std::collections::{BTreeMap, VecDeque};
use tidegate_scheduler::ids::Fence;
use tidegate_scheduler::message::{FromWorker, ToWorker};
use tidegate_sim::agent::SimulatedAgent;
use tidegate_sim_base::Micros;

/// What happens on a machine.
pub(crate) enum ToMachine {
    /// The keeper looks after an attempt.
    Attempt(Fence),
    Message {
        controller: u64,
        link: u64,
        message: ToWorker,
    },
}

pub(crate) struct LeasedMachine {
    pub(crate) agent: SimulatedAgent,
    pub(crate) links: BTreeMap<u64, TestLink>,
    /// What would have happened since the machine sleeps; `None` while it is awake.
    pub(crate) asleep: Option<Vec<ToMachine>>,
    /// The agent is stopped. Its keeper and the runs go on.
    pub(crate) hangs: bool,
}

/// A link, as the machine's end knows it. It keeps the order and loses nothing while it lasts.
pub(crate) struct TestLink {
    pub(crate) number: u64,
    /// The controller's number of starts when it was made.
    pub(crate) life: u32,
    /// Seconds in which nothing got through in either direction.
    pub(crate) missed: u32,
    pub(crate) up: LinkDirection<FromWorker>,
    pub(crate) down: LinkDirection<ToWorker>,
}

/// One direction of a link.
pub(crate) struct LinkDirection<T> {
    pub(crate) waiting: VecDeque<T>,
    /// The latest arrival.
    pub(crate) last: Micros,
}

impl LeasedMachine {
    pub(crate) fn new(agent: SimulatedAgent) -> LeasedMachine {
        LeasedMachine { agent, links: BTreeMap::new(), asleep: None, hangs: false }
    }
}

impl TestLink {
    pub(crate) fn new(number: u64, life: u32) -> TestLink {
        TestLink { number, life, missed: 0, up: LinkDirection::new(), down: LinkDirection::new() }
    }
}

impl<T> LinkDirection<T> {
    fn new() -> LinkDirection<T> {
        LinkDirection { waiting: VecDeque::new(), last: Micros(0) }
    }
}
