//! Starts children on the resources of parents that wait for them, and keeps those resources for the children if a
//! parent ends first.

use super::{ApplyContext, State};
use crate::command::{LoanOffer, Outcome, Place};
use crate::gpus::{Devices, GpuNeed};
use crate::ids::{Fence, Slot};
use crate::resources::Resources;
use crate::state::loans::{LoanSource, PlannedLoan};
use crate::state::runs::Attempt;

/// The maximum number of elements that one command starts.
const MAX_STARTS: u64 = 256;

impl State {
    /// Starts as many elements of the child as `offer` still covers.
    pub(super) fn lend(
        &mut self,
        offer: &LoanOffer,
        source: LoanSource,
        context: &mut ApplyContext<'_>,
    ) -> Outcome {
        let mut elements = 0;
        while elements < MAX_STARTS && self.start_borrower(offer, source, context).is_some() {
            elements += 1;
        }
        Outcome::Touched { elements }
    }

    fn start_borrower(
        &mut self,
        offer: &LoanOffer,
        source: LoanSource,
        context: &mut ApplyContext<'_>,
    ) -> Option<()> {
        let PlannedLoan { loan, max_taken, shared } = self.loan_for(offer, source)?;
        let slot = Slot { run: offer.child, element: self.run(offer.child)?.elements.next_waiting()? };
        let place = Place { node: self.attempt(offer.lender)?.node, devices: Devices::default() };

        let fence = self.add_attempt(slot, place, Resources::default(), context)?;
        self.attempts.get_mut(&fence)?.loan = Some(Box::new(loan));
        self.take_free_capacity(fence, Some(max_taken), shared);
        self.send_start(fence, context);
        Some(())
    }

    /// Transfers the resources that the `ended` attempt had lent to its borrowers, so that they are not given to a
    /// third run.
    pub(super) fn pass_to_borrowers(&mut self, fence: Fence, ended: &Attempt) {
        // Only parents lend, so skip the search for runs without children.
        if self.trees.children(ended.slot.run).next().is_none() {
            return;
        }
        let borrowers = self
            .attempts_on(ended.node)
            .filter(|(_, attempt)| attempt.loan.as_ref().is_some_and(|loan| loan.waiting.contains(&fence)));
        let borrowers: Vec<Fence> = borrowers.map(|(borrower, _)| borrower).collect();
        for borrower in borrowers {
            self.take_free_capacity(borrower, None, Devices::NONE);
        }
    }

    /// Lets the borrowing attempt `fence` hold as much of its loan as its node has free, so that no other run is given that
    /// part.
    ///
    /// `max_taken` bounds the CPUs and memory that it takes, but not the GPUs. `None` allows all that it still borrows. On the
    /// `shared_with_lenders` GPUs it uses the waiting attempts' part, so it takes nothing there.
    fn take_free_capacity(
        &mut self,
        fence: Fence,
        max_taken: Option<Resources>,
        shared_with_lenders: Devices,
    ) -> Option<()> {
        let attempt = self.attempts.get_mut(&fence)?;
        let node = self.nodes.get_mut(&attempt.node)?;
        let before = attempt.clone();

        // `granted()` is all that the attempt may use, and `resources` is the part that it holds itself.
        let wanted = max_taken.or(attempt.granted().minus(&attempt.resources))?;
        let mut taken = Resources {
            vcpu: wanted.vcpu.min(node.free.vcpu),
            memory_mib: wanted.memory_mib.min(node.free.memory_mib),
            gpu_milli: 0,
        };

        // GPUs are taken one at a time, because only some of them may be free.
        let per_device = match attempt.granted().gpus()? {
            GpuNeed::Whole(_) => GpuNeed::Whole(1),
            part @ (GpuNeed::Share(_) | GpuNeed::None) => part,
        };
        let skipped = attempt.devices.union(shared_with_lenders);
        let devices = attempt.granted_devices().iter().filter(|device| !skipped.contains(*device));
        for device in devices.filter_map(Devices::one) {
            if let Some(left) = node.gpus.minus(per_device, device) {
                node.gpus = left;
                attempt.devices = attempt.devices.union(device);
                taken.gpu_milli += per_device.milli();
            }
        }

        // Move what was taken from the node to the attempt, and into the usage of its team and its owner.
        node.free = node.free.minus(&taken)?;
        attempt.resources = attempt.resources.plus(&taken);
        let after = attempt.clone();
        self.remove_use(&before);
        self.add_use(&after);
        Some(())
    }
}
