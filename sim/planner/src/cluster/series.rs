//! A time series of bounded length. Once it is full, neighbouring points are merged, and each point covers twice the
//! time.

use tidegate_scheduler::time::Millis;

/// The maximum number of points in a series.
const POINTS: usize = 1024;
/// The time that each point covers at first.
const FIRST_WIDTH: Millis = Millis::seconds(60);

/// Averages of `N` quantities over equal spans of time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadSeries<const N: usize> {
    width: Millis,
    /// For each point, the integral of each quantity over time (value times milliseconds).
    sums: Vec<[u64; N]>,
    end: Millis,
}

impl<const N: usize> Default for LoadSeries<N> {
    fn default() -> LoadSeries<N> {
        LoadSeries { width: FIRST_WIDTH, sums: Vec::new(), end: Millis(0) }
    }
}

impl<const N: usize> LoadSeries<N> {
    /// Extends the series from its current end to `until`, with the quantities constant at `values`.
    pub(super) fn add(&mut self, until: Millis, values: [u64; N]) {
        while self.end < until {
            let at = (self.end.0 / self.width.0) as usize;
            if at >= POINTS {
                self.merge();
                continue;
            }
            if at >= self.sums.len() {
                self.sums.resize(at + 1, [0; N]);
            }
            let to = until.min(Millis((at as u64 + 1) * self.width.0));
            let span = to.since(self.end).0;
            self.sums[at].iter_mut().zip(values).for_each(|(sum, value)| *sum += value * span);
            self.end = to;
        }
    }

    fn merge(&mut self) {
        let merged = self.sums.chunks(2).map(|pair| {
            let other = pair.get(1).copied().unwrap_or([0; N]);
            std::array::from_fn(|quantity| pair[0][quantity] + other[quantity])
        });
        self.sums = merged.collect();
        self.width = Millis(self.width.0 * 2);
    }

    /// Returns the points in order, each as its start time and the average of each quantity.
    pub fn points(&self) -> impl Iterator<Item = (Millis, [u64; N])> + '_ {
        (0..).zip(&self.sums).map(|(at, sums)| {
            let from = Millis(at * self.width.0);
            let span = self.end.min(from.after(self.width)).since(from).0.max(1);
            (from, sums.map(|sum| sum / span))
        })
    }

    /// Returns the time that each point covers. The last point may cover less.
    pub fn width(&self) -> Millis {
        self.width
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_series_is_downsampled_and_keeps_its_averages() {
        let mut series = LoadSeries::<1>::default();
        let day = 24 * 3_600_000;
        // The load is ten during the day and zero at night.
        for half in 0..2000 {
            series.add(Millis((half + 1) * day / 2), [10_000 * (half % 2)]);
        }
        let points: Vec<(Millis, [u64; 1])> = series.points().collect();
        assert!((POINTS / 2..=POINTS).contains(&points.len()), "{}", points.len());
        let mean = points.iter().map(|(_, [value])| value).sum::<u64>() / points.len() as u64;
        assert!((4900..5100).contains(&mean), "{mean}");
        let mut short = LoadSeries::<2>::default();
        short.add(Millis::seconds(90), [4, 8]);
        assert_eq!(short.points().collect::<Vec<_>>(), [(Millis(0), [4, 8]), (Millis::seconds(60), [4, 8])]);
    }
}
