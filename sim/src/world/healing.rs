//! The transition from the first phase to the second: the faults of a quorum end for good, and all others stay.

use super::SimulatedWorld;
use crate::agent::AgentAction;
use crate::clock::TRUE_RATE;
use crate::controller::Status;
use crate::events::ToController;
use crate::naive::gpus::count_gpus;
use crate::network::{HostSet, SimulatedHost};
use std::collections::BTreeSet;
use tidegate_scheduler::Input;
use tidegate_scheduler::booking::BookingCommand;
use tidegate_scheduler::command::{ClientCommand, PoolSettings, QuotaKey, RunLimits};
use tidegate_scheduler::consensus::Members;
use tidegate_scheduler::run_quota::RunQuotaChange;
use tidegate_sim_base::Micros;
use tidegate_sim_base::Random;

impl SimulatedWorld {
    /// Returns `true` if controller `id` must stay broken, because it is outside the healed quorum.
    pub(super) fn is_frozen(&self, id: u64) -> bool {
        self.healed && !self.healed_quorum.contains(&id)
    }

    /// Chooses the quorum to heal: at random, from the controllers that still have all data that they acknowledged.
    fn choose_quorum(&self) -> BTreeSet<u64> {
        let mut random = Random::stream(self.swarm.seed, "core");
        let mut sound: Vec<u64> = self.members.all().into_iter().filter(|id| self.is_sound(*id)).collect();
        random.shuffle(&mut sound);
        let mut quorum = BTreeSet::new();
        for id in sound {
            if self.is_quorum(&quorum) {
                break;
            }
            quorum.insert(id);
        }
        quorum
    }

    /// Returns `true` if the controllers in `quorum` form a quorum, both by the newest membership and by the membership
    /// that each of them remembers.
    pub(crate) fn is_quorum(&self, quorum: &BTreeSet<u64>) -> bool {
        let majority = |voters: &[u64]| {
            voters.is_empty() || voters.iter().filter(|id| quorum.contains(id)).count() * 2 > voters.len()
        };
        let decides = |members: &Members| majority(&members.voters) && majority(&members.outgoing);
        let own =
            quorum.iter().filter_map(|id| self.controllers.get(id)).map(|controller| &controller.members);
        decides(&self.members) && own.filter(|members| !members.voters.is_empty()).all(decides)
    }

    /// Ends all faults within a quorum, and freezes everything else.
    pub(crate) fn heal(&mut self) {
        let now = self.now();
        self.note_lasting_faults();
        self.note_random_faults();
        self.healed_quorum = self.choose_quorum();
        self.healed = true;
        let quorum = self.healed_quorum.clone();
        self.log_line(|| format!("the faults of controllers {quorum:?} end; the others stay as they are"));
        self.resume_disks();
        self.freeze_others();
        self.heal_network();
        self.cloud.end_faults();
        self.schedule_cloud();
        for id in quorum {
            let Some(controller) = self.controllers.get_mut(&id) else { continue };
            controller.countdown = None;
            controller.disk.heal();
            controller.clock.set_rate(now, TRUE_RATE);
            let status = controller.status.clone();
            let life = controller.life;
            match status {
                Status::Down => self.start(id),
                Status::Paused => self.resume(id, life),
                Status::Up => self.schedule_wakeup(id),
                Status::Refuses(_) | Status::Gone => {}
            }
        }
        self.free_disks();
        self.repair_stores();
        self.restore_vms();
        if self.swarm.lifts_limits {
            self.lift_limits();
        }
    }

    /// Lifts all quotas and run limits, and lets every pool have nodes, so that all runs must end.
    fn lift_limits(&mut self) {
        let state = self.reference.state();
        let of_vms = state.pools().filter(|(id, _)| !state.machines().has_pool(*id));
        let pools: Vec<PoolSettings> = of_vms.map(|(_, pool)| pool.settings.clone()).collect();
        let limited = |key: &QuotaKey| state.quota().allowance(key).is_some();
        let keys: Vec<QuotaKey> = state.quota().keys().filter(limited).collect();
        let workspaces: Vec<String> =
            state.workspaces().map(|workspace| workspace.name.to_string()).collect();
        self.end_holds_and_drains();
        for settings in pools {
            let max = settings.max_instances.max(2);
            let settings = settings.with_min_instances(0).with_max_instances(max);
            self.send_as_operator(ClientCommand::ApplyPool(Box::new(settings)));
        }
        for key in keys {
            self.send_as_operator(ClientCommand::SetQuota { key, allowance: None });
        }
        self.lift_run_quota();
        for workspace in workspaces {
            self.send_as_operator(ClientCommand::SetWorkspace { workspace, limits: RunLimits::default() });
        }
    }

    /// Removes all run quotas.
    fn lift_run_quota(&mut self) {
        let state = self.reference.state();
        let accounts = state.run_quota().list_accounts(state.moment());
        for account in accounts.into_iter().filter(|account| account.allowance.is_some()) {
            self.send_as_operator(ClientCommand::SetRunQuota(Box::new(RunQuotaChange::new(
                account.key,
                None,
            ))));
        }
    }

