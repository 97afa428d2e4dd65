//! Runs the simulated VMs with their agents, and the cloud that creates them.

use super::SimulatedWorld;
use crate::agent::{AgentAction, SimulatedAgent};
use crate::cloud::CloudEvent;
use crate::coverage::Mark;
use crate::events::{ClusterEvent, ToVm};
use crate::faults::FaultKind;
use crate::naive::gpus::count_gpus;
use crate::vm::{RunningVm, SimulatedGpus, VmHealth, is_rejection, make_rejection};
use crate::workload::draw::lab_features::LabFeatures;
use std::collections::BTreeMap;
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::isolation::Isolation;
use tidegate_scheduler::message::{End, FromWorker};
use tidegate_scheduler::{Input, ProviderEvent};
use tidegate_sim_base::{Micros, Random};

/// The rate of VMs on which every attempt fails, in millionths.
const BAD_VMS: u32 = 30_000;
/// The first VM number for machines that joined. The cloud does not know these machines.
const FIRST_MACHINE: u64 = 1 << 32;

impl SimulatedWorld {
    /// Schedules the next event of the cloud.
    pub(super) fn schedule_cloud(&mut self) {
        let Some(at) = self.cloud.next_at() else { return };
        if self.cloud_at.is_none_or(|armed| armed > at) {
            self.cloud_at = Some(at);
            self.engine.at(at, ClusterEvent::Cloud);
        }
    }

    pub(super) fn advance_cloud(&mut self) {
        self.cloud_at = None;
        let now = self.now();
        for event in self.cloud.advance(now) {
            match event {
                CloudEvent::Booted { vm, node } => self.boot(vm, node),
                CloudEvent::Gone { vm } => self.remove_vm(vm),
            }
        }
        self.schedule_cloud();
    }

    /// Starts the agents of a machine that has joined.
    pub(super) fn start_machine(&mut self, nodes: &[NodeId]) {
        for node in nodes {
            if !self.vms.contains_key(&(FIRST_MACHINE + node.0)) {
                self.boot(FIRST_MACHINE + node.0, *node);
            }
        }
    }

    fn draw_gpus(&self, node: NodeId) -> Option<SimulatedGpus> {
        let (state, seed) = (self.reference.state(), self.swarm.seed);
        let (machine, pool) = (state.machines().node(node)?, state.pool(state.node(node)?.pool)?);
        let features = LabFeatures::draw(seed, &pool.settings.name);
        let (count, is_small) = (count_gpus(state, node), !features.excludes_foreign);
        features
            .has_gpu_records
            .then(|| SimulatedGpus::draw(seed, &machine.name, count, self.swarm.safety, is_small))?
    }

    fn boot(&mut self, id: u64, node: NodeId) {
        let now = self.now();
        self.log_line(|| format!("VM {id} for {node} is up"));
        let agent = SimulatedAgent::new(node, self.random.next_u64(), now);
        let vm = RunningVm {
            agent,
            on: true,
            paused: false,
            inbox: Vec::new(),
            condemned: false,
            health: VmHealth::default(),
            gpus: self.draw_gpus(node),
            links: BTreeMap::new(),
        };
        self.vms.insert(id, vm);
        self.engine.after(Micros(1), ClusterEvent::Vm { vm: id, what: ToVm::Second });
    }

    /// Removes a VM and its links.
    pub(crate) fn remove_vm(&mut self, vm: u64) {
        self.log_line(|| format!("VM {vm} is gone"));
        self.drop_links(vm);
        self.vms.remove(&vm);
    }

    pub(super) fn reach_vm(&mut self, id: u64, what: ToVm) {
        let now = self.now();
        let Some(vm) = self.vms.get_mut(&id) else { return };
        match what {
            ToVm::Back => {
                vm.on = true;
                return;
            }
            ToVm::Resume => return self.resume_vm(id),
            ToVm::Second => {
                self.engine.after(Micros::seconds(1), ClusterEvent::Vm { vm: id, what: ToVm::Second });
                if !vm.on || vm.paused {
                    return;
                }
            }
            what if vm.paused => return vm.inbox.push(what),
            _ if !vm.on => return,
            _ => {}
        }
        match what {
            ToVm::Second => self.beat(id),
            ToVm::Attempt { fence } => {
                let actions = vm.agent.wake(now, fence);
                self.act(id, actions);
            }
            ToVm::Message { controller, link, message } => self.receive_on_vm(id, controller, link, *message),
            ToVm::Pump { controller, link, to_controller } => self.pump(id, controller, link, to_controller),
            ToVm::Back | ToVm::Resume => {}
        }
    }

