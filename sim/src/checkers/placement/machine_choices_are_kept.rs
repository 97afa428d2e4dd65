//! No run starts on a machine that it excludes or does not name, and the members of a gang that needs distinct machines share
//! none.

use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use crate::naive::machines::count_allowed;
use std::collections::BTreeMap;
use tidegate_scheduler::event::What;
use tidegate_scheduler::ids::{NodeId, RunId};

pub(crate) struct MachineChoicesAreKept;

impl Checker for MachineChoicesAreKept {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        let mut started: BTreeMap<(RunId, NodeId), u32> = BTreeMap::new();
        for event in &at.changes.events {
            if let What::Started { slot, node, .. } = event.what
                && at.after.settings(slot.run).is_some_and(|settings| !settings.machines.is_empty())
            {
                *started.entry((slot.run, node)).or_default() += 1;
                coverage.mark(Mark::StartedOnChosenMachine);
            }
        }
        for ((run, node), count) in started {
            let allowed = count_allowed(at.after, run, node);
            if count > allowed {
                problems.push(format!(
                    "machine choices are kept: entry {}: {run} starts {count} elements on {node}, where it may have {allowed}",
                    at.index
                ));
            }
        }
    }
}
