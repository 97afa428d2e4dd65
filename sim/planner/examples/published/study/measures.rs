//! The figures that papers publish.

use tidegate_planner::outcome::{JobOutcome, Sample, Span};
use tidegate_planner::policies::Request;
use tidegate_sim_base::Micros;

/// Figures over the jobs of one replay, all of which have ended. Times are in seconds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Measures {
    jobs: f64,
    bounded_slowdown: f64,
    worst_bounded_slowdown: f64,
    /// The root of the mean square.
    rms_bounded_slowdown: f64,
    slowdown: f64,
    worst_slowdown: f64,
    wait: f64,
    worst_wait: f64,
    turnaround: f64,
    makespan: f64,
    /// Work, divided by what the machine could have done between the first submission and the last start.
    utilisation: f64,
}

impl Measures {
    pub(crate) const NAMES: [&str; 11] = [
        "jobs",
        "avg_bsld",
        "max_bsld",
        "rms_bsld",
        "mean_slowdown",
        "max_slowdown",
        "avg_wait_s",
        "max_wait_s",
        "avg_flow_s",
        "makespan_s",
        "utilization",
    ];

    /// A figure by the names that papers use for it.
    pub(crate) fn get(&self, name: &str) -> Option<f64> {
        Some(match name {
            "jobs" => self.jobs,
            "bsld" | "avg_bsld" | "mean_bsld" => self.bounded_slowdown,
            "max_bsld" => self.worst_bounded_slowdown,
            "rms_bsld" => self.rms_bounded_slowdown,
            "avg_slowdown" | "mean_slowdown" => self.slowdown,
            "max_slowdown" => self.worst_slowdown,
            "avg_wait_s" | "mean_wait_s" => self.wait,
            "max_wait_s" => self.worst_wait,
            "avg_flow_s" | "mean_turnaround_s" => self.turnaround,
            "makespan_s" => self.makespan,
            "utilization" => self.utilisation,
            _ => return None,
        })
    }

    pub(crate) fn of(requests: &[Request], runs: &[Micros], outcomes: &[JobOutcome], cpus: u32) -> Measures {
        let mut sums = Measures::default();
        let mut work = 0.0;
        let span = Span { warm_up: Micros(0), end: Micros(u64::MAX) };
        let mut last_start = Micros(0);
        let mut last_end = Micros(0);
        for ((request, runs), outcome) in requests.iter().zip(runs).zip(outcomes) {
            let sample = Sample { submitted: request.submitted, runs: *runs, weight: 1, outcome: *outcome };
            let bounded = sample.bounded_slowdown(&span).value;
            let wait = in_seconds(sample.wait(&span).value);
            let turnaround = in_seconds(sample.turnaround(&span).value);
            let slowdown = turnaround / in_seconds(*runs);
            sums.jobs += 1.0;
            sums.bounded_slowdown += bounded;
            sums.rms_bounded_slowdown += bounded * bounded;
            sums.worst_bounded_slowdown = sums.worst_bounded_slowdown.max(bounded);
            sums.slowdown += slowdown;
            sums.worst_slowdown = sums.worst_slowdown.max(slowdown);
            sums.wait += wait;
            sums.worst_wait = sums.worst_wait.max(wait);
            sums.turnaround += turnaround;
            work += in_seconds(*runs) * f64::from(request.cpus);
            last_start = last_start.max(outcome.started.unwrap_or_default());
            last_end = last_end.max(outcome.ended.unwrap_or_default());
        }
        let first = requests.first().map_or(Micros(0), |request| request.submitted);
        let jobs = sums.jobs;
        Measures {
            bounded_slowdown: sums.bounded_slowdown / jobs,
            rms_bounded_slowdown: (sums.rms_bounded_slowdown / jobs).sqrt(),
            slowdown: sums.slowdown / jobs,
            wait: sums.wait / jobs,
            turnaround: sums.turnaround / jobs,
            makespan: in_seconds(last_end.since(first)),
            utilisation: work / (in_seconds(last_start.since(first)) * f64::from(cpus)),
            ..sums
        }
    }

    /// The mean of each figure over several replays.
    pub(crate) fn mean(all: &[Measures]) -> Measures {
        let mean = |figure: fn(&Measures) -> f64| all.iter().map(figure).sum::<f64>() / all.len() as f64;
        Measures {
            jobs: mean(|one| one.jobs),
            bounded_slowdown: mean(|one| one.bounded_slowdown),
            worst_bounded_slowdown: mean(|one| one.worst_bounded_slowdown),
            rms_bounded_slowdown: mean(|one| one.rms_bounded_slowdown),
            slowdown: mean(|one| one.slowdown),
            worst_slowdown: mean(|one| one.worst_slowdown),
            wait: mean(|one| one.wait),
            worst_wait: mean(|one| one.worst_wait),
            turnaround: mean(|one| one.turnaround),
            makespan: mean(|one| one.makespan),
            utilisation: mean(|one| one.utilisation),
        }
    }
}

fn in_seconds(time: Micros) -> f64 {
    time.0 as f64 / 1e6
}
