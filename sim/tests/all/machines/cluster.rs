//! Three controllers and four machines in virtual time, with a client that submits runs for the machines.

use super::client::requests;
use super::controller::{ControllerInput, FOUNDERS, LeaseController};
use super::faults::Fault;
use super::machine::{LeasedMachine, ToMachine};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::event::What;
use tidegate_scheduler::ids::{ClientToken, Fence, NodeId, Slot};
use tidegate_scheduler::message::{Assignment, End, ToWorker};
use tidegate_scheduler::time::Millis;
use tidegate_scheduler::{Effect, Input, Limits, State};
use tidegate_sim::agent::{AgentAction, AttemptScript};
use tidegate_sim::clock::{HostClock, TRUE_RATE};
use tidegate_sim::engine::Engine;
use tidegate_sim::network::{Quality, SimulatedHost, SimulatedNetwork};
use tidegate_sim_base::Micros;
use tidegate_sim_base::Random;

/// Largest deviation of a controller's clock, in millionths. A lease ends 5 % early.
const DRIFT: u64 = 10_000;
/// How many lines of the log are kept.
const LOG_LINES: usize = 300;

pub(crate) enum LeaseEvent {
    Second,
    Wake { id: u64 },
    Controller { id: u64, what: ControllerInput },
    Machine { node: NodeId, what: ToMachine },
    FaultBegins,
    FaultEnds(Fault),
}

pub(crate) struct MachineCluster {
    seed: u64,
    pub(super) engine: Engine<LeaseEvent>,
    pub(super) network: SimulatedNetwork,
    pub(super) random: Random,
    pub(super) limits: Limits,
    pub(super) controllers: BTreeMap<u64, LeaseController>,
    pub(super) machines: BTreeMap<NodeId, LeasedMachine>,
    pub(super) faults: Vec<Fault>,
    pub(super) healed: bool,
    /// Number of the newest link, blocked path or request.
    pub(super) next_number: u64,
    /// Requests that are not answered yet, in order.
    pub(super) wanted: VecDeque<ClientCommand>,
    /// The request in progress, and when it was sent.
    pub(super) in_flight: Option<(ClientToken, Micros)>,
    /// Attempts that were given up without a report.
    lost: BTreeSet<Fence>,
    allowed_overlaps: u64,
    /// A deliberate bug, which the check of overlaps must find.
    pub(crate) names_lost_attempts: bool,
    pub(super) problems: Vec<String>,
    /// What happened last, for a failed test.
    log: VecDeque<String>,
}

impl MachineCluster {
    pub(crate) fn new(seed: u64) -> MachineCluster {
        let mut random = Random::stream(seed, "machines");
        let lost_after = Millis::seconds([5, 10, 20][random.below(3) as usize]);
        let limits = Limits {
            lost_after,
            entries_per_snapshot: u64::MAX,
            bytes_per_snapshot: u64::MAX,
            ..Limits::default()
        };
        let quality = Quality {
            delay_min: Micros(100),
            delay_mean: Micros(random.scale(200..=20_000)),
            loss: 10_000,
            duplicate: 10_000,
            reorder: 50_000,
            queue: None,
        };
        let mut cluster = MachineCluster {
            seed,
            engine: Engine::default(),
            network: SimulatedNetwork::new(quality, Random::stream(seed, "network")),
            random,
            limits,
            controllers: BTreeMap::new(),
            machines: BTreeMap::new(),
            faults: Vec::new(),
            healed: false,
            next_number: 0,
            wanted: requests(),
            in_flight: None,
            lost: BTreeSet::new(),
            allowed_overlaps: 0,
            names_lost_attempts: false,
            problems: Vec::new(),
            log: VecDeque::new(),
        };
        for id in FOUNDERS {
            let rate = TRUE_RATE - DRIFT + cluster.random.below(2 * DRIFT + 1);
            let clock = HostClock::start(Micros(0), rate);
            cluster.controllers.insert(id, LeaseController::new(id, cluster.limits.clone(), clock));
            cluster.start(id);
        }
        cluster.engine.after(Micros::seconds(1), LeaseEvent::Second);
        cluster.next_fault();
        cluster
    }

    pub(crate) fn now(&self) -> Micros {
        self.engine.now()
    }

    pub(crate) fn problems(&self) -> &[String] {
        &self.problems
    }

    pub(crate) fn log(&self) -> String {
        self.log.iter().map(|line| format!("{line}\n")).collect()
    }

    pub(super) fn note(&mut self, what: &str) {
        self.log.push_back(format!("{} {what}", self.engine.now()));
        if self.log.len() > LOG_LINES {
            self.log.pop_front();
        }
    }

    pub(crate) fn lost(&self) -> usize {
        self.lost.len()
    }

