//! Converts what a scenario file says about a provider, and reads the traces of evictions that it names.

use crate::error::PlanError;
use std::fs::File;
use std::io::BufReader;
use std::path::Path;
use tidegate_planner::scenario::{
    Evictions, HazardPhase, PlannedPool, PlannedZone, Spread, StockOuts, TraceStep,
};
use tidegate_planner::workload::spot::Series;
use tidegate_planner::workload::{TraceEncoding, read_spot};
use tidegate_scheduler::time::Millis;
use tidegate_spec::{PlanEvictions, PlanMarket, PlanSpec, PlanStockOuts};

/// Gives `pool` the provider that `market` describes. `key` is the place of `market` in the file.
pub(super) fn apply(
    pool: &mut PlannedPool,
    (key, market): (&str, &PlanMarket),
    spec: &PlanSpec,
    folder: &Path,
) -> Result<(), PlanError> {
    let read_all = |key: &str, reasons: &[PlanEvictions]| {
        let evictions: Result<Vec<Evictions>, _> =
            reasons.iter().map(|reason| read(reason, folder)).collect();
        evictions.map_err(|error| spec.error(&format!("{key}.evictions"), error.to_string()))
    };
    let convert = |outs: PlanStockOuts| StockOuts { every: Millis(outs.every), lasts: Millis(outs.lasts) };

    pool.boot = Spread(market.boot.iter().copied().map(Millis).collect());
    pool.release = market.release.map_or(pool.release, Millis);
    pool.stock_outs = market.stock_outs.map(convert);
    pool.evictions = read_all(key, &market.evictions)?;
    pool.notice = Millis(market.notice);
    pool.breaks_after = market.breaks_after.map(Millis);
    for (at, zone) in market.zones.iter().enumerate() {
        let evictions = read_all(&format!("{key}.zones[{at}]"), &zone.evictions)?;
        pool.zones.push(PlannedZone {
            name: zone.name.clone(),
            stock_outs: zone.stock_outs.map(convert),
            evictions,
        });
    }
    Ok(())
}

fn read(reason: &PlanEvictions, folder: &Path) -> Result<Evictions, PlanError> {
    Ok(match reason {
        PlanEvictions::Rate { mean } => Evictions::Exponential { mean: Millis(*mean) },
        PlanEvictions::ByAge { phases } => Evictions::Piecewise {
            phases: phases
                .iter()
                .map(|(from, mean)| HazardPhase { from: Millis(*from), mean: mean.map(Millis) })
                .collect(),
        },
        PlanEvictions::Shock { name, every, percent } => {
            Evictions::Shocks { name: name.clone(), every: Millis(*every), percent: *percent }
        }
        PlanEvictions::Trace { path, series, encoding, times, begins } => {
            let encoding = encoding.as_deref().map(str::parse::<TraceEncoding>).transpose()?;
            let series = read_series(&folder.join(path), series.as_deref(), encoding)?;
            Evictions::Trace {
                steps: steps(&series),
                length: Millis(series.end().0 / 1000),
                times: *times,
                begins: begins.map(Millis),
            }
        }
    })
}

/// Reads the availability series `name` from the trace at `path`, or the file's only series if `name` is `None`.
fn read_series(
    path: &Path,
    name: Option<&str>,
    encoding: Option<TraceEncoding>,
) -> Result<Series, PlanError> {
    let file = File::open(path).map_err(|error| PlanError::Read { path: path.to_owned(), error })?;
    let traces = read_spot(BufReader::new(file), encoding)
        .map_err(|error| PlanError::Trace { path: path.to_owned(), error: Box::new(error) })?;
    let mut series = traces.available;
    let found = match name {
        Some(name) => series.remove(name),
        None if series.len() == 1 => series.pop_first().map(|(_, series)| series),
        None => None,
    };
    found.ok_or_else(|| {
        let known: Vec<&str> = series.keys().take(5).map(|name| &**name).collect();
        let more = if series.len() > known.len() { ", …" } else { "" };
        PlanError::UnknownSeries {
            path: path.to_owned(),
            count: series.len(),
            examples: known.join(", ") + more,
        }
    })
}

/// Converts a recorded availability series into trace steps. A gap in the series means that no VM was available.
fn steps(series: &Series) -> Vec<TraceStep> {
    let mut steps: Vec<TraceStep> = Vec::new();
    let mut until = 0;
    for step in series.steps() {
        if step.from.0 > until {
            steps.push(TraceStep { from: Millis(until / 1000), available: 0 });
        }
        let available = u32::try_from(step.value).unwrap_or(u32::MAX);
        steps.push(TraceStep { from: Millis(step.from.0 / 1000), available });
        until = step.until.0;
    }
    steps
}
