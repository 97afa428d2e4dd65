//! The simulated cluster: controllers with disks and clocks, VMs with agents, a cloud, clients, and the
//! network between them, driven by one event loop on one thread.

mod controllers;
mod effects;
mod fault_effects;
mod fault_injection;
mod healing;
pub(crate) mod hung_disks;
mod invalid_input;
mod links;
mod membership;
mod observe;
mod requests;
mod snapshots;
mod stuck_attempts;
mod vms;

use crate::checkers::attempts_end_or_are_reported::AttemptsEndOrAreReported;
use crate::checkers::placement::possible_work::{PossibleWork, ScanContext};
use crate::checkers::pools::lost_nodes_were_silent::LostNodesWereSilent;
use crate::checkers::pools::vms_are_known::VmsAreKnown;
use crate::checkers::replication::one_leader_per_term::OneLeaderPerTerm;
use crate::client_request::ClientRequest;
use crate::cloud::Cloud;
use crate::controller::SimulatedController;
use crate::coverage::Coverage;
use crate::engine::Engine;
use crate::events::{Call, ClusterEvent};
use crate::faults::{self, ScheduledFault};
use crate::network::{SimulatedHost, SimulatedNetwork};
use crate::options::SimulationOptions;
use crate::reference::ReferenceReplica;
use crate::simulation_log::SimulationLog;
use crate::swarm::Swarm;
use crate::vm::RunningVm;
use crate::workload::{self, PlannedRequest};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use tidegate_scheduler::consensus::{Members, PeerMessage};
use tidegate_scheduler::ids::{ClientToken, Fence, RequestKey};
use tidegate_scheduler::time::WallMicros;
use tidegate_sim_base::Micros;
use tidegate_sim_base::Random;

/// The time after which a leader must have handled all waiting work.
const STEADY: Micros = Micros::seconds(25);

pub(crate) struct SimulatedWorld {
    pub(crate) swarm: Swarm,
    pub(crate) engine: Engine<ClusterEvent>,
    pub(crate) network: SimulatedNetwork,
    pub(crate) controllers: BTreeMap<u64, SimulatedController>,
    pub(crate) cloud: Cloud,
    pub(crate) vms: BTreeMap<u64, RunningVm>,
    are_machines_unconfined: bool,
    pub(crate) requests: Vec<ClientRequest>,
    pub(crate) reference: ReferenceReplica,
    pub(crate) log: SimulationLog,
    pub(crate) coverage: Coverage,
    /// The violated guarantees. The simulation ends with the first one.
    pub(crate) problems: Vec<String>,
    /// The random number generator for all draws that no other part makes.
    pub(crate) random: Random,
    pub(crate) planned: Vec<PlannedRequest>,
    /// Keys of the commands that clients sent in the first phase: each counts once.
    pub(crate) commands: BTreeSet<RequestKey>,
    pub(crate) faults: Vec<ScheduledFault>,
    /// The last transfer of leadership: the controller that was leader, the time of the request, and whether a fault
    /// caused it.
    transferring: Option<(u64, Micros, bool)>,
    /// The pending replacements, each as the old controller, its successor, and whether the old one was healthy.
    replacements: Vec<(u64, u64, bool)>,
    /// The requests to which a core still has to respond, each with the ID of that core's controller.
    calls: BTreeMap<ClientToken, (Call, u64)>,
    /// For each pending read, the index of the newest committed entry when the read began.
    read_floors: BTreeMap<ClientToken, u64>,
    /// The index of the newest request of the client that reads continuously.
    watched: Option<usize>,
    /// The controller that last responded to each client. The client sends its next request there first.
    preferred: BTreeMap<SimulatedHost, u64>,
    /// The attempts whose progress the server has confirmed.
    confirmed: BTreeSet<Fence>,
    next_token: u64,
    next_link: u64,
    cloud_at: Option<Micros>,
    one_leader: OneLeaderPerTerm,
    pub(crate) silence: LostNodesWereSilent,
    ends: AttemptsEndOrAreReported,
    /// Some old messages between controllers, to be sent again.
    old_messages: VecDeque<PeerMessage>,
    pub(crate) vm_checker: VmsAreKnown,
    /// The scan for work that the leader has left undone, which also runs in the first phase.
    possible_work: PossibleWork,
    steady: Option<(u64, u32, Micros)>,
    /// The newest membership that any controller has applied.
    pub(crate) members: Members,
    /// The three newest memberships, oldest first.
    recent_members: Vec<Members>,
    /// Whether the second phase has begun. From then on, whatever still fails does so for ever, and no new fault
    /// begins.
    pub(crate) healed: bool,
    /// The healed quorum, which must meet all demands.
    pub(crate) healed_quorum: BTreeSet<u64>,
}