    pub(crate) fn allowed_overlaps(&self) -> u64 {
        self.allowed_overlaps
    }

    pub(crate) fn thaws(&self) -> u64 {
        self.machines.values().map(|machine| machine.agent.thaws()).sum()
    }

    /// Runs until a moment, or until something is wrong.
    pub(crate) fn run_until(&mut self, end: Micros) {
        while self.problems.is_empty() {
            match self.engine.next(end) {
                None => return,
                Some(LeaseEvent::Second) => self.second(),
                Some(LeaseEvent::Wake { id }) => self.wake_controller(id),
                Some(LeaseEvent::Controller { id, what }) => self.reach_controller(id, what),
                Some(LeaseEvent::Machine { node, what }) => {
                    self.reach_machine(node, what);
                    self.look_for_overlaps();
                }
                Some(LeaseEvent::FaultBegins) => self.begin_fault(),
                Some(LeaseEvent::FaultEnds(fault)) => {
                    self.end_fault(fault);
                    self.look_for_overlaps();
                }
            }
        }
    }

    fn second(&mut self) {
        self.engine.after(Micros::seconds(1), LeaseEvent::Second);
        let now = self.now();
        let awake = self.machines.iter().filter(|(_, machine)| machine.asleep.is_none());
        let awake: Vec<NodeId> = awake.map(|(node, _)| *node).collect();
        for node in awake {
            self.maintain_links(node);
            if let Some(machine) = self.machines.get_mut(&node).filter(|machine| !machine.hangs) {
                let actions = machine.agent.tick(now);
                self.act(node, actions);
            }
        }
        self.send_request();
    }

    pub(super) fn start(&mut self, id: u64) {
        let now = self.now();
        let Some(controller) = self.controllers.get_mut(&id) else { return };
        let effects = controller.start(now);
        self.carry_out(id, effects);
    }

    pub(super) fn reach_controller(&mut self, id: u64, what: ControllerInput) {
        let Some(controller) = self.controllers.get_mut(&id).filter(|controller| controller.core.is_some())
        else {
            return;
        };
        if let Some(mailbox) = &mut controller.mailbox {
            mailbox.push(what);
            return;
        }
        let input = match what {
            ControllerInput::Synced { life } if life != controller.life => return,
            ControllerInput::Synced { .. } => controller.sync().map(|number| Input::Persisted { number }),
            ControllerInput::Peer(message) => Some(Input::Peer { message }),
            ControllerInput::LinkUp { node, link } => {
                controller.links.insert(node, link);
                Some(Input::WorkerConnected { node })
            }
            ControllerInput::LinkDown { node, link } => {
                if controller.links.get(&node) != Some(&link) {
                    return;
                }
                controller.links.remove(&node);
                Some(Input::WorkerDisconnected { node })
            }
            ControllerInput::Worker { node, link, message } => {
                (controller.links.get(&node) == Some(&link)).then_some(Input::Worker { node, message })
            }
        };
        if let Some(input) = input {
            self.step(id, input);
        }
    }

    fn wake_controller(&mut self, id: u64) {
        let now = self.now();
        let Some(controller) = self.controllers.get_mut(&id).filter(|controller| controller.is_up()) else {
            return;
        };
        if controller.wakes_at.take_if(|at| *at <= now).is_some() {
            self.step(id, Input::Wake);
        }
    }

    pub(super) fn step(&mut self, id: u64, input: Input) {
        let now = self.now();
        let Some(controller) = self.controllers.get_mut(&id) else { return };
        let effects = controller.step(now, input);
        self.carry_out(id, effects);
    }

    pub(super) fn schedule_wakeup(&mut self, id: u64) {
        let now = self.now();
        let Some(controller) = self.controllers.get_mut(&id) else { return };
        let Some(at) = controller.next_wakeup(now) else { return };
        if controller.wakes_at.is_none_or(|known| known > at) {
            controller.wakes_at = Some(at);
            self.engine.at(at, LeaseEvent::Wake { id });
        }
    }

    fn carry_out(&mut self, id: u64, effects: Vec<Effect>) {
        let now = self.now();
        for effect in effects {
            match effect {
                Effect::Persist(write) => {
                    let Some(controller) = self.controllers.get_mut(&id) else { return };
                    controller.write(write);
                    let what = ControllerInput::Synced { life: controller.life };
                    let span = Micros(self.random.between(100..=20_000));
                    self.engine.after(span, LeaseEvent::Controller { id, what });
                }
                Effect::SendPeer { to, message } => {
                    let from = SimulatedHost::Controller(id);
                    let far = SimulatedHost::Controller(to);
                    for at in self.network.toss(now, from, far).into_iter().flatten() {
                        let what = ControllerInput::Peer(message.clone());
                        self.engine.at(at, LeaseEvent::Controller { id: to, what });
                    }
                }
                Effect::SendWorker { node, message } => self.send_down(id, node, message),
                Effect::Reply { token, result } => self.handle_response(token, result),
                Effect::Record(event) => {
                    if let What::Requeued { fence, report: None, .. } = event.what
                        && self.lost.insert(fence)
                    {
                        self.note(&format!("{fence} is lost"));
                    }
                }
                Effect::Lead { term } => self.note(&format!("controller {id} leads in term {term}")),
                Effect::Follow
                | Effect::Members
                | Effect::Readable { .. }
                | Effect::Provision { .. }
                | Effect::Release { .. }
                | Effect::Compact { .. } => {}
                other => self.problems.push(format!("controller {id} must not do this: {other:?}")),
            }
        }
        self.schedule_wakeup(id);
    }

