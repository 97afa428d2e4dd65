//! Generates random jobs from a seed, for clusters without a history.
//!
//! Each property has its own sequence of random numbers, so changing the sizes does not change when jobs arrive.

use std::sync::Arc;

use tidegate_scheduler::resources::Resources;
use tidegate_scheduler::time::WallMicros;

use super::{RowCounts, Workload, WorkloadJob};
use tidegate_sim_base::Micros;
use tidegate_sim_base::Random;

const HOUR: u64 = 3_600_000_000;
const HOURS_OF_WEEK: usize = 168;
/// The time from the last Monday of 1969 to the Unix epoch, in microseconds. 1970 began on a Thursday, three days after
/// a Monday.
const MONDAY_BEFORE_1970: u64 = 3 * 24 * HOUR;
const MAX_JOBS: f64 = 20e6;
/// The 90th percentile of the standard normal distribution.
const NINE_OF_TEN: f64 = 1.281_551_565_544_6;

/// The parameters from which a random workload is generated.
#[derive(Clone, Debug, PartialEq)]
pub struct Generator {
    /// The length of the period in which jobs are submitted.
    pub length: Micros,
    /// The date of time 0. If `None`, the workload starts on a Monday at 00:00 UTC.
    pub begins: Option<WallMicros>,
    /// The mean number of jobs in each hour of the week, from Monday 00:00 UTC. The list has one number for all hours,
    /// 24 for the hours of each day, or 168.
    pub hourly: Vec<f64>,
    pub runs: RunTimes,
    /// The maximum factor by which requested times exceed run times. Factors are log-uniform: each is as likely as its
    /// half. If 0, jobs have no requested time.
    pub overestimate: u32,
    /// The job sizes, each with its relative frequency.
    pub sizes: Vec<(u32, JobSize)>,
    /// The teams that submit jobs, each with its relative share of the jobs. May be empty.
    pub teams: Vec<(u32, Arc<str>)>,
    /// The users who submit jobs, each with a relative share of the jobs. May be empty.
    pub users: Vec<(u32, DrawnUser)>,
}

/// A user who owns a part of the jobs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DrawnUser {
    pub name: Arc<str>,
    /// The team of all the user's jobs. If `None`, each job's team is drawn separately.
    pub team: Option<Arc<str>>,
}

/// The distribution of run times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunTimes {
    Equal(Micros),
    /// Exponentially distributed with this mean.
    Exponential(Micros),
    /// Log-normally distributed, so that half of the jobs are shorter than `median` and nine in ten are shorter than
    /// `p90`. As in most clusters, this gives many short jobs and a few very long ones.
    LogNormal {
        median: Micros,
        p90: Micros,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JobSize {
    pub instances: u32,
    /// The resources that each instance needs.
    pub needs: Resources,
}

/// The error returned when the parameters of a `Generator` are invalid.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum GeneratorError {
    #[error(
        "the rate of jobs has {0} numbers; write one for all hours, 24 for the hours of a day, or 168 for those of a week"
    )]
    Hours(usize),
    #[error("{0} jobs an hour is no rate; write 0 or more")]
    Rate(f64),
    #[error("these rates give about {0:.0} jobs; at most 20 million can be drawn")]
    TooMany(f64),
    #[error("no size has a weight above 0, so no job can be drawn")]
    NoSize,
    #[error("a run time must be longer than 0, and the 90th percentile longer than the median")]
    RunTimes,
}

impl Generator {
    /// Draws the jobs. The same seed gives the same jobs on every machine.
    pub fn draw(&self, seed: u64) -> Result<Workload, GeneratorError> {
        self.check()?;
        let stream = |name| Random::stream(seed, name);
        let mut arrivals = stream("arrivals");
        let mut runs = stream("run times");
        let mut sizes = stream("sizes");
        let mut teams = stream("teams");
        let mut users = stream("users");
        let mut limits = stream("limits");
        let mut jobs = Vec::new();
        let mut now = 0;
        while let Some(submitted) = self.next_arrival(now, &mut arrivals) {
            now = submitted;
            let time = self.runs.draw(&mut runs);
            let Some(size) = pick(&self.sizes, &mut sizes) else { break };
            let team = pick(&self.teams, &mut teams);
            let user = pick(&self.users, &mut users);
            // The factor is in hundredths.
            let factor = limits.scale(100..=u64::from(self.overestimate.max(1)) * 100);
            let requested = (self.overestimate > 0).then(|| Micros(time.saturating_mul(factor) / 100));
            jobs.push(WorkloadJob {
                name: (jobs.len() + 1).to_string().into(),
                submitted: Micros(submitted),
                instances: size.instances.max(1),
                needs: size.needs,
                requested,
                runs: Micros(time),
                user: user.map(|user| Arc::clone(&user.name)),
                team: user.and_then(|user| user.team.as_ref()).or(team).cloned(),
                ..WorkloadJob::default()
            });
        }
        let rows = RowCounts { used: jobs.len() as u64, ..RowCounts::default() };
        Ok(Workload { jobs, begins: self.begins, drawn_for: Some(self.length), rows, ..Workload::default() })
    }

