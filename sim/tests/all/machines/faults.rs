//! Faults: each ends after a while, half of them only after the machines concerned were given up.

use super::cluster::{LeaseEvent, MachineCluster};
use super::controller::FOUNDERS;
use super::machine::ToMachine;
use tidegate_scheduler::ids::NodeId;
use tidegate_sim::network::{Block, HostSet, SimulatedHost};
use tidegate_sim_base::Micros;

/// Mean time between two faults.
const GAP: Micros = Micros::seconds(7);

/// A fault that has begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Paths are blocked under this number.
    Cut(u32),
    Dead(u64),
    Stopped(u64),
    Asleep(NodeId),
    Hangs(NodeId),
}

impl MachineCluster {
    pub(super) fn next_fault(&mut self) {
        let gap = Micros(self.random.exponential(GAP.0));
        self.engine.after(gap, LeaseEvent::FaultBegins);
    }

    pub(super) fn begin_fault(&mut self) {
        if self.healed {
            return;
        }
        self.next_fault();
        let nodes: Vec<NodeId> = self.machines.keys().copied().collect();
        let Some(node) = self.random.pick(&nodes).copied() else { return };
        let id = 1 + self.random.below(FOUNDERS.len() as u64);
        let machine = HostSet::from([SimulatedHost::Vm(node.0)]);
        let controller = HostSet::from([SimulatedHost::Controller(id)]);
        let all: HostSet = FOUNDERS.map(SimulatedHost::Controller).into();
        let others: HostSet = all.difference(&controller).copied().collect();
        let fault = match self.random.below(11) {
            0 => self.cut(&machine, &all, true),
            1 => self.cut(&machine, &all, false),
            2 => self.cut(&all, &machine, false),
            3 => self.cut(&machine, &controller, true),
            // Machines can still reach this controller, which may be a leader that does not know that it was deposed.
            4 => self.cut(&controller, &others, true),
            5 => self.cut(&others, &controller, false),
            6 => self.kill(id),
            7 => self.stop(id),
            8 => self.put_to_sleep(node),
            // Partition all hosts from each other, so that no majority is left.
            9 => self.cut(&all, &all, true),
            _ => self.hang(node),
        };
        let lost_after = self.limits.lost_after.0;
        let span = if self.random.flip() {
            self.random.scale(100..=lost_after)
        } else {
            self.random.between(lost_after..=3 * lost_after)
        };
        if let Some(fault) = fault {
            self.note(&format!("{fault:?} begins, with {node} and controller {id}"));
            self.faults.push(fault);
            self.engine.after(Micros::millis(span), LeaseEvent::FaultEnds(fault));
        }
    }

    fn cut(&mut self, from: &HostSet, to: &HostSet, both: bool) -> Option<Fault> {
        self.next_number += 1;
        let number = self.next_number as u32;
        self.network.block(number, Block { from: from.clone(), to: to.clone() });
        if both {
            self.network.block(number, Block { from: to.clone(), to: from.clone() });
        }
        Some(Fault::Cut(number))
    }

    fn kill(&mut self, id: u64) -> Option<Fault> {
        let controller = self.controllers.get_mut(&id).filter(|controller| controller.is_up())?;
        controller.crash();
        Some(Fault::Dead(id))
    }

    fn stop(&mut self, id: u64) -> Option<Fault> {
        let controller = self.controllers.get_mut(&id).filter(|controller| controller.is_up())?;
        controller.mailbox = Some(Vec::new());
        Some(Fault::Stopped(id))
    }

    fn put_to_sleep(&mut self, node: NodeId) -> Option<Fault> {
        let machine = self.machines.get_mut(&node).filter(|machine| machine.asleep.is_none())?;
        machine.asleep = Some(Vec::new());
        Some(Fault::Asleep(node))
    }

    fn hang(&mut self, node: NodeId) -> Option<Fault> {
        let machine = self.machines.get_mut(&node).filter(|machine| !machine.hangs)?;
        machine.hangs = true;
        Some(Fault::Hangs(node))
    }

    pub(super) fn end_fault(&mut self, fault: Fault) {
        let Some(at) = self.faults.iter().position(|known| *known == fault) else { return };
        self.faults.remove(at);
        self.note(&format!("{fault:?} ends"));
        let now = self.now();
        match fault {
            Fault::Cut(number) => drop(self.network.unblock(number)),
            Fault::Dead(id) => self.start(id),
            Fault::Stopped(id) => {
                let Some(controller) = self.controllers.get_mut(&id) else { return };
                controller.wakes_at = None;
                for what in controller.mailbox.take().unwrap_or_default() {
                    self.reach_controller(id, what);
                }
                self.schedule_wakeup(id);
            }
            Fault::Asleep(node) => self.wake_machine(node),
            Fault::Hangs(node) => {
                let Some(machine) = self.machines.get_mut(&node) else { return };
                machine.hangs = false;
                machine.agent.restart_agent(now);
                FOUNDERS.into_iter().for_each(|id| self.lose_link(node, id));
            }
        }
    }

    /// The keeper looks after the runs before anything else happens. Then the agent reads what had arrived.
    fn wake_machine(&mut self, node: NodeId) {
        let Some(machine) = self.machines.get_mut(&node) else { return };
        let slept = machine.asleep.take().unwrap_or_default();
        let (first, rest): (Vec<_>, Vec<_>) =
            slept.into_iter().partition(|what| matches!(what, ToMachine::Attempt(_)));
        first.into_iter().chain(rest).for_each(|what| self.reach_machine(node, what));
        FOUNDERS.into_iter().for_each(|id| self.lose_link(node, id));
    }

    /// Ends all faults, and begins no other.
    pub(crate) fn heal(&mut self) {
        self.healed = true;
        self.faults.clone().into_iter().for_each(|fault| self.end_fault(fault));
    }
}
