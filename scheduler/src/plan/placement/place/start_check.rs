//! Checks, in debug builds, that every start agrees with the definition of a start in [`fit`](crate::plan::fit).
//!
//! Placement asks the index for a node, and filters its proposals with caches of its own. That is much faster than a
//! scenario, but it must never allow what a scenario forbids, or a start and the search for stops would disagree.

use super::PoolPlacement;
use crate::command::Place;
use crate::demand::Demand;
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::placement::timeline::Reservation;
use crate::plan::scenario::PoolScenario;

impl PoolPlacement<'_, '_> {
    /// Asserts that the run `who` may start in `places`, which the pass has not taken yet.
    #[track_caller]
    pub(super) fn assert_start_fits(&self, who: Eligibility, demand: &Demand, places: &[Place]) {
        if cfg!(debug_assertions) {
            assert_fits(&self.to_scenario(), who, demand, places);
        }
    }

    /// Asserts like [`PoolPlacement::assert_start_fits`] that a run may start on its claim. Earlier claims get part of
    /// what they have reserved from attempts that are stopping, so they are in its way only if they are restarts.
    #[track_caller]
    pub(super) fn assert_claimant_fits(&self, who: Eligibility, demand: &Demand, places: &[Place]) {
        if cfg!(debug_assertions) {
            let state = self.input.state;
            let mut scenario = self.to_claim_scenario();
            scenario.override_reservations(&|earlier: &Reservation| {
                state.claim(earlier.run).is_some_and(|claim| !claim.is_restart)
            });
            assert_fits(&scenario, who, demand, places);
        }
    }
}

#[track_caller]
fn assert_fits(scenario: &PoolScenario<'_>, who: Eligibility, demand: &Demand, places: &[Place]) {
    if let Err(refusal) = scenario.check_places(who, demand, places) {
        panic!("{} starts in {places:?}, which a scenario refuses: {refusal:?}", who.run);
    }
}
