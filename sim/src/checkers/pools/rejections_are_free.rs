//! Checks that a run that a node rejects uses up no try, and that the node gets no more runs until it reports that its
//! check passes.

use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::Coverage;
use crate::vm::is_rejection;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::command::{Command, Observation};
use tidegate_scheduler::event::{Ending, What};
use tidegate_scheduler::ids::{NodeId, Slot};
use tidegate_scheduler::state::elements::Tries;

#[derive(Default)]
pub(crate) struct RejectionsAreFree {
    rejecting: BTreeSet<NodeId>,
    /// The tries of rejected elements, until they start again.
    rejected: BTreeMap<Slot, Tries>,
}

impl RejectionsAreFree {
    /// Processes the event `what`, and returns a description if it violates the guarantee. `passed` holds the nodes
    /// whose check passes in this entry; for those nodes, the order of events within the entry is not known.
    fn follow(&mut self, what: &What, passed: &BTreeSet<NodeId>, at: &AppliedEntry<'_>) -> Option<String> {
        match what {
            What::Requeued { slot, fence, report: Some(report), .. } if is_rejection(&report.end) => {
                let attempt = at.before.attempt(*fence)?;
                if !passed.contains(&attempt.node) {
                    self.rejecting.insert(attempt.node);
                }
                // Skip gangs, whose members also use up retries when another member fails.
                if at.before.run(slot.run)?.gang().is_none() {
                    self.rejected.insert(*slot, attempt.tries);
                }
                None
            }
            What::Ended { slot, ending: Ending::Failed, report, .. } if is_rejection(&report.end) => {
                Some(format!("{slot:?} has failed because a node rejected it"))
            }
            What::Started { slot, node, .. } if self.rejecting.contains(node) => {
                Some(format!("{slot:?} starts on {node}, which has rejected a run and passed no check since"))
            }
            What::Started { slot, fence, .. } => {
                let before = self.rejected.remove(slot)?;
                let after = at.after.attempt(*fence)?.tries;
                (after.user > before.user || after.system > before.system)
                    .then(|| format!("a rejection has cost {slot:?} a try: {before:?}, then {after:?}"))
            }
            _ => None,
        }
    }
}

impl Checker for RejectionsAreFree {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, _: &mut Coverage, problems: &mut Vec<String>) {
        let has_passed = |command: &Command| match command {
            Command::Observed(Observation::MachineChecked { node, problem: None }) => Some(*node),
            _ => None,
        };
        let passed: BTreeSet<NodeId> = at.commands.iter().filter_map(has_passed).collect();
        self.rejecting.retain(|node| !passed.contains(node));
        for event in &at.changes.events {
            let broken = self.follow(&event.what, &passed, at);
            problems.extend(broken.map(|what| format!("rejections are free: entry {}: {what}", at.index)));
        }
    }
}
