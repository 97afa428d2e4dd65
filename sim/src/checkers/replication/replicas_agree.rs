//! S1: every controller applies the same entries, with the same events, and reaches the same state, byte for
//! byte. States are compared every few entries, after each start, and after each installed snapshot.

use crate::reference::ReferenceReplica;
use std::collections::BTreeMap;
use tidegate_scheduler::event::Event;
use tidegate_scheduler::{Core, Effect};

/// The whole state is compared after this many entries.
const EVERY: u64 = 16;

/// Compares the entries that a controller applied, by their terms in its own log.
pub(crate) fn compare_terms(
    id: u64,
    applied: impl Iterator<Item = (u64, Option<u64>)>,
    reference: &ReferenceReplica,
    problems: &mut Vec<String>,
) {
    for (index, term) in applied {
        let agreed = reference.term(index);
        if term != agreed {
            problems.push(format!(
                "S1 replicas agree: controller {id} applied entry {index} of term {term:?}, and others one of term {agreed:?}"
            ));
        }
    }
}

/// Compares the events that a controller recorded.
pub(crate) fn compare_events(
    id: u64,
    effects: &[Effect],
    applied: impl Iterator<Item = u64>,
    reference: &ReferenceReplica,
    problems: &mut Vec<String>,
) {
    let mut recorded: BTreeMap<u64, Vec<&Event>> = BTreeMap::new();
    for effect in effects {
        if let Effect::Record(event) = effect {
            recorded.entry(event.index).or_default().push(event);
        }
    }
    for index in applied {
        let recorded = recorded.remove(&index).unwrap_or_default();
        if !recorded.iter().copied().eq(reference.events(index)) {
            problems.push(format!(
                "S1 replicas agree: controller {id} recorded {recorded:?} for entry {index}, and others {:?}",
                reference.events(index)
            ));
        }
    }
}

/// Whether the state must be compared after these entries.
pub(crate) fn is_due(from: u64, to: u64) -> bool {
    from / EVERY != to / EVERY
}

/// Compares the whole state.
pub(crate) fn compare_states(core: &Core, reference: &ReferenceReplica, problems: &mut Vec<String>) {
    let state = core.state();
    let Some(agreed) = reference.at(state.applied()) else { return };
    if state == agreed {
        return;
    }
    problems.push(format!(
        "S1 replicas agree: controller {} has state {:016x} after entry {}, and others {:016x}",
        core.id(),
        state.hash(),
        state.applied(),
        agreed.hash()
    ));
}
