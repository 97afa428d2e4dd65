//! Shrinks a failing simulation: leaves out kinds of faults, then single faults, then single requests, as long as
//! the simulation fails in the same way.

use crate::options::SimulationOptions;
use crate::simulation::{SimulationResult, simulate};
use std::collections::BTreeSet;

/// Shrinks a failing simulation. `budget` limits the number of simulations, and `on_progress` is called after each
/// successful reduction. Returns the smallest simulation found that fails in the same way, or `None` if the simulation
/// does not fail.
pub fn shrink(
    seed: u64,
    options: &SimulationOptions,
    budget: u32,
    on_progress: &mut dyn FnMut(&SimulationResult),
) -> Option<SimulationResult> {
    let first = simulate(seed, options);
    if first.verdict.is_kept() {
        return None;
    }
    let mut shrinking = Shrinking { signature: first.verdict.signature(), best: first, budget, on_progress };
    shrinking.shrink_kinds();
    let faults: Vec<u32> = shrinking.best.faults.iter().map(|(number, _)| *number).collect();
    shrinking.bisect(faults, |options| &mut options.skip_faults);
    let planned = shrinking.best.planned.clone();
    shrinking.bisect(planned, |options| &mut options.skip_requests);
    Some(shrinking.best)
}

struct Shrinking<'a> {
    signature: String,
    best: SimulationResult,
    budget: u32,
    on_progress: &'a mut dyn FnMut(&SimulationResult),
}

impl Shrinking<'_> {
    /// Simulates with `options`, and returns `true` if the simulation still fails in the same way. It then becomes the
    /// best result so far. Returns `false` if the budget is used up.
    fn fails(&mut self, options: &SimulationOptions) -> bool {
        if self.budget == 0 {
            return false;
        }
        self.budget -= 1;
        let simulated = simulate(self.best.seed, options);
        if simulated.verdict.signature() != self.signature {
            return false;
        }
        (self.on_progress)(&simulated);
        self.best = simulated;
        true
    }

    fn shrink_kinds(&mut self) {
        let kinds: BTreeSet<_> = crate::faults::FaultKind::ALL.iter().copied().collect();
        for kind in kinds {
            if !self.best.drawn.contains(kind.name())
                && kind.timing() == crate::faults::FaultTiming::AtMoments
            {
                continue;
            }
            let mut options = self.best.options.clone();
            if options.without.insert(kind) {
                self.fails(&options);
            }
        }
    }

    /// Tries to leave out ever smaller chunks of `numbers`. `skipped` selects the set in the options to which they are
    /// added.
    fn bisect(&mut self, numbers: Vec<u32>, skipped: fn(&mut SimulationOptions) -> &mut BTreeSet<u32>) {
        let mut left = numbers;
        let mut part = left.len().div_ceil(2);
        while part > 0 && self.budget > 0 && !left.is_empty() {
            let mut at = 0;
            while at < left.len() && self.budget > 0 {
                let end = (at + part).min(left.len());
                let mut options = self.best.options.clone();
                skipped(&mut options).extend(&left[at..end]);
                if self.fails(&options) {
                    drop(left.drain(at..end))
                } else {
                    at = end;
                }
            }
            part = if part == 1 { 0 } else { part.div_ceil(2) };
        }
    }
}
