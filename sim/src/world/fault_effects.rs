//! Records which faults took effect. A fault that changed nothing proves nothing.

use super::SimulatedWorld;
use crate::coverage::Mark;
use crate::faults::FaultKind;
use tidegate_scheduler::Input;
use tidegate_scheduler::ids::ControllerId;
use tidegate_sim_base::Micros;

/// The time within which a change of leader is attributed to a transfer. A later change has another cause.
const TRANSFER: Micros = Micros::seconds(3);

impl SimulatedWorld {
    pub(crate) fn note_fault(&mut self, kind: FaultKind) {
        self.coverage.fault(kind.name());
    }

    /// Records the lasting faults that have stopped, delayed or slowed something down.
    pub(super) fn note_lasting_faults(&mut self) {
        for number in self.network.take_effective_faults() {
            let fault = self.faults.binary_search_by_key(&number, |fault| fault.number);
            if let Ok(at) = fault {
                self.note_fault(self.faults[at].kind);
            }
        }
        let slowed = self
            .controllers
            .values_mut()
            .filter_map(|controller| controller.disk.take_was_slow().then_some(()))
            .count();
        (0..slowed).for_each(|_| self.note_fault(FaultKind::SlowDisk));
    }

    /// Records the random faults that have happened at least once.
    pub(super) fn note_random_faults(&mut self) {
        let network = self.network.tally();
        let cloud = self.cloud.tally();
        let counts = [
            (FaultKind::Loss, network.lost),
            (FaultKind::Duplicate, network.doubled),
            (FaultKind::Reorder, network.overtaken),
            (FaultKind::SmallQueues, network.overflowed),
            (FaultKind::StockOut, cloud.stocked_out),
            (FaultKind::QuotaError, cloud.over_quota),
            (FaultKind::Throttled, cloud.throttled),
            (FaultKind::Partial, cloud.refused),
            (FaultKind::CreateTimesOut, cloud.timed_out),
            (FaultKind::CreatesTwice, cloud.doubled),
            (FaultKind::NeverBoots, cloud.never_boots),
            (FaultKind::DeleteIgnored, cloud.ignored),
            (FaultKind::StaleList, cloud.stale_lists),
            (FaultKind::ListFails, cloud.failed_lists),
            (FaultKind::ZoneOut, cloud.zone_out),
        ];
        for (kind, count) in counts {
            // Count only enabled fault kinds, because messages can also be reordered without a fault.
            if count > 0 && self.swarm.kinds.contains(&kind) {
                self.note_fault(kind);
            }
        }
    }

    pub(super) fn transfer(&mut self, id: u64, to: Option<ControllerId>, by_fault: bool) {
        self.transferring = Some((id, self.now(), by_fault));
        self.step(id, Input::Transfer { to });
    }

    /// Records a completed transfer of leadership if controller `id` has become leader because of one.
    pub(super) fn note_transfer(&mut self, id: u64) {
        let now = self.now();
        let Some((from, at, by_fault)) = self.transferring.take() else { return };
        let well = self.controllers.get(&from).is_some_and(|controller| controller.is_up());
        if from != id && well && now.since(at) < TRANSFER {
            self.coverage.mark(Mark::Transferred);
            if by_fault {
                self.note_fault(FaultKind::Transfer);
            }
        }
    }

    /// Records the replacements of controllers that the latest change of membership has completed.
    pub(super) fn note_replaced(&mut self) {
        let members = self.members.clone();
        let is_done = |(old, new, _): &(u64, u64, bool)| members.contains(*new) && !members.contains(*old);
        let done: Vec<(u64, u64, bool)> = self.replacements.extract_if(.., |pair| is_done(pair)).collect();
        for (_, _, was_well) in done {
            self.coverage.mark(Mark::Replaced);
            if was_well {
                self.note_fault(FaultKind::Replace);
            }
        }
    }

    pub(super) fn note_version(&mut self, before: u32) {
        if self.reference.state().version() > before {
            self.coverage.mark(Mark::VersionRaised);
            self.note_fault(FaultKind::MixedVersions);
        }
    }
}
