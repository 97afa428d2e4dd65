//! Writes the outcome of each job as CSV rows: how long the job waited, and for what.

use std::io::{self, Write};

use tidegate_scheduler::time::Millis;

use super::part::date;
use super::rows::cell;
use crate::cluster::{ClusterOutcome, Fate, Limit, SimulatedJob, arrival_jitter};
use crate::study::Case;
use crate::workload::Workload;
use tidegate_sim_base::Micros;

/// The CSV header line. The columns `wait_for_...` follow [`Limit::ALL`], and add up to `wait_seconds`.
pub const JOB_COLUMNS: &str = "plan,seed,job,team,pool,state,submitted_at,submitted_seconds,started_seconds,ended_seconds,\
    wait_seconds,reason,wait_for_quota,wait_for_capacity,wait_for_stock,wait_for_boot,wait_for_gang,wait_for_others,\
    overtaken_seconds,stops,lost_seconds,is_judged,yields,moves";

/// Writes a line for each job of a simulation.
///
/// # Errors
/// Those of the writer.
pub fn write_job_rows(
    to: &mut impl Write,
    case: &Case,
    workload: &Workload,
    outcome: &ClusterOutcome,
) -> io::Result<()> {
    let plan = cell(&case.name);
    let scenario = &case.scenario;
    let later = arrival_jitter(scenario, outcome.seed);
    let seconds = |time: Millis| (time.0 as f64 / 1000.0).to_string();
    let moment = |at: Option<Micros>| at.map(|at| seconds(Millis(at.0 / 1000))).unwrap_or_default();
    for (number, (job, simulated)) in (0..).zip(workload.jobs.iter().zip(&outcome.jobs)) {
        let submitted = job.submitted.after(later(number));
        let (state, reason) = state_and_reason(simulated);
        let cells = [
            cell(&job.name),
            cell(job.team.as_deref().unwrap_or_default()),
            simulated.pool.map(|pool| cell(&scenario.pools[usize::from(pool)].name)).unwrap_or_default(),
            state.to_owned(),
            date(workload.begins, submitted).unwrap_or_default(),
            moment(Some(submitted)),
            moment(simulated.outcome.started),
            moment(simulated.outcome.ended),
            seconds(simulated.waits.total()),
            cell(&reason),
            Limit::ALL.map(|limit| seconds(simulated.waits.of(limit))).join(","),
            seconds(simulated.overtaken),
            simulated.stops.to_string(),
            seconds(simulated.lost),
            (job.submitted >= Micros::millis(scenario.warm_up.0)).to_string(),
            simulated.yields.to_string(),
            simulated.moves.to_string(),
        ];
        writeln!(to, "{plan},{},{}", outcome.seed, cells.join(","))?;
    }
    Ok(())
}

fn state_and_reason(job: &SimulatedJob) -> (&'static str, String) {
    let state = match job.fate {
        Fate::NeverFits(misfit) if misfit.is_rejection() => return ("rejected", misfit.to_string()),
        Fate::NeverFits(misfit) => return ("can never start", misfit.to_string()),
        Fate::Later => return ("not submitted", "the simulation had ended".to_owned()),
        Fate::Waiting => "waiting",
        Fate::Running => "running",
        Fate::Completed => "completed",
        Fate::StoppedAtLimit => "stopped at its time limit",
        Fate::Failed => "given up",
    };
    let reason = job.waits.main().map_or("", |limit| match limit {
        Limit::Quota => "the quota was used up",
        Limit::Capacity => "the pool was full",
        Limit::Stock => "the provider had no VM",
        Limit::Boot => "a VM booted",
        Limit::Gang => "too few nodes were free at once",
        Limit::Fairness => "free nodes were held for another job",
    });
    (state, reason.to_owned())
}