    fn resume_vm(&mut self, id: u64) {
        let Some(vm) = self.vms.get_mut(&id) else { return };
        vm.paused = false;
        for what in std::mem::take(&mut vm.inbox) {
            self.reach_vm(id, what);
        }
    }

    fn beat(&mut self, id: u64) {
        let now = self.now();
        self.maintain_links(id);
        let Some(vm) = self.vms.get_mut(&id) else { return };
        let actions = vm.agent.tick(now);
        self.act(id, actions);
    }

    fn receive_on_vm(
        &mut self,
        id: u64,
        controller: u64,
        link: u64,
        message: tidegate_scheduler::message::ToWorker,
    ) {
        let now = self.now();
        let Some(vm) = self.vms.get_mut(&id) else { return };
        if vm.links.get(&controller).is_none_or(|known| known.number != link) {
            return;
        }
        let seed = self.swarm.seed;
        let mix = &self.swarm.mix;
        let healed = self.healed;
        let rejects = vm.health.rejects(now);
        let mut script = |assignment: &tidegate_scheduler::message::Assignment| {
            let mut script = mix.script(seed, assignment);
            if healed {
                // After healing, remaining attempts must end soon.
                script.prepare = script.prepare.min(Micros::millis(10));
                script.run = script.run.min(Micros::millis(100));
                script.finalize = script.finalize.min(Micros::millis(10));
            } else if rejects {
                script.end = make_rejection();
            } else if Random::stream(seed ^ id.rotate_left(32), "bad VM").chance(BAD_VMS) {
                script.run = script.run.min(Micros::millis(10));
                script.end = End::Exited { code: 1 };
            }
            script
        };
        let actions = vm.agent.receive(now, controller, message, &mut script);
        self.act(id, actions);
    }

    /// If VM `id` is condemned, makes the provider report its running node as failed, right after the agent's last
    /// message to `controller`.
    pub(super) fn report_retired_host(&mut self, controller: u64, id: u64) {
        let Some(vm) = self.vms.get_mut(&id) else { return };
        if std::mem::take(&mut vm.condemned) && id < FIRST_MACHINE {
            let node = vm.agent.node();
            self.note_fault(FaultKind::Condemned);
            let event = ProviderEvent::Failed { reason: "its host is to be retired".into() };
            self.step(controller, Input::Provider { node, event });
        }
    }

    fn report_health_before(&mut self, id: u64, link: u64, message: &FromWorker) {
        let now = self.now();
        let Some(vm) = self.vms.get_mut(&id) else { return };
        let Some(mut health) = vm.health.report_before(message, now, vm.agent.has_rejection()) else {
            return;
        };
        if let FromWorker::Health { problem: problem @ None, .. } = &mut health {
            *problem = vm.agent.describe_hung_disk(now);
        }
        if matches!(message, FromWorker::Ended(report) if is_rejection(&report.end)) {
            self.note_fault(FaultKind::Rejects);
        }
        self.send_controller(id, link, health);
    }

    fn report_gpus_before(&mut self, id: u64, link: u64, message: &FromWorker) {
        let now = self.now();
        let gpus = self.vms.get_mut(&id).and_then(|vm| vm.gpus.as_mut());
        if let Some(report) = gpus.and_then(|gpus| gpus.report_before(message, now)) {
            self.send_controller(id, link, report);
        }
    }

    fn report_isolation_before(&mut self, id: u64, link: u64, message: &FromWorker) {
        if self.are_machines_unconfined && id >= FIRST_MACHINE && matches!(message, FromWorker::Attach { .. })
        {
            self.send_controller(id, link, FromWorker::Isolation(Isolation::OneUser));
        }
    }

    /// Carries out the actions of an agent.
    pub(crate) fn act(&mut self, id: u64, actions: Vec<AgentAction>) {
        for action in actions {
            match action {
                AgentAction::Send { link, message } => {
                    self.report_health_before(id, link, &message);
                    self.report_gpus_before(id, link, &message);
                    self.report_isolation_before(id, link, &message);
                    self.send_controller(id, link, message);
                }
                AgentAction::Wake { at, fence } => {
                    self.engine.at(at, ClusterEvent::Vm { vm: id, what: ToVm::Attempt { fence } });
                }
                AgentAction::Ignored => self.coverage.mark(Mark::OldLeaderIgnored),
            }
        }
    }
}