    fn check(&self) -> Result<(), GeneratorError> {
        if !matches!(self.hourly.len(), 1 | 24 | HOURS_OF_WEEK) {
            return Err(GeneratorError::Hours(self.hourly.len()));
        }
        if let Some(rate) = self.hourly.iter().find(|rate| !(0.0..1e9).contains(*rate)) {
            return Err(GeneratorError::Rate(*rate));
        }
        let mean = self.hourly.iter().sum::<f64>() / self.hourly.len() as f64;
        let jobs = mean * self.length.0 as f64 / HOUR as f64;
        if jobs > MAX_JOBS {
            return Err(GeneratorError::TooMany(jobs));
        }
        if self.sizes.iter().all(|(weight, _)| *weight == 0) {
            return Err(GeneratorError::NoSize);
        }
        let valid = match self.runs {
            RunTimes::Equal(time) | RunTimes::Exponential(time) => time.0 > 0,
            RunTimes::LogNormal { median, p90 } => median.0 > 0 && p90 > median,
        };
        if valid { Ok(()) } else { Err(GeneratorError::RunTimes) }
    }

    /// Draws the time of the next submission after `now`, in microseconds, or returns `None` if it would be after
    /// `length`. Each hour has its own rate, and the draw restarts at each hour.
    fn next_arrival(&self, mut now: u64, random: &mut Random) -> Option<u64> {
        let since_monday = self.begins.map_or(0, |begins| begins.0 + MONDAY_BEFORE_1970);
        loop {
            if now >= self.length.0 {
                return None;
            }
            let clock = since_monday + now;
            let hour = clock / HOUR;
            let rate = self.hourly[(hour as usize % HOURS_OF_WEEK) % self.hourly.len()];
            let end = now + (hour + 1) * HOUR - clock;
            if rate > 0.0 {
                let gap = random.exponential((HOUR as f64 / rate) as u64);
                if now.saturating_add(gap) < end.min(self.length.0) {
                    return Some(now + gap);
                }
            }
            now = end;
        }
    }
}

impl RunTimes {
    /// Draws a run time, in microseconds.
    fn draw(&self, random: &mut Random) -> u64 {
        let time = match *self {
            RunTimes::Equal(time) => time.0,
            RunTimes::Exponential(mean) => random.exponential(mean.0),
            RunTimes::LogNormal { median, p90 } => {
                let spread = libm::log(p90.0 as f64 / median.0 as f64) / NINE_OF_TEN;
                (median.0 as f64 * libm::exp(spread * normal(random))) as u64
            }
        };
        // Cap the run time at a year, because anything longer is a service and not a job.
        time.clamp(1, 365 * 24 * HOUR)
    }
}

/// Draws a standard normal number by the Box-Muller method. The functions of `libm` give the same result on every
/// machine.
fn normal(random: &mut Random) -> f64 {
    let mut uniform = || ((random.next_u64() >> 11) + 1) as f64 / (1u64 << 53) as f64;
    let radius = uniform();
    let angle = uniform();
    libm::sqrt(-2.0 * libm::log(radius)) * libm::cos(std::f64::consts::TAU * angle)
}

