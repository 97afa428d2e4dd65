//! The results of a search as scenarios, before their figures are computed.

use super::effort::Halt;
use super::measure::SimulationFigures;
use super::search::Found;
use super::simulations::{FEW_SEEDS, Simulations};
use super::target::{JobsOf, Statistic, Target, TargetLimit};
use crate::outcome::Measured;
use crate::scenario::Scenario;
use crate::summary::SeedBand;
use tidegate_sim_base::Micros;

const MINUTE: f64 = 60.0;

/// The scenarios that answer a question.
#[derive(Clone, Debug, Default)]
pub(super) struct Findings {
    pub(super) targets: Vec<Target>,
    pub(super) best: Option<Scenario>,
    /// The search result behind `best`, or `None` if `best` did not come from a search.
    pub(super) found: Option<Found>,
    pub(super) less: Option<Scenario>,
    /// The neighbours of the best scenario, for the curve.
    pub(super) around: Vec<Scenario>,
    /// A result with dedicated nodes for which a low-priority alternative is still to be tried, as a hint.
    pub(super) untried: Option<Found>,
    /// Whether the best scenario has fewer nodes than its jobs keep busy.
    pub(super) is_overloaded: bool,
    pub(super) why_none: Option<String>,
    pub(super) others: Vec<Scenario>,
    pub(super) notes: Vec<String>,
}

impl Findings {
    pub(super) fn take(&mut self, found: Found) {
        self.found = Some(found.clone());
        self.best = Some(found.scenario);
        self.less = found.less;
        self.around = found.around;
    }
}

/// Selects the time, wait or delay, for which `promise` derives targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Promise {
    Wait,
    Delay,
}

/// Derives a 90th-percentile target for each of `pools` that `scenario` meets in all simulated seeds. The limit is
/// rounded up to a whole minute, and then `slack` is added. A pool whose jobs wait indefinitely gets no target.
pub(super) fn promise(
    simulations: &mut Simulations<'_>,
    scenario: &Scenario,
    pools: &[usize],
    of: Promise,
    slack: Micros,
) -> Result<Vec<Target>, Halt> {
    simulations.simulate(scenario, simulations.effort.seeds)?;
    let subject = &simulations.subject;
    let figures = simulations.known(scenario);
    let statistic = Statistic::P90;
    let with = |below| match of {
        Promise::Wait => TargetLimit::Wait { statistic, below },
        Promise::Delay => TargetLimit::Delay { statistic, below },
    };
    let mut promised = Vec::new();
    for pool in pools {
        let target = Target { limit: with(Micros(0)), jobs: JobsOf::All };
        let value = |simulation: &SimulationFigures| simulation.value(subject, &target, Some(*pool));
        let values = band(figures.iter().map(value));
        let worst = figures.iter().map(value).filter(|value| value.is_finite()).fold(values.p95, f64::max);
        let max = if figures.len() < FEW_SEEDS { 2.0 * values.p95 - values.p5 } else { worst };
        if max.is_finite() {
            let minutes = (max / MINUTE).floor() as u64 + 1;
            let jobs = match pools {
                [_] => JobsOf::All,
                _ => JobsOf::Pool(scenario.pools[*pool].name.clone()),
            };
            promised.push(Target { limit: with(Micros::seconds(60 * minutes).after(slack)), jobs });
        }
    }
    Ok(promised)
}

/// Returns the band of `values`. All its percentiles are 0 if `values` is empty.
pub(super) fn band(values: impl Iterator<Item = f64>) -> SeedBand {
    SeedBand::of(values.map(|value| Measured { value, at_least: false })).unwrap_or_default()
}