    pub(super) fn reach_machine(&mut self, node: NodeId, what: ToMachine) {
        let now = self.now();
        let seed = self.seed;
        let Some(machine) = self.machines.get_mut(&node) else { return };
        if let Some(missed) = &mut machine.asleep {
            missed.push(what);
            return;
        }
        let mut note = String::new();
        let actions = match what {
            ToMachine::Attempt(fence) => machine.agent.wake(now, fence),
            ToMachine::Message { controller, link, mut message } => {
                let is_open = machine.links.get(&controller).is_some_and(|known| known.number == link);
                if machine.hangs || !is_open {
                    return;
                }
                if let ToWorker::Valid { fences, .. } = &mut message
                    && self.names_lost_attempts
                {
                    fences.extend(&self.lost);
                }
                note = match &message {
                    ToWorker::Start(start) => format!("{node} gets {}", start.fence),
                    ToWorker::Stop { fence, cause } => format!("{node} must stop {fence}: {cause:?}"),
                    ToWorker::Renewed { sent, .. } => format!("{node} has a lease from {sent:?}"),
                    _ => String::new(),
                };
                machine.agent.receive(now, controller, message, &mut |start| script(seed, start))
            }
        };
        if !note.is_empty() {
            self.note(&note);
        }
        self.act(node, actions);
    }

    fn act(&mut self, node: NodeId, actions: Vec<AgentAction>) {
        let hangs = self.machines.get(&node).is_none_or(|machine| machine.hangs);
        for action in actions {
            match action {
                AgentAction::Send { link, message } if !hangs => self.send_up(node, link, message),
                AgentAction::Wake { at, fence } => {
                    self.engine.at(at, LeaseEvent::Machine { node, what: ToMachine::Attempt(fence) });
                }
                AgentAction::Send { .. } | AgentAction::Ignored => {}
            }
        }
    }

    /// Records a problem if a leased element runs twice. Sleeping machines do not count, since their processes do nothing.
    fn look_for_overlaps(&mut self) {
        let mut running: BTreeMap<Slot, Vec<(NodeId, &Assignment)>> = BTreeMap::new();
        for (node, machine) in self.machines.iter().filter(|(_, machine)| machine.asleep.is_none()) {
            for attempt in machine.agent.running() {
                running.entry(attempt.slot).or_default().push((*node, attempt));
            }
        }
        for (slot, attempts) in running.into_iter().filter(|(_, attempts)| attempts.len() > 1) {
            if attempts.iter().all(|(_, attempt)| !attempt.is_leased) {
                self.allowed_overlaps += 1;
                continue;
            }
            let describe = |(node, attempt): &(NodeId, &Assignment)| format!("{} on {node}", attempt.fence);
            let attempts: Vec<String> = attempts.iter().map(describe).collect();
            self.problems.push(format!(
                "at {:?} {slot:?} runs as {}",
                self.engine.now(),
                attempts.join(" and ")
            ));
        }
    }

    /// The leader of the latest term that is not stopped.
    pub(super) fn leader(&self) -> Option<u64> {
        let leads = |(id, controller): (&u64, &LeaseController)| {
            let core = controller.core.as_ref().filter(|core| controller.is_up() && core.is_leading())?;
            Some((core.term(), *id))
        };
        self.controllers.iter().filter_map(leads).max().map(|(_, id)| id)
    }

    pub(crate) fn leading_state(&self) -> Option<&State> {
        Some(self.controllers.get(&self.leader()?)?.core.as_ref()?.state())
    }
}

/// How an attempt goes, if nothing ends it early.
fn script(seed: u64, start: &Assignment) -> AttemptScript {
    let mut random = Random::stream(seed ^ start.fence.0.wrapping_mul(0x9e37_79b9_7f4a_7c15), "script");
    AttemptScript {
        prepare: Micros::millis(random.between(1..=400)),
        run: Micros(random.exponential(30_000_000)),
        finalize: Micros::millis(random.between(1..=100)),
        end: End::Succeeded,
        saves: None,
        stall: None,
    }
}