    /// Releases all held runs, resumes all drained pools, nodes and GPUs, and deletes all bookings.
    fn end_holds_and_drains(&mut self) {
        let state = self.reference.state();
        let pools = state.pools().filter(|(id, pool)| state.pool_drain(*id).is_some() && !pool.deleting);
        let pools = pools.map(|(_, pool)| ClientCommand::ResumePool {
            workspace: pool.settings.workspace.clone(),
            pool: pool.settings.name.clone(),
        });
        let is_marked = |id| state.machines().node(id).is_some_and(|machine| machine.drained.is_some());
        let nodes = state.nodes().filter(|(id, node)| node.is_cordoned() || is_marked(*id));
        let nodes = nodes.map(|(node, _)| ClientCommand::ResumeNode { node });
        let runs = state.runs().iter().filter(|(_, run)| run.ended.is_none() && run.elements.is_held());
        let runs = runs.map(|(_, run)| ClientCommand::Hold {
            workspace: state.workspace_name(run.workspace).to_owned(),
            run: run.name.to_string(),
            held: false,
        });
        let gpus = state
            .nodes()
            .flat_map(|(node, _)| (0..count_gpus(state, node) as u8).map(move |device| (node, device)));
        let gpus = gpus.filter(|(node, device)| state.gpu_drain(*node, (*device).into()).is_some());
        let gpus = gpus.map(|(node, device)| ClientCommand::SetGpuDrain { node, device, reason: None });
        let bookings = state.bookings().map(|stored| {
            let (workspace, name) = (stored.booking.workspace.clone(), stored.booking.name.clone());
            ClientCommand::Booking(Box::new(BookingCommand::Delete { workspace, name }))
        });
        let commands: Vec<ClientCommand> =
            pools.chain(nodes).chain(runs).chain(gpus).chain(bookings).collect();
        commands.into_iter().for_each(|command| self.send_as_operator(command));
    }

    /// Orders the controllers of the healed quorum that do not drain yet to release all nodes, as when a cluster is stopped.
    pub(crate) fn drain(&mut self, force: bool) {
        let ids: Vec<u64> = self.healed_quorum.iter().copied().collect();
        for id in ids {
            if let Some(controller) = self.controllers.get(&id)
                && !controller.core.as_ref().is_some_and(|core| core.is_draining())
            {
                let life = controller.life;
                let input = Box::new(Input::Drain { force });
                self.reach_controller(id, ToController::Input { life, input });
            }
        }
    }

    /// Compares the states of the healed quorum, and runs the checks that need everything to be at rest.
    pub(crate) fn compare_all(&mut self) {
        let quorum = self.healed_quorum.clone();
        quorum.into_iter().for_each(|id| self.compare_state(id));
        self.reference.check_at_rest(&mut self.problems);
    }

    /// Makes every controller outside the healed quorum fail for ever: crashed, paused, unable to receive, unable to
    /// send, cut off, or with a hung disk. Failing only a controller's links to agents is not an option, because it
    /// could then lead for ever, which no consensus prevents.
    fn freeze_others(&mut self) {
        let mut random = Random::stream(self.swarm.seed, "others");
        let others: Vec<u64> =
            self.controllers.keys().copied().filter(|id| !self.healed_quorum.contains(id)).collect();
        for id in others {
            let host = SimulatedHost::Controller(id);
            match random.below(6) {
                0 => self.crash(id, "for ever", None),
                1 => self.pause(id, Micros::seconds(1)),
                2 => self.network.block_all_from(host),
                3 => self.network.block_all_to(host),
                4 => {
                    // A leader with a hung disk steps down by its own clock, so make that clock run at the true rate.
                    let now = self.now();
                    self.controllers.entry(id).and_modify(|hung| hung.clock.set_rate(now, TRUE_RATE));
                    self.hang_disk(id);
                    self.schedule_wakeup(id);
                }
                _ => {
                    self.network.block_all_from(host);
                    self.network.block_all_to(host);
                }
            }
        }
    }

    /// Opens all paths between the healed quorum, the VMs and the clients.
    pub(super) fn heal_network(&mut self) {
        let controllers = self.healed_quorum.iter().map(|id| SimulatedHost::Controller(*id));
        let vms = self.vms.keys().map(|id| SimulatedHost::Vm(*id));
        let clients = (0..self.swarm.mix.clients).map(SimulatedHost::Client);
        let among: HostSet = controllers.chain(vms).chain(clients).collect();
        self.network.end_faults();
        self.network.heal(&among);
    }

    /// Brings all VMs back, and makes their attempts end soon.
    fn restore_vms(&mut self) {
        let soon = self.now().after(Micros::seconds(20));
        let all: Vec<u64> = self.vms.keys().copied().collect();
        for id in all {
            let Some(vm) = self.vms.get_mut(&id) else { continue };
            vm.on = true;
            vm.health.repair();
            let paused = vm.paused;
            let actions: Vec<AgentAction> = vm.agent.shorten(soon);
            if paused {
                self.reach_vm(id, crate::events::ToVm::Resume);
            }
            self.act(id, actions);
        }
    }
}
