//! Plays the parents, which wait for their children from their start on, and ask to lend them their resources.

use super::CaseDriver;
use std::collections::BTreeSet;
use tidegate_scheduler::forecast::Fork;
use tidegate_scheduler::ids::Fence;
use tidegate_scheduler::plan::deadlocks::loans;

impl CaseDriver<'_> {
    /// Applies the first loan that the scheduler grants. Returns whether there was one.
    pub(super) fn lend(&mut self) -> bool {
        let is_parent = |run: usize| self.cluster.runs.iter().any(|other| other.job.parent == Some(run));
        let parents = self.state.attempts().filter(|(_, attempt)| is_parent(self.find_run(attempt)));
        let waiting: BTreeSet<Fence> = parents.map(|(fence, _)| fence).collect();

        for lender in &waiting {
            if loans::offer(&self.state, *lender, &waiting).is_none() {
                continue;
            }
            // A fork has the time of the last entry.
            self.apply(Vec::new());
            if let Some(loan) = Fork::of_state(&self.state, self.limits.clone()).plan_loan(*lender, &waiting)
            {
                // The planner cannot know whether a parent will wait, so it may have rented a VM for the child.
                self.excuse_rentals();
                self.request(loan).expect("a loan is never refused");
                return true;
            }
        }
        false
    }
}
