//! The figures of one simulation, and of several simulations with different seeds. A result over seeds is always a
//! band, never a single number.

mod band;
mod by_length;
mod change;
mod figure;
mod group;
mod largest;
mod of_cluster;
mod of_policy;
pub(crate) mod overload;
pub(crate) mod rate;
pub mod text;
pub(crate) mod wait_profile;

pub use band::SeedBand;
pub use by_length::QueueTimes;
pub use change::FigureChange;
pub use figure::{Figure, Unit};
pub use group::Group;
pub use largest::LargestRuns;
pub use of_cluster::summarize_cluster;
pub use of_policy::summarize_policy;
pub use wait_profile::{SizeWaits, WaitProfile};

use std::collections::BTreeMap;

use super::outcome::Measured;

/// Figures by group, of one simulation.
pub type SimulationFigures = BTreeMap<Group, BTreeMap<Figure, Measured<f64>>>;

/// Figures by group, over seeds.
pub type Bands = BTreeMap<Group, BTreeMap<Figure, SeedBand>>;

/// Returns the band of each figure over `simulations`. A figure that is missing from any simulation gets no band,
/// because the remaining ones would not be representative.
pub fn bands(simulations: &[SimulationFigures]) -> Bands {
    let Some(first) = simulations.first() else { return Bands::new() };
    let band = |group: &Group, figure: Figure| {
        let values: Option<Vec<Measured<f64>>> =
            simulations.iter().map(|simulation| simulation.get(group)?.get(&figure).copied()).collect();
        SeedBand::of(values?)
    };
    let of_group = |(group, figures): (&Group, &BTreeMap<Figure, Measured<f64>>)| {
        let figures = figures.keys().filter_map(|figure| Some((*figure, band(group, *figure)?)));
        (group.clone(), figures.collect())
    };
    first.iter().map(of_group).collect()
}
