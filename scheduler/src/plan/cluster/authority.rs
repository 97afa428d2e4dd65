//! Decides when the former CA of the cluster is no longer trusted.

use crate::state::State;
use crate::state::authority::Renewal;
use crate::time::Millis;

/// The minimum time for which the former CA stays trusted, so that rarely used clients can learn the new one.
const OVERLAP: Millis = Millis::seconds(7 * 24 * 3600);

/// When a renewal may end by itself, in the cluster's time.
pub fn ends_at(renewal: &Renewal) -> Millis {
    renewal.begun.after(OVERLAP)
}

/// Whether the renewal in progress ends by itself now: nobody needs the former CA any more.
pub fn is_over(state: &State, now: Millis) -> bool {
    let is_over = |renewal: &Renewal| now >= ends_at(renewal) && renewal.nodes_behind().next().is_none();
    state.authority().renewal().is_some_and(is_over) && state.controllers_behind().next().is_none()
}