/// Picks an item of `from` with a probability proportional to its weight. Returns `None` if no item has a positive
/// weight.
fn pick<'a, T>(from: &'a [(u32, T)], random: &mut Random) -> Option<&'a T> {
    let mut left = random.below(from.iter().map(|(weight, _)| u64::from(*weight)).sum());
    for (weight, item) in from {
        if left < u64::from(*weight) {
            return Some(item);
        }
        left -= u64::from(*weight);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const WEEK: u64 = 168 * HOUR;

    fn size(vcpu: u32) -> JobSize {
        JobSize { instances: 1, needs: Resources { vcpu, ..Resources::default() } }
    }

    fn generator() -> Generator {
        Generator {
            length: Micros(10 * WEEK),
            begins: None,
            hourly: vec![10.0],
            runs: RunTimes::LogNormal { median: Micros::seconds(600), p90: Micros::seconds(7200) },
            overestimate: 10,
            sizes: vec![(3, size(4)), (1, size(32)), (0, size(99))],
            teams: vec![(1, "vision".into()), (1, "speech".into())],
            users: Vec::new(),
        }
    }

    fn share(jobs: &[WorkloadJob], test: impl Fn(&WorkloadJob) -> bool) -> f64 {
        jobs.iter().filter(|job| test(job)).count() as f64 / jobs.len() as f64
    }

    #[test]
    fn generated_jobs_match_the_distribution_parameters() {
        let jobs = generator().draw(1).unwrap().jobs;
        // The expected number of jobs is 16,800, with a standard deviation of 130.
        assert!((16_300..17_300).contains(&jobs.len()), "{}", jobs.len());
        assert!(jobs.is_sorted_by_key(|job| job.submitted));
        let shares = [
            (share(&jobs, |job| job.runs < Micros::seconds(600)), 0.5),
            (share(&jobs, |job| job.runs < Micros::seconds(7200)), 0.9),
            (share(&jobs, |job| job.needs.vcpu == 4), 0.75),
            (share(&jobs, |job| job.team.as_deref() == Some("vision")), 0.5),
            (share(&jobs, |job| job.needs.vcpu == 99), 0.0),
        ];
        for (at, (ours, expected)) in shares.into_iter().enumerate() {
            assert!((ours - expected).abs() < 0.016, "share {at} is {ours} instead of {expected}");
        }
        assert!(jobs.iter().all(|job| job.requested.is_some_and(|limit| limit.0 >= job.runs.0)));
        assert!(jobs.iter().all(|job| job.requested.is_some_and(|limit| limit.0 <= 10 * job.runs.0)));
    }

    #[test]
    fn the_arrival_rate_follows_the_hours_of_the_week() {
        let mut hourly = vec![0.0; HOURS_OF_WEEK];
        // Tuesday from 09:00 to 10:00.
        hourly[33] = 500.0;
        let in_hour = |jobs: &[WorkloadJob], begins: u64, hour: u64| {
            jobs.iter().all(|job| (begins + job.submitted.0) / HOUR % 168 == hour)
        };
        let monday = Generator { hourly: hourly.clone(), ..generator() }.draw(1).unwrap();
        assert!((4_700..5_300).contains(&monday.jobs.len()) && in_hour(&monday.jobs, 0, 33));
        // 2026-12-24 was a Thursday.
        let begins = 1_798_070_400_000_000 + HOUR / 3;
        let dated = Generator { hourly, begins: Some(WallMicros(begins)), ..generator() }.draw(1).unwrap();
        assert!(dated.jobs.len() > 4_000 && in_hour(&dated.jobs, 3 * 24 * HOUR + HOUR / 3, 33));
    }

    #[test]
    fn changing_job_sizes_does_not_change_arrival_times() {
        let before = generator().draw(5).unwrap().jobs;
        let after = Generator { sizes: vec![(1, size(64))], ..generator() }.draw(5).unwrap().jobs;
        let times =
            |jobs: &[WorkloadJob]| jobs.iter().map(|job| (job.submitted, job.runs)).collect::<Vec<_>>();
        assert_eq!(times(&before), times(&after));
        assert_ne!(times(&before), times(&generator().draw(6).unwrap().jobs));
    }

    #[test]
    fn impossible_parameters_are_refused() {
        let wrong = [
            (Generator { hourly: vec![1.0; 7], ..generator() }, GeneratorError::Hours(7)),
            (Generator { hourly: vec![-1.0], ..generator() }, GeneratorError::Rate(-1.0)),
            (Generator { sizes: Vec::new(), ..generator() }, GeneratorError::NoSize),
            (Generator { runs: RunTimes::Equal(Micros(0)), ..generator() }, GeneratorError::RunTimes),
        ];
        for (generator, error) in wrong {
            assert_eq!(generator.draw(1), Err(error));
        }
        let many = Generator { hourly: vec![1e8], ..generator() }.draw(1);
        assert!(matches!(many, Err(GeneratorError::TooMany(_))));
    }
}
