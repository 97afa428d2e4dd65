//! Tracks processors that have become free, to find the reservations that might move to an earlier time.

use tidegate_sim_base::Micros;

/// The periods that have become free, each as its start time and the maximum number of free processors in it. A period
/// is kept only if it has more free processors than all earlier ones.
#[derive(Clone, Debug, Default)]
pub struct FreedTimes(Vec<(Micros, u32)>);

impl FreedTimes {
    pub fn add(&mut self, begin: Micros, free: u32) {
        let at = self.0.partition_point(|(other, _)| *other <= begin);
        if self.0[..at].last().is_some_and(|(_, max)| *max >= free) {
            return;
        }
        let less = self.0[at..].iter().take_while(|(_, max)| *max <= free).count();
        self.0.splice(at..at + less, [(begin, free)]);
    }

    /// Returns the maximum number of free processors in any period that begins before `end`, or 0 if there is no such
    /// period.
    pub fn max_before(&self, end: Micros) -> u32 {
        let at = self.0.partition_point(|(begin, _)| *begin < end);
        self.0[..at].last().map_or(0, |(_, max)| *max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_sim_base::Random;

    #[test]
    fn max_freed_cpus_match_a_linear_scan() {
        let mut random = Random::new(2);
        let mut freed = FreedTimes::default();
        let mut all = Vec::new();
        for _ in 0..500 {
            let begin = Micros(random.below(300));
            let free = random.scale(1..=100) as u32;
            freed.add(begin, free);
            all.push((begin, free));
            let end = Micros(random.below(300));
            let max = all.iter().filter(|(begin, _)| *begin < end).map(|(_, free)| *free).max();
            assert_eq!(freed.max_before(end), max.unwrap_or(0));
        }
    }
}
