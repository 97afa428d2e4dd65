//! Saves snapshots, and sends them to other controllers.

use super::SimulatedWorld;
use crate::coverage::Mark;
use crate::events::{ClusterEvent, SnapshotTransfer, ToController};
use crate::network::SimulatedHost;
use tidegate_scheduler::consensus::{PeerMessage, SnapshotPoint};
use tidegate_scheduler::{Input, Loaded, State};
use tidegate_sim_base::Micros;

/// The time after which the sender gives up a transfer that does not get through.
const GIVEN_UP: Micros = Micros::seconds(2);

impl SimulatedWorld {
    pub(super) fn save_snapshot(&mut self, id: u64, point: SnapshotPoint, state: &State) {
        let Some(controller) = self.controllers.get_mut(&id) else { return };
        let image = state.encode();
        let pause = controller.disk.transfer(image.len());
        let life = controller.life;
        controller.saving.push_back((point, image));
        self.engine
            .after(pause, ClusterEvent::Controller { to: id, what: ToController::SnapshotWritten { life } });
    }

    pub(super) fn on_snapshot_written(&mut self, id: u64) {
        let Some(controller) = self.controllers.get_mut(&id) else { return };
        let Some((point, image)) = controller.saving.pop_front() else { return };
        if controller.disk_full {
            return self.step(id, Input::SnapshotFailed);
        }
        controller.disk.save(point.clone(), image);
        self.coverage.mark(Mark::SnapshotSaved);
        self.step(id, Input::SnapshotSaved { point });
    }

    pub(super) fn send_snapshot(&mut self, from: u64, to: u64, message: PeerMessage) {
        let now = self.now();
        let Some(controller) = self.controllers.get(&from) else { return };
        let life = controller.life;
        let saved = message.snapshot.as_ref().and_then(|point| controller.disk.image(point.index));
        let Some(saved) = saved else {
            return self.notify_sender(from, life, to, false, Micros::millis(1));
        };
        let point = saved.point.clone();
        let image = saved.image.clone();
        let pause = controller.disk.transfer(image.len());
        let stream = Box::new(SnapshotTransfer { from, from_life: life, to, message, point, image });
        let open = self.network.is_open(SimulatedHost::Controller(from), SimulatedHost::Controller(to));
        if !open {
            return self.notify_sender(from, life, to, false, GIVEN_UP);
        }
        let mut last = Micros(0);
        let at = self.network.carry(
            now.after(pause),
            SimulatedHost::Controller(from),
            SimulatedHost::Controller(to),
            &mut last,
        );
        self.engine.at(at, ClusterEvent::Controller { to, what: ToController::SnapshotStream { stream } });
    }

    /// Handles the arrival of a snapshot, which fails if the path has closed or the receiver's disk is full. The
    /// snapshot is synced before the sender is notified.
    pub(super) fn on_snapshot_received(&mut self, stream: SnapshotTransfer) {
        let from = SimulatedHost::Controller(stream.from);
        let to = SimulatedHost::Controller(stream.to);
        let broken = !self.network.is_open(from, to) || !self.network.is_open(to, from);
        let Some(controller) = self.controllers.get(&stream.to) else { return };
        if broken || controller.disk_full {
            return self.snapshot_failed(&stream);
        }
        let pause = controller.disk.transfer(stream.image.len());
        let receiver = stream.to;
        let what = ToController::SnapshotStored { life: controller.life, stream: Box::new(stream) };
        self.engine.after(pause, ClusterEvent::Controller { to: receiver, what });
    }

    pub(super) fn on_snapshot_stored(&mut self, stream: SnapshotTransfer) {
        let SnapshotTransfer { from, from_life, to, message, point, image } = stream;
        let loaded = match Loaded::decode(&image) {
            Ok(loaded) => Box::new(loaded),
            Err(error) => {
                return self.problems.push(format!(
                    "state is consistent: a snapshot of controller {from} is unreadable: {error}"
                ));
            }
        };
        let Some(controller) = self.controllers.get_mut(&to) else { return };
        controller.disk.save(point, image);
        self.notify_sender(from, from_life, to, true, Micros::millis(1));
        self.step(to, Input::SnapshotArrived { message: Box::new(message), loaded });
    }

    pub(super) fn snapshot_failed(&mut self, stream: &SnapshotTransfer) {
        self.notify_sender(stream.from, stream.from_life, stream.to, false, GIVEN_UP);
    }

    fn notify_sender(&mut self, sender: u64, life: u32, to: u64, delivered: bool, pause: Micros) {
        let input = Box::new(Input::SnapshotSent { to, delivered });
        let what = ToController::Input { life, input };
        self.engine.after(pause, ClusterEvent::Controller { to: sender, what });
    }
}
