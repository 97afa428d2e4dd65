//! Links between machines and controllers. A link survives as long as one direction works, so that agents hear leaders that do
//! not hear them. Real links break earlier.

use super::cluster::{LeaseEvent, MachineCluster};
use super::controller::{ControllerInput, FOUNDERS};
use super::machine::{TestLink, ToMachine};
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::message::{FromWorker, ToWorker};
use tidegate_sim::network::SimulatedHost;
use tidegate_sim_base::Micros;

/// A link breaks after this many seconds in which nothing gets through.
const TIMEOUT_SECS: u32 = 3;

impl MachineCluster {
    /// Makes missing links, breaks dead ones, and sends what waits. Called every second for a machine that is awake.
    pub(super) fn maintain_links(&mut self, node: NodeId) {
        for id in FOUNDERS {
            let here = SimulatedHost::Vm(node.0);
            let far = SimulatedHost::Controller(id);
            let up = self.network.is_open(here, far);
            let down = self.network.is_open(far, here);
            let controller = &self.controllers[&id];
            let is_up = controller.is_up();
            let life = controller.life;
            let Some(machine) = self.machines.get_mut(&node) else { return };
            let works = is_up && !machine.hangs;
            match machine.links.get_mut(&id) {
                Some(link) => {
                    link.missed = if works && (up || down) { 0 } else { link.missed + 1 };
                    if link.missed >= TIMEOUT_SECS || link.life != life {
                        self.lose_link(node, id);
                    }
                }
                None if works && up && down => {
                    self.next_number += 1;
                    let link = self.next_number;
                    machine.links.insert(id, TestLink::new(link, life));
                    let what = ControllerInput::LinkUp { node, link };
                    self.engine.after(Micros::millis(1), LeaseEvent::Controller { id, what });
                }
                None => {}
            }
            self.send_waiting(node, id);
        }
    }

    pub(super) fn lose_link(&mut self, node: NodeId, id: u64) {
        let now = self.now();
        let Some(machine) = self.machines.get_mut(&node) else { return };
        let Some(link) = machine.links.remove(&id) else { return };
        machine.agent.lose_link(now, id);
        let what = ControllerInput::LinkDown { node, link: link.number };
        self.engine.after(Micros::seconds(1), LeaseEvent::Controller { id, what });
    }

    pub(super) fn send_up(&mut self, node: NodeId, id: u64, message: FromWorker) {
        if let Some(link) = self.machines.get_mut(&node).and_then(|machine| machine.links.get_mut(&id)) {
            link.up.waiting.push_back(message);
            self.send_waiting(node, id);
        }
    }

    pub(super) fn send_down(&mut self, id: u64, node: NodeId, message: ToWorker) {
        let known = self.controllers[&id].links.get(&node).copied();
        let link = self.machines.get_mut(&node).and_then(|machine| machine.links.get_mut(&id));
        if let Some(link) = link.filter(|link| Some(link.number) == known) {
            link.down.waiting.push_back(message);
            self.send_waiting(node, id);
        }
    }

    fn send_waiting(&mut self, node: NodeId, id: u64) {
        let now = self.engine.now();
        let here = SimulatedHost::Vm(node.0);
        let far = SimulatedHost::Controller(id);
        let link = self.machines.get_mut(&node).and_then(|machine| machine.links.get_mut(&id));
        let Some(TestLink { number: link, up, down, .. }) = link else { return };
        let link = *link;
        if self.network.is_open(here, far) {
            for message in up.waiting.drain(..) {
                let at = self.network.carry(now, here, far, &mut up.last);
                let what = ControllerInput::Worker { node, link, message };
                self.engine.at(at, LeaseEvent::Controller { id, what });
            }
        }
        if self.network.is_open(far, here) {
            for message in down.waiting.drain(..) {
                let at = self.network.carry(now, far, here, &mut down.last);
                let what = ToMachine::Message { controller: id, link, message };
                self.engine.at(at, LeaseEvent::Machine { node, what });
            }
        }
    }
}
