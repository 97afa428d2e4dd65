//! Continues the numbering of an element's attempts after a client has retried it.

use crate::event::Ending;
use crate::mutants::{self, Mutant};
use crate::state::elements::Tries;
use crate::state::runs::{Run, RunExtras};

/// Returns the number of attempts that is assumed for an element with `ending`. Only counts that differ from this are
/// stored, since arrays can be large.
fn default_count(retries: u16, ending: Ending) -> u32 {
    if ending == Ending::Failed { u32::from(retries) + 1 } else { 0 }
}

/// Records the number of attempts of an element that is ending.
pub(super) fn note_end(run: &mut Run, element: u32, ending: Ending, attempts: u32) {
    let is_gang = run.gang().is_some();
    if is_gang || (ending != Ending::Completed && attempts != default_count(run.retries, ending)) {
        run.terms.get_or_insert_default().past.counts.insert(if is_gang { 0 } else { element }, attempts);
    }
}

/// Records the attempts of the waiting elements that are about to be cancelled.
pub(super) fn note_cancel(run: &mut Run, only: Option<u32>) {
    let selected = only.map_or(0..=u32::MAX, |only| only..=only);
    let returned = run.elements.returned.range(selected);
    let attempts: Vec<_> = returned.map(|(element, tries)| (*element, tries.next_attempt() - 1)).collect();
    for (element, attempts) in attempts {
        note_end(run, element, Ending::Canceled, attempts);
    }
}

/// Returns the attempt counters of a retried element, in which its retries are reset and its numbering continues.
pub(super) fn tries_after_retry(
    extras: &mut Option<Box<RunExtras>>,
    retries: u16,
    element: u32,
    ending: Ending,
) -> Tries {
    let counted = extras.as_mut().and_then(|extras| extras.past.counts.remove(&element));
    let earlier = counted.unwrap_or(default_count(retries, ending));
    Tries { earlier: if mutants::is(Mutant::NumberAnew) { 0 } else { earlier }, ..Tries::default() }
}
