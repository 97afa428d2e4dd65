//! Decides when the machine version is raised.

use crate::state::State;

/// Returns the highest machine version that all controllers support, if it is above the cluster's current version.
/// `own` is the version that this controller supports.
pub fn next(state: &State, own: u32) -> Option<u32> {
    let all = state.controllers().map(|(_, known)| known.card.supports).min()?;
    let supported = all.min(own);
    (supported > state.version()).then_some(supported)
}
