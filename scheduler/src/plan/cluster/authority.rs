//! Decides when the cluster's previous CA is no longer trusted.

use crate::state::State;
use crate::state::authority::Renewal;
use crate::time::Millis;

/// The minimum time for which the previous CA stays trusted, so that rarely used clients can learn the new one.
const OVERLAP: Millis = Millis::seconds(7 * 24 * 3600);

/// Returns the earliest cluster time at which `renewal` may end automatically.
pub fn ends_at(renewal: &Renewal) -> Millis {
    renewal.begun.after(OVERLAP)
}

/// Returns `true` if the renewal in progress should end now, because the overlap has passed and no node or controller
/// needs the previous CA any more.
pub fn is_over(state: &State, now: Millis) -> bool {
    let is_over = |renewal: &Renewal| now >= ends_at(renewal) && renewal.nodes_behind().next().is_none();
    state.authority().renewal().is_some_and(is_over) && state.controllers_behind().next().is_none()
}