impl SimulatedWorld {
    pub(crate) fn new(seed: u64, options: &SimulationOptions) -> SimulatedWorld {
        let swarm = Swarm::draw(seed, &options.without);
        let founders: Vec<u64> = (1..=swarm.founders).collect();
        let mut planned = workload::draw::plan(seed, &swarm.mix, swarm.safety);
        planned.retain(|planned| !options.skip_requests.contains(&planned.number));
        let mut faults = faults::schedule(seed, &swarm.gaps, swarm.safety);
        faults.retain(|fault| !options.skip_faults.contains(&fault.number));
        SimulatedWorld {
            engine: Engine::default(),
            network: SimulatedNetwork::new(swarm.quality, Random::stream(seed, "network")),
            controllers: BTreeMap::new(),
            cloud: Cloud::new(swarm.cloud, Random::stream(seed, "cloud")),
            vms: BTreeMap::new(),
            are_machines_unconfined: options.are_machines_unconfined
                || Random::stream(seed, "confinement").below(10) == 0,
            requests: Vec::new(),
            reference: ReferenceReplica::new(&founders, swarm.limits.clone()),
            log: SimulationLog::new(options.log),
            coverage: Coverage::default(),
            problems: Vec::new(),
            random: Random::stream(seed, "world"),
            planned,
            commands: BTreeSet::new(),
            faults,
            transferring: None,
            replacements: Vec::new(),
            calls: BTreeMap::new(),
            read_floors: BTreeMap::new(),
            preferred: BTreeMap::new(),
            watched: None,
            confirmed: BTreeSet::new(),
            next_token: 0,
            next_link: 0,
            cloud_at: None,
            one_leader: OneLeaderPerTerm::default(),
            silence: LostNodesWereSilent::default(),
            ends: AttemptsEndOrAreReported::default(),
            old_messages: VecDeque::new(),
            vm_checker: VmsAreKnown::default(),
            possible_work: PossibleWork::default(),
            steady: None,
            members: Members::of(&founders),
            recent_members: vec![Members::of(&founders)],
            healed: false,
            healed_quorum: BTreeSet::new(),
            swarm,
        }
    }

    /// Starts the founders, and schedules requests and faults.
    pub(crate) fn begin(&mut self) {
        let founders: Vec<u64> = (1..=self.swarm.founders).collect();
        founders.iter().for_each(|id| self.add_controller(*id));
        founders.iter().for_each(|id| self.start(*id));
        if let Some(first) = self.planned.first() {
            self.engine.at(first.at, ClusterEvent::Planned { at: 0 });
        }
        for (at, fault) in self.faults.iter().enumerate() {
            self.engine.at(fault.at, ClusterEvent::Fault { at });
        }
        self.engine.after(Micros::seconds(1), ClusterEvent::Second);
        self.watch();
    }

    pub(crate) fn now(&self) -> Micros {
        self.engine.now()
    }

    pub(crate) fn log_line(&mut self, line: impl FnOnce() -> String) {
        self.log.add_line(self.engine.now(), line);
    }

    /// Handles events up to `end`, or until a guarantee is violated.
    pub(crate) fn run_until(&mut self, end: Micros) {
        while self.problems.is_empty() {
            let Some(event) = self.engine.next(end) else { return };
            self.happen(event);
        }
    }

    fn happen(&mut self, event: ClusterEvent) {
        match event {
            ClusterEvent::Controller { to, what } => self.reach_controller(to, what),
            ClusterEvent::Vm { vm, what } => self.reach_vm(vm, what),
            ClusterEvent::Cloud => self.advance_cloud(),
            ClusterEvent::Request { number, step } => self.step_request(number, step),
            ClusterEvent::Restart { controller } => self.restart(controller),
            ClusterEvent::Resume { controller, life } => self.resume(controller, life),
            ClusterEvent::Stop { controller, life } => self.stop(controller, life),
            ClusterEvent::Planned { at } => self.send_planned(at),
            ClusterEvent::Watch => self.watch(),
            ClusterEvent::Fault { at } => self.begin_fault(at),
            ClusterEvent::FaultEnds { at } => self.end_fault(at),
            ClusterEvent::Second => self.second(),
        }
    }

