//! S1: checks that every controller applies the same entries, with the same events, and reaches the same state, byte
//! for byte. States are compared every few entries, after each start, and after each installed snapshot.

use crate::reference::ReferenceReplica;
use std::collections::BTreeMap;
use tidegate_scheduler::event::Event;
use tidegate_scheduler::{Core, Effect};

/// The whole state is compared after this many entries.
const EVERY: u64 = 16;

/// Compares the terms of the entries that controller `id` has applied, as stored in its own log, with those of
/// `reference`.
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

/// Compares the events that controller `id` has recorded for the `applied` entries with those of `reference`.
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

/// Returns `true` if the whole state must be compared after the applied index has advanced from `from` to `to`.
pub(crate) fn is_due(from: u64, to: u64) -> bool {
    from / EVERY != to / EVERY
}

/// Compares the whole state of `core` with that of `reference` at the same entry.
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
