//! Replays a trace of how many VMs a provider had available, starting at some point of the trace and repeating it.
//!
//! Each VM occupies a place, numbered from 0. The VM at place 3, for example, exists only while more than three VMs are
//! available.

use tidegate_scheduler::time::Millis;

use crate::scenario::TraceStep;

#[derive(Debug)]
pub(super) struct Availability<'a> {
    steps: &'a [TraceStep],
    length: Millis,
    /// The factor by which the trace's VM counts are multiplied.
    times: u32,
    begins: Millis,
}

impl<'a> Availability<'a> {
    pub(super) fn new(
        steps: &'a [TraceStep],
        length: Millis,
        times: u32,
        begins: Millis,
    ) -> Availability<'a> {
        Availability { steps, length, times, begins }
    }

    /// Returns the index of the step in force at `now`, and the time within the trace to which `now` corresponds.
    fn step(&self, now: Millis) -> (usize, Millis) {
        let at = Millis((self.begins.0 + now.0) % self.length.0);
        (self.steps.partition_point(|step| step.from <= at) - 1, at)
    }

    fn count(&self, step: usize) -> u32 {
        self.steps[step].available.saturating_mul(self.times)
    }

    /// Returns the number of VMs available at `now`.
    pub(super) fn at(&self, now: Millis) -> u32 {
        self.count(self.step(now).0)
    }

    /// Returns the time from `now` until the VM at `place` becomes unavailable, or `None` if it never does.
    pub(super) fn time_until_unavailable(&self, place: u32, now: Millis) -> Option<Millis> {
        let (first, at) = self.step(now);
        let steps = self.steps.len();
        let is_missing = |step: &usize| self.count(step % steps) <= place;
        let step = (first..=first + steps).find(is_missing)?;
        let begins = self.steps[step % steps].from.0 + (step / steps) as u64 * self.length.0;
        Some(Millis(begins.saturating_sub(at.0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vm_lives_until_the_availability_trace_drops_below_its_index() {
        let step = |from, available| TraceStep { from: Millis(from), available };
        let steps = [step(0, 2), step(10, 0), step(20, 1), step(30, 3)];
        let record = |times, begins| Availability::new(&steps, Millis(40), times, Millis(begins));
        let plain = record(1, 0);
        assert_eq!([0, 9, 10, 25, 39, 40, 50].map(|now| plain.at(Millis(now))), [2, 2, 0, 1, 3, 2, 0]);
        assert_eq!(plain.time_until_unavailable(0, Millis(3)), Some(Millis(7)));
        assert_eq!(plain.time_until_unavailable(0, Millis(25)), Some(Millis(25)), "in the next round");
        assert_eq!(plain.time_until_unavailable(2, Millis(35)), Some(Millis(5)));
        assert_eq!(record(3, 35).at(Millis(0)), 9);
        assert_eq!(record(3, 35).time_until_unavailable(5, Millis(0)), Some(Millis(15)));
        let always = [step(0, 4)];
        assert_eq!(
            Availability::new(&always, Millis(40), 1, Millis(0)).time_until_unavailable(3, Millis(5)),
            None
        );
    }
}
