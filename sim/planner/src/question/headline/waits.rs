//! Says who waits. Every headline has these sentences, so that no figure over all runs hides the large ones.

use tidegate_scheduler::sorting::CompactSort;

use crate::question::reply::DEFAULT_TARGETS;
use crate::question::simulations::limit;
use crate::question::target::{Statistic, Target, TargetLimit};
use crate::summary::text::{number, span, value};
use crate::summary::{SizeWaits, Unit, WaitProfile};

/// The fraction of today's mean wait above which a change does not count as help.
const NO_HELP: f64 = 0.9;
/// The mean wait, in seconds, below which runs need no help. VMs take about this long to boot.
const SHORT_WAIT: f64 = 300.0;
/// The maximum number of sizes that get a sentence of their own.
const MAX_SIZES: usize = 4;

/// The waits with some change, and what to compare them with.
pub(crate) struct WaitReview<'a> {
    pub(crate) waits: &'a WaitProfile,
    /// The waits without the change, if there is one.
    pub(crate) today: Option<&'a WaitProfile>,
    /// The targets by which each size of runs is judged. If none limits a time, the default ones are used.
    pub(crate) targets: &'a [Target],
}

/// Returns whether the runs of `size` would miss `target` if they were the only ones.
fn misses(size: &SizeWaits, target: &Target) -> bool {
    let (TargetLimit::Wait { statistic, .. } | TargetLimit::Delay { statistic, .. }) = target.limit else {
        return false;
    };
    let wait = match statistic {
        Statistic::Mean | Statistic::Weighted => size.mean,
        Statistic::P50 => size.p50,
        Statistic::P90 => size.p90,
        Statistic::P95 => size.p95,
        Statistic::P99 => size.p99,
        Statistic::Worst => size.worst,
    };
    wait >= limit(target)
}

impl WaitReview<'_> {
    /// Returns the sentences about all runs, which begin with `subject`, about the largest runs, and about each size
    /// that is left waiting.
    pub(crate) fn describe(&self, subject: &str) -> Vec<String> {
        let WaitProfile { unit, mean, p90, weighted_mean, largest_runs, sizes } = self.waits;
        let today = self.today.map(|today| format!(" (today {})", span(today.weighted_mean)));
        let mut lines = vec![format!(
            "{subject}{} all runs, the mean wait is {} and the p90 wait {}. Weighted by {unit} hours, the mean is {}{}.",
            if subject.is_empty() { "Over" } else { "over" },
            span(*mean),
            span(*p90),
            span(*weighted_mean),
            today.unwrap_or_default()
        )];
        lines.extend(largest_runs.map(|largest| largest.to_string()));

        let mut left = self.list_left_waiting();
        left.compact_sort_by(|one, other| other.part_of_work.total_cmp(&one.part_of_work));
        let (named, others) = left.split_at(left.len().min(MAX_SIZES));
        lines.extend(named.iter().map(|size| self.describe_size(size)));
        if !others.is_empty() {
            lines.push(format!("Also still waiting: runs with {}.", self.format_sizes(others)));
        }
        if left.is_empty() && sizes.len() > 1 && !self.targets.iter().all(Target::is_cost) {
            lines.push("Runs of every size meet the target for waits.".to_owned());
        }

        // A size can meet a target for nine of ten runs, and still have the run that waits longest.
        let slowest = sizes.iter().max_by(|one, other| one.worst.total_cmp(&other.worst));
        if let Some(size) = slowest
            && sizes.len() > 1
            && size.worst >= SHORT_WAIT
        {
            let runs = self.format_sizes(&[size]);
            lines.push(format!("The longest single wait is {}, of a run with {runs}.", span(size.worst)));
        }
        lines
    }

    /// Names the runs that are left waiting, as in `runs with 4 or 8 GPUs`, or returns `None` if there are none.
    pub(crate) fn name_left_waiting(&self) -> Option<String> {
        let left = self.list_left_waiting();
        (!left.is_empty()).then(|| format!("runs with {}", self.format_sizes(&left)))
    }

    /// Lists the sizes that miss a target by themselves, or that wait about as long as today. A single size is never
    /// listed, because the figures of all runs are then its own.
    fn list_left_waiting(&self) -> Vec<&SizeWaits> {
        if self.waits.sizes.len() < 2 {
            return Vec::new();
        }
        let default = DEFAULT_TARGETS;
        let targets = if self.targets.iter().all(Target::is_cost) { &default[..] } else { self.targets };
        let is_left = |size: &&SizeWaits| {
            size.not_started > 0
                || targets.iter().any(|target| misses(size, target))
                || self.is_not_helped(size)
        };
        self.waits.sizes.iter().filter(is_left).collect()
    }

    fn find_today(&self, size: &SizeWaits) -> Option<&SizeWaits> {
        size.find_in(self.today?)
    }

    fn is_not_helped(&self, size: &SizeWaits) -> bool {
        size.mean >= SHORT_WAIT && self.find_today(size).is_some_and(|today| size.mean > NO_HELP * today.mean)
    }

    fn judge_size(&self, size: &SizeWaits) -> &'static str {
        if !self.is_not_helped(size) {
            return "Still waiting";
        }
        let is_worse = self.find_today(size).is_some_and(|today| today.mean < NO_HELP * size.mean);
        if is_worse { "Worse off" } else { "Not helped" }
    }

    fn describe_size(&self, size: &SizeWaits) -> String {
        let today = self.find_today(size).map(|today| format!(" (today {})", span(today.mean)));
        let mut text = format!(
            "{}: {} {} with {}, which {} {} of the {} hours. Mean wait {}{}, p90 {}",
            self.judge_size(size),
            number(size.runs as f64),
            if size.runs == 1 { "run" } else { "runs" },
            self.format_sizes(&[size]),
            if size.runs == 1 { "has" } else { "have" },
            value(Unit::Part, size.part_of_work),
            self.waits.unit,
            span(size.mean),
            today.unwrap_or_default(),
            span(size.p90)
        );
        if size.not_started > 0 {
            text += &format!("; {} had not started at the end", size.not_started);
        }
        text + "."
    }

    fn format_sizes(&self, sizes: &[&SizeWaits]) -> String {
        let format = |size: &&SizeWaits| {
            if size.from == size.to { size.to.to_string() } else { format!("{}-{}", size.from, size.to) }
        };
        let mut names = Vec::from_iter(sizes.iter().map(format));
        let last = names.pop().unwrap_or_default();
        let plural = if last == "1" && names.is_empty() { "" } else { "s" };
        let first = if names.is_empty() { String::new() } else { format!("{} or ", names.join(", ")) };
        format!("{first}{last} {}{plural}", self.waits.unit)
    }
}
