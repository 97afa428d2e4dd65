//! The spread of a figure over seeds.

use serde::Serialize;

use crate::outcome::Measured;
use crate::percentile::percentile;
use tidegate_scheduler::sorting::CompactSort;

/// The range of a figure over seeds: one seed in twenty is below `p5`, half are below `p50`, and one in twenty is above
/// `p95`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct SeedBand {
    pub p5: f64,
    pub p50: f64,
    pub p95: f64,
    /// Whether the true figures may be higher, because runs had not ended.
    pub at_least: bool,
}

impl SeedBand {
    /// Computes the band of `values`. Returns `None` if there are no values.
    pub fn of(values: impl IntoIterator<Item = Measured<f64>>) -> Option<SeedBand> {
        let values: Vec<Measured<f64>> = values.into_iter().collect();
        let mut sorted: Vec<f64> = values.iter().map(|measured| measured.value).collect();
        sorted.compact_sort_by(f64::total_cmp);
        let value = |percent| percentile(&sorted, percent);
        let at_least = values.iter().any(|measured| measured.at_least);
        Some(SeedBand { p5: value(5)?, p50: value(50)?, p95: value(95)?, at_least })
    }

    /// Returns `true` if the band has no spread, that is, if `p5` equals `p95`.
    pub fn is_exact(&self) -> bool {
        self.p5 == self.p95
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_band_excludes_the_extreme_seeds() {
        let values = (1..=40).rev().map(|value| Measured { value: f64::from(value), at_least: value == 7 });
        assert_eq!(SeedBand::of(values), Some(SeedBand { p5: 2.0, p50: 20.0, p95: 38.0, at_least: true }));
        let one = SeedBand::of([Measured { value: 3.0, at_least: false }]).unwrap();
        assert!(one.is_exact() && !one.at_least && one.p50 == 3.0);
        assert_eq!(SeedBand::of([]), None);
    }
}
