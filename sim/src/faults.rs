//! The kinds of faults and their schedule. The schedule is drawn before the simulation begins, so that single faults
//! can be left out.

mod kinds;

pub use kinds::{FaultKind, FaultTiming, UnknownFault};

use std::collections::BTreeMap;
use tidegate_scheduler::sorting::CompactSort;
use tidegate_sim_base::Micros;
use tidegate_sim_base::Random;

/// A fault of the schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScheduledFault {
    /// Position in the schedule, from 0.
    pub number: u32,
    pub at: Micros,
    pub kind: FaultKind,
    /// How long the fault lasts, if it is not over at once.
    pub span: Micros,
    /// The seed for choosing the fault's target.
    pub dice: u64,
}

/// Draws the faults of a simulation whose first phase lasts `span`. `gaps` holds the mean time between two faults of
/// each kind.
pub fn schedule(seed: u64, gaps: &BTreeMap<FaultKind, Micros>, span: Micros) -> Vec<ScheduledFault> {
    let mut faults = Vec::new();
    for (kind, gap) in gaps {
        let mut random = Random::stream(seed, kind.name());
        let mut at = Micros::seconds(5);
        loop {
            at = at.after(Micros(random.exponential(gap.0)).max(Micros::millis(100)));
            if at >= span {
                break;
            }
            let longest = kind.max_span();
            let lasts = Micros::millis(random.scale(2..=longest.0 / 1000 + 100));
            faults.push(ScheduledFault { number: 0, at, kind: *kind, span: lasts, dice: random.next_u64() });
        }
    }
    faults.compact_sort_by_key(|fault| (fault.at, fault.kind));
    for (number, fault) in faults.iter_mut().enumerate() {
        fault.number = number as u32;
    }
    faults
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disabling_one_fault_kind_does_not_change_the_other_faults() {
        let gap = Micros::seconds(30);
        let mut gaps: BTreeMap<_, _> =
            [FaultKind::Crash, FaultKind::Pause, FaultKind::OneWay].map(|kind| (kind, gap)).into();
        let all = schedule(9, &gaps, Micros::seconds(600));
        gaps.remove(&FaultKind::Pause);
        let fewer = schedule(9, &gaps, Micros::seconds(600));
        let plain = |faults: &[ScheduledFault]| {
            let kept = faults.iter().filter(|fault| fault.kind != FaultKind::Pause);
            kept.map(|fault| (fault.at, fault.kind, fault.span, fault.dice)).collect::<Vec<_>>()
        };
        assert!(fewer.len() > 20 && fewer.len() < all.len());
        assert_eq!(plain(&all), plain(&fewer));
    }
}
