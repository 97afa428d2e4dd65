//! Decides when the machine version is raised.

use crate::state::State;

/// The version that all controllers support, if it is above the one in force. `own` is what this controller supports.
pub fn next(state: &State, own: u32) -> Option<u32> {
    let all = state.controllers().map(|(_, known)| known.card.supports).min()?;
    Some(all.min(own)).filter(|to| *to > state.version())
}
