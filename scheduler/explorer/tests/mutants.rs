//! Switches on the core's known bugs one at a time. The explorer must find each.

use crate::draft::sample;
use crate::exploration::play_text;
use crate::spec::finding::BreachKind;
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

/// Returns the kind of a breach that `mutant` causes in a case which has none without it.
fn find_breach(mutant: Mutant, text: &str) -> Option<BreachKind> {
    let breaches = mutants::with(Some(mutant), || play_text(text).breaches);
    let breach = breaches.first()?;
    play_text(text).breaches.is_empty().then_some(breach.kind)
}

#[test]
fn every_mutant_within_the_scope_is_found() {
    let mut missed = Vec::new();
    for &mutant in VISIBLE {
        let found = (0..MAX_CASES).find_map(|seed| Some((seed, find_breach(mutant, &sample(seed))?)));
        match found {
            Some((seed, kind)) => println!("{mutant}: {kind:?} after {} cases", seed + 1),
            None => missed.push(mutant),
        }
    }
    assert!(missed.is_empty(), "the explorer does not find {missed:?}");
}
