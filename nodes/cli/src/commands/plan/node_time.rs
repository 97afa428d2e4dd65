//! What a cluster has recorded of the time and the cost of its nodes, for the back-test.

use crate::error::CliError;
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tidegate_api::{AttemptView, PoolView, RunDetails, Timestamp};
use tidegate_client::Client;
use tidegate_planner::Micros;
use tidegate_planner::back_test::RecordedNodes;
use tidegate_planner::workload::Workload;
use tidegate_scheduler::time::Millis;

/// In microseconds, as all moments here.
const DAY: u64 = 86_400_000_000;
/// The most rows of a report of costs.
const MOST_DAYS: usize = 10_000;
/// The attempts of each further element of a run take a request of their own.
const MOST_ELEMENTS: u64 = 2000;

/// The bill if there is one for these runs, or else the time in which nodes had them. `notes` is told why there is neither.
/// A run has its node for the `pause` after it too, as in the simulation.
pub(super) fn recorded(
    client: &Client,
    span: Duration,
    pause: Micros,
    (workload, runs, pools): (&Workload, &[RunDetails], &[PoolView]),
    notes: &mut Vec<String>,
) -> Result<Option<RecordedNodes>, CliError> {
    let now = client.server_time().unwrap_or_else(SystemTime::now).duration_since(UNIX_EPOCH);
    let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
    let now = micros(now.unwrap_or_default());
    let rented: Vec<String> =
        pools.iter().filter(|pool| pool.rental.is_some()).map(|pool| pool.name.clone()).collect();
    if let Some(begins) = workload.begins.filter(|_| !rented.is_empty()) {
        let days = client.costs("day", Some("all".to_owned()), MOST_DAYS)?.items;
        let day = |name: &str| Timestamp(format!("{name}T00:00:00Z")).micros();
        let days: Vec<_> = days.iter().filter_map(|row| Some((day(&row.name)?, row.cost))).collect();
        // The bill has whole days. That on which the span begins may have runs from before it.
        let first = (now.saturating_sub(micros(span)) / DAY + 1).max(begins.0 / DAY) * DAY;
        let billed = || days.iter().filter(|(day, _)| *day >= first).map(|(_, cost)| cost);
        if billed().next().is_some() {
            let since_begin = |at: u64| Millis(at.saturating_sub(begins.0) / 1000);
            return Ok(Some(RecordedNodes::Billed {
                pools: rented,
                from: since_begin(first),
                until: since_begin(now),
                hours: billed().map(|cost| cost.vm_seconds).sum::<f64>() / 3600.0,
                cost: billed().map(|cost| cost.total).sum(),
            }));
        }
    }
    if runs.iter().map(|run| u64::from(run.summary.count.saturating_sub(1))).sum::<u64>() > MOST_ELEMENTS {
        notes.push(
            "The back-test leaves out node hours: the runs have too many elements to ask where each ran."
                .to_owned(),
        );
        return Ok(None);
    }
    let mut stays: BTreeMap<(String, String), Vec<(u64, u64)>> = BTreeMap::new();
    for run in runs {
        let mut add = |attempts: &[AttemptView]| {
            for attempt in attempts {
                let moment = |at: &Option<Timestamp>| at.as_ref()?.micros();
                let Some(started) = moment(&attempt.started_at) else { continue };
                let on_node = stays.entry((run.summary.pool.clone(), attempt.node.clone())).or_default();
                on_node.push((started, moment(&attempt.ended_at).unwrap_or(now) + pause.0));
            }
        };
        if run.summary.count <= 1 {
            add(&run.attempts);
            continue;
        }
        for element in 0..run.summary.count {
            add(&client.run(&run.summary.name, Some(element))?.attempts);
        }
    }
    let mut busy: BTreeMap<String, Millis> = BTreeMap::new();
    for ((pool, _), stays) in stays {
        busy.entry(pool).or_default().0 += covered(stays) / 1000;
    }
    Ok(Some(RecordedNodes::Busy(busy)))
}

/// The time within any of these spans: runs that share a node count once.
fn covered(mut spans: Vec<(u64, u64)>) -> u64 {
    spans.sort_unstable();
    let add = |(sum, counted): (u64, u64), (from, until): (u64, u64)| {
        (sum + until.saturating_sub(from.max(counted)), counted.max(until))
    };
    spans.into_iter().fold((0, 0), add).0
}
