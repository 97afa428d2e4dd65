//! Compares a variation with the plan that it varies, seed by seed.

use serde::Serialize;

use super::{Figure, Group, SeedBand, SimulationFigures};
use crate::outcome::Measured;

/// The change of a figure between a base plan and a variation. Both simulations of a seed have the same jobs, boots and
/// evictions, so chance mostly cancels out.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct FigureChange {
    /// The band of the per-seed differences. A difference is negative if the variation has the lower value.
    pub difference: SeedBand,
    /// Whether nine of ten seeds agree on the direction.
    pub is_clear: bool,
}

impl FigureChange {
    /// Compares `figure` for `group` between `before` and `after`, seed by seed. Returns `None` if the figure is
    /// missing from any simulation.
    pub fn of(
        figure: Figure,
        group: &Group,
        before: &[SimulationFigures],
        after: &[SimulationFigures],
    ) -> Option<FigureChange> {
        let value = |simulation: &SimulationFigures| simulation.get(group)?.get(&figure).copied();
        let pairs = before.iter().zip(after).map(|(before, after)| {
            let before = value(before)?;
            let after = value(after)?;
            Some(Measured { value: after.value - before.value, at_least: before.at_least || after.at_least })
        });
        let difference = SeedBand::of(pairs.collect::<Option<Vec<_>>>()?)?;
        Some(FigureChange { difference, is_clear: difference.p5 > 0.0 || difference.p95 < 0.0 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn paired_seeds_cancel_out_shared_noise() {
        let simulation = |value: f64| {
            let wait = Measured { value, at_least: false };
            SimulationFigures::from([(Group::All, BTreeMap::from([(Figure::WaitMean, wait)]))])
        };
        let before = [10.0, 900.0, 70.0].map(simulation);
        let after = [9.0, 890.0, 65.0].map(simulation);
        let change = FigureChange::of(Figure::WaitMean, &Group::All, &before, &after).unwrap();
        assert!(change.is_clear);
        assert_eq!((change.difference.p5, change.difference.p50, change.difference.p95), (-10.0, -5.0, -1.0));
        assert!(!FigureChange::of(Figure::WaitMean, &Group::All, &before, &before).unwrap().is_clear);
        assert_eq!(FigureChange::of(Figure::Cost, &Group::All, &before, &after), None);
    }
}
