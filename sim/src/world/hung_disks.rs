//! Simulates disks whose syncs do not return while their controllers keep running.

use super::SimulatedWorld;
use crate::faults::FaultKind;
use tidegate_scheduler::Input;
use tidegate_sim_base::Micros;

/// Whether a disk returns from its syncs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiskMotion {
    Working,
    /// The next sync will not return.
    Hung,
    /// A sync has not returned. `life` is the number of starts of the process that issued it.
    HungInSync {
        life: u32,
    },
}

impl SimulatedWorld {
    pub(super) fn hang_disk(&mut self, id: u64) {
        if let Some(controller) = self.controllers.get_mut(&id).filter(|controller| controller.can_write()) {
            controller.motion = DiskMotion::Hung;
            self.log_line(|| format!("the disk of controller {id} hangs"));
        }
    }

    /// Holds back the completion of controller `id`'s sync until its disk works again.
    pub(super) fn hold_sync(&mut self, id: u64) {
        if let Some(controller) = self.controllers.get_mut(&id) {
            controller.motion = DiskMotion::HungInSync { life: controller.life };
            self.note_fault(FaultKind::HungDisk);
        }
    }

    /// Ends all disk hangs, and completes the syncs that were held back.
    pub(super) fn resume_disks(&mut self) {
        let all: Vec<u64> = self.controllers.keys().copied().collect();
        for id in all {
            let Some(controller) = self.controllers.get_mut(&id) else { continue };
            let motion = std::mem::replace(&mut controller.motion, DiskMotion::Working);
            if motion == (DiskMotion::HungInSync { life: controller.life }) {
                self.schedule_sync(id, Some(Micros::millis(1)));
            }
        }
    }

    /// Sends `Input::ProbeDisk` to each running controller whose disk hangs. The real driver probes its disk too, and
    /// so notices a hang although the log is idle.
    pub(super) fn probe_hung_disks(&mut self) {
        let hung =
            self.controllers.iter().filter(|(_, controller)| controller.is_up() && !controller.can_write());
        for id in hung.map(|(id, _)| *id).collect::<Vec<u64>>() {
            self.step(id, Input::ProbeDisk);
        }
    }
}
