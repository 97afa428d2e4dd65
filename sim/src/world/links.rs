//! The simulated links between agents and controllers. A link keeps the order and loses nothing while it is up, and
//! breaks when one side dies or when nothing gets through for a while.

use super::SimulatedWorld;
use crate::events::{ClusterEvent, ToController, ToVm};
use crate::network::SimulatedHost;
use crate::vm::{LinkLane, SimulatedLink};
use tidegate_scheduler::Input;
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::message::{FromWorker, ToWorker};
use tidegate_sim_base::Micros;

/// The number of seconds for which a link's path may be closed before the link breaks.
const TIMEOUT_SECS: u32 = 3;
/// The delay before sending is retried on a closed path.
const AGAIN: Micros = Micros::millis(200);

impl SimulatedWorld {
    /// Maintains the links of VM `id`: dials controllers to which it has no link, and drops links on which nothing gets
    /// through. Runs every second.
    pub(super) fn maintain_links(&mut self, id: u64) {
        let controllers: Vec<u64> = self.controllers.keys().copied().collect();
        for controller in controllers {
            let there = self.controllers.get(&controller).filter(|other| other.is_there());
            let life = there.map(|other| other.life);
            let here = SimulatedHost::Vm(id);
            let far = SimulatedHost::Controller(controller);
            let open = self.network.is_open(here, far) && self.network.is_open(far, here);
            let Some(vm) = self.vms.get_mut(&id) else { return };
            let known = vm.links.get_mut(&controller);
            match (known, life) {
                (Some(link), Some(life)) if link.life == life => {
                    link.missed = if open { 0 } else { link.missed + 1 };
                    if link.missed >= TIMEOUT_SECS {
                        self.lose_link(id, controller);
                    }
                }
                (Some(_), _) => self.lose_link(id, controller),
                (None, Some(life)) if open => self.dial(id, controller, life),
                (None, _) => {}
            }
        }
    }

    fn dial(&mut self, id: u64, controller: u64, life: u32) {
        let now = self.now();
        self.next_link += 1;
        let number = self.next_link;
        let Some(vm) = self.vms.get_mut(&id) else { return };
        let node = vm.agent.node();
        let link = SimulatedLink {
            number,
            life,
            missed: 0,
            up_lane: LinkLane::default(),
            down_lane: LinkLane::default(),
        };
        vm.links.insert(controller, link);
        let Some(link) = vm.links.get_mut(&controller) else { return };
        let here = SimulatedHost::Vm(id);
        let far = SimulatedHost::Controller(controller);
        let at = self.network.carry(now, here, far, &mut link.up_lane.last);
        let what = ToController::LinkUp { node, vm: id, link: number };
        self.engine.at(at, ClusterEvent::Controller { to: controller, what });
    }

    /// Breaks the agent's end of a link; the controller's end breaks a little later.
    pub(super) fn lose_link(&mut self, id: u64, controller: u64) {
        let now = self.now();
        let Some(vm) = self.vms.get_mut(&id) else { return };
        let Some(link) = vm.links.remove(&controller) else { return };
        vm.agent.lose_link(now, controller);
        let node = vm.agent.node();
        let what = ToController::LinkDown { node, vm: id, link: link.number };
        self.engine.after(Micros::seconds(1), ClusterEvent::Controller { to: controller, what });
    }

    /// Breaks the agent's end of all links of a VM; the controllers notice later.
    pub(crate) fn drop_links(&mut self, id: u64) {
        let Some(vm) = self.vms.get(&id) else { return };
        let all: Vec<u64> = vm.links.keys().copied().collect();
        all.into_iter().for_each(|controller| self.lose_link(id, controller));
    }

    pub(super) fn link_up(&mut self, id: u64, node: NodeId, vm: u64, link: u64) {
        let Some(controller) = self.controllers.get_mut(&id) else { return };
        let before = controller.links.insert(node, (vm, link));
        // A new link replaces the node's earlier link, which is closed.
        if let Some((other, _)) = before.filter(|(other, _)| *other != vm) {
            self.lose_link(other, id);
        }
        self.step(id, Input::WorkerConnected { node });
    }

    pub(super) fn link_down(&mut self, id: u64, node: NodeId, vm: u64, link: u64) {
        let Some(controller) = self.controllers.get_mut(&id) else { return };
        if controller.links.get(&node) == Some(&(vm, link)) {
            controller.links.remove(&node);
            self.step(id, Input::WorkerDisconnected { node });
        }
    }

    /// Sends a message to an agent, if it is connected.
    pub(super) fn send_worker(&mut self, id: u64, node: NodeId, message: ToWorker) {
        let Some((vm, number)) =
            self.controllers.get(&id).and_then(|controller| controller.links.get(&node).copied())
        else {
            return;
        };
        let link = self.vms.get_mut(&vm).and_then(|vm| vm.links.get_mut(&id));
        if let Some(link) = link.filter(|link| link.number == number) {
            link.down_lane.waiting.push_back(message);
            if !link.down_lane.pumping {
                self.pump(vm, id, number, false);
            }
        }
    }

    /// Sends a message to a controller, if the link is up.
    pub(super) fn send_controller(&mut self, id: u64, controller: u64, message: FromWorker) {
        let link = self.vms.get_mut(&id).and_then(|vm| vm.links.get_mut(&controller));
        if let Some(link) = link {
            link.up_lane.waiting.push_back(message);
            let number = link.number;
            if !link.up_lane.pumping {
                self.pump(id, controller, number, true);
            }
        }
    }

    /// Sends the messages that wait on a link in one direction, or schedules a retry if the path is closed.
    pub(super) fn pump(&mut self, id: u64, controller: u64, number: u64, to_controller: bool) {
        let now = self.now();
        let Some(vm) = self.vms.get_mut(&id) else { return };
        let node = vm.agent.node();
        let Some(link) = vm.links.get_mut(&controller).filter(|link| link.number == number) else {
            return;
        };
        let here = SimulatedHost::Vm(id);
        let far = SimulatedHost::Controller(controller);
        let (from, to) = if to_controller { (here, far) } else { (far, here) };
        let pumping = if to_controller { &mut link.up_lane.pumping } else { &mut link.down_lane.pumping };
        *pumping = !self.network.is_open(from, to);
        if *pumping {
            let what = ToVm::Pump { controller, link: number, to_controller };
            self.engine.after(AGAIN, ClusterEvent::Vm { vm: id, what });
            return;
        }
        if to_controller {
            let LinkLane { waiting, last, .. } = &mut link.up_lane;
            for message in waiting.drain(..) {
                let at = self.network.carry(now, from, to, last);
                let what = ToController::Worker { node, vm: id, link: number, message: Box::new(message) };
                self.engine.at(at, ClusterEvent::Controller { to: controller, what });
            }
        } else {
            let LinkLane { waiting, last, .. } = &mut link.down_lane;
            for message in waiting.drain(..) {
                let at = self.network.carry(now, from, to, last);
                let what = ToVm::Message { controller, link: number, message: Box::new(message) };
                self.engine.at(at, ClusterEvent::Vm { vm: id, what });
            }
        }
    }
}
