//! Switches on the core's known bugs one at a time. The explorer must find each, in spite of its known failures.

use crate::draft::sample;
use crate::exploration::ExplorationTally;
use tidegate_scheduler::mutants::{self, Mutant};

/// The mutants of placement, quota, bookings and stopping that break a rule of the specification.
const VISIBLE: &[Mutant] = &[
    Mutant::LeakCapacity,
    Mutant::IndexForgetsNode,
    Mutant::PartialGang,
    Mutant::PreemptTooMany,
    Mutant::PreemptEquals,
    Mutant::KillAtOnce,
    Mutant::IgnorePromises,
    Mutant::BlameEvicted,
    Mutant::StayReady,
    Mutant::ShareDevices,
    Mutant::FallBackEarly,
    Mutant::MoveToFullPool,
    Mutant::ForgetClaim,
    Mutant::ReserveEmptyNodes,
    Mutant::IgnoreRunQuota,
    Mutant::KeepRunCharge,
    Mutant::NeverReclaim,
    Mutant::PreemptOwners,
    Mutant::ReserveWholeNodes,
    Mutant::UseSickGpu,
    Mutant::IgnoreMachineNames,
    Mutant::ShareDistinctNodes,
    Mutant::CrossBookings,
    Mutant::IgnoreMaintenance,
    Mutant::KeepIntruders,
    Mutant::KeepFailedBookedGpus,
    Mutant::BeginEarly,
    Mutant::YieldAnyTime,
    Mutant::GrowAnyTime,
    Mutant::ResizeWithoutClaim,
    Mutant::RiseEarly,
    Mutant::ShortArray,
    Mutant::LendReservedCapacity,
    Mutant::YieldWithoutQuota,
    Mutant::ReserveBehindEndless,
    Mutant::AddFractionsUp,
    Mutant::LeaveCpusToGuests,
    Mutant::RetryWithLostTeam,
    Mutant::MoveToForeignPool,
];

const MAX_CASES: u64 = 30_000;

#[test]
fn every_mutant_within_the_scope_is_found() {
    let mut missed = Vec::new();
    for &mutant in VISIBLE {
        let mut tally = ExplorationTally::default();
        mutants::with(Some(mutant), || {
            while tally.cases < MAX_CASES && tally.list_new_kinds().is_empty() {
                tally.explore(sample(tally.cases));
            }
        });
        println!("{mutant}: {:?} after {} cases", tally.list_new_kinds(), tally.cases);
        missed.extend(tally.list_new_kinds().is_empty().then_some(mutant));
    }
    assert!(missed.is_empty(), "the explorer does not find {missed:?}");
}