    /// Runs the checks and the upkeep that are due every second.
    fn second(&mut self) {
        let now = self.now();
        let leader = self.leader().map(|id| (id, self.controllers[&id].life));
        self.vm_checker.look(now, leader, self.reference.state(), &self.cloud, &mut self.coverage);
        self.problems.extend(self.vm_checker.find_violations(now));
        if (now.0 / 1_000_000).is_multiple_of(15) {
            self.exchange_cards();
        }
        if (now.0 / 1_000_000).is_multiple_of(3) {
            self.check_possible_work(leader);
        }
        self.confirm_progress();
        self.probe_hung_disks();
        self.check_stuck_attempts();
        self.maintain_membership();
        self.upgrade_now_and_then();
        self.engine.after(Micros::seconds(1), ClusterEvent::Second);
    }

    /// Checks that a leader that has led for longer than `STEADY` leaves no possible work undone, whatever else fails.
    fn check_possible_work(&mut self, leader: Option<(u64, u32)>) {
        let now = self.now();
        // A leader stays in office for a while even if a majority's disks hang, so it counts as steady only while all
        // disks can write.
        let can_write = self.healed || self.controllers.values().all(SimulatedController::can_write);
        let leader = leader.filter(|(id, _)| can_write && self.reaches_majority(*id));
        self.steady = leader.map(|(id, life)| match self.steady {
            Some((known, lived, since)) if (known, lived) == (id, life) => (id, life, since),
            _ => (id, life, now),
        });
        let since = self.steady.map_or(now, |(_, _, since)| since);
        let mut possible_work = std::mem::take(&mut self.possible_work);
        let missing = self.scan_possible_work(&mut possible_work);
        self.possible_work = possible_work;
        if now.since(since) > STEADY {
            self.problems.extend(missing);
        }
    }

    /// Returns whether `leader` can exchange messages with a majority of voters that store its entries. If it cannot, it commits
    /// nothing, but delayed copies of old responses, or a voter that has no room for a snapshot, can still keep it in office.
    fn reaches_majority(&self, leader: u64) -> bool {
        let is_reached = |voter: &&u64| {
            let [from, to] = [leader, **voter].map(SimulatedHost::Controller);
            let may_store =
                self.controllers.get(voter).is_some_and(|voter| voter.is_up() && !voter.disk_full);
            from == to || (may_store && !self.network.is_cut(from, to) && !self.network.is_jammed(from, to))
        };
        2 * self.members.voters.iter().filter(is_reached).count() > self.members.voters.len()
    }

    /// Scans for work that the leader could do. Returns a description of work that it has left undone for too long, if
    /// any.
    pub(crate) fn scan_possible_work(&self, scan: &mut PossibleWork) -> Option<String> {
        let leads = self.leader();
        let core = leads.and_then(|leader| Some((leader, self.controllers.get(&leader)?.core.as_ref()?)));
        let Some((leader, core)) = core.filter(|(_, core)| !core.is_draining()) else {
            scan.reset();
            return None;
        };
        let silent = |node| self.silence.is_silent(leader, node, self.now(), &self.swarm.limits);
        let reserve_after = self.swarm.limits.patience;
        let context = ScanContext {
            silent: &silent,
            now: core.cluster_now(),
            wall: self.read_leader_wall(),
            timeout: reserve_after,
        };
        scan.look(self.now(), self.reference.state(), &context)
    }

    /// Returns the reading of the leader's wall clock, or the state's wall time if there is no leader. The state's wall
    /// time does not advance while nothing happens.
    pub(crate) fn read_leader_wall(&self) -> WallMicros {
        self.leader()
            .map_or(self.reference.state().wall(), |id| self.controllers[&id].clock.moment(self.now()).wall)
    }

    /// Returns the leader among the running controllers whose disks work. If several believe that they lead, returns
    /// the one with the latest term.
    pub(crate) fn leader(&self) -> Option<u64> {
        let leading =
            self.controllers.iter().filter(|(_, controller)| controller.is_up() && controller.leads());
        let leading = leading.filter(|(_, controller)| controller.can_write());
        let term = |controller: &SimulatedController| controller.core.as_ref().map_or(0, |core| core.term());
        leading.max_by_key(|(_, controller)| term(controller)).map(|(id, _)| *id)
    }
}
