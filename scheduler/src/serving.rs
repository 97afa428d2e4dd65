//! Decides which instances of a deployment start and stop. A driver carries out the decision with ordinary runs.
//!
//! The decision depends on the rules, the current instances and the recent load. A new leader does not know the recent
//! load, so it assumes that the instances that it finds were needed.

use crate::sorting::CompactSort;
use crate::time::Millis;
use std::collections::VecDeque;
pub use tidegate_types::serving::ScaleRules;

/// The maximum back-off between the starts of instances that fail.
const LONGEST_PAUSE: Millis = Millis::seconds(600);
/// The maximum back-off between starts for a deployment that has worked before, and has no ready instance left.
const LONGEST_PAUSE_WHEN_DOWN: Millis = Millis::seconds(10);

/// The phase of an instance. When a deployment scales down, instances in lower phases are stopped first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum InstancePhase {
    /// The instance is finishing its requests, and takes no more.
    Stopping,
    Queued,
    /// The instance has a node, but takes no requests yet.
    Starting,
    Ready,
}

/// An instance whose run has not ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InstanceFacts {
    /// The id of the build that the instance executes.
    pub build: u64,
    pub phase: InstancePhase,
    /// Whether the instance's node is drained or lost.
    pub must_move: bool,
    /// The load in the unit of [`ScaleRules::target_load`], including queued requests.
    pub load: u64,
}

/// The facts about a deployment from which a `ScaleDecision` is computed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeploymentFacts {
    pub rules: ScaleRules,
    /// The build that was applied last.
    pub latest: u64,
    /// The last build of which an instance became ready.
    pub proven: Option<u64>,
    /// Whether an instance of `latest` has failed before any became ready.
    pub is_rejected: bool,
    /// The number of consecutive failures of instances, and the time since the last one.
    pub failures: (u32, Millis),
    /// Whether a request is waiting and has no instance to serve it.
    pub is_woken: bool,
    /// Whether the deployment is deleted, or the whole cluster is drained.
    pub must_end: bool,
    /// The deployment's instances, the oldest first.
    pub instances: Vec<InstanceFacts>,
}

/// The instances that a deployment starts and stops next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScaleDecision {
    /// The number of instances that the deployment should have.
    pub wanted: u32,
    /// The number of instances of `build` to start.
    pub start: u32,
    pub build: u64,
    /// The indexes, in `DeploymentFacts::instances`, of the instances to stop.
    pub stop: Vec<usize>,
}

/// The recent history of how many instances a deployment needed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecentNeed {
    /// A sliding-window maximum of the needed instances: each entry is later and lower than the previous one.
    peaks: VecDeque<(Millis, u32)>,
    /// The time at which an instance was last needed for any reason other than testing a new build.
    used_at: Millis,
}

impl RecentNeed {
    fn update_peak(&mut self, now: Millis, need: u32, within: Millis) -> u32 {
        self.peaks.retain(|(at, earlier)| *earlier > need && now < at.after(within));
        self.peaks.push_back((now, need));
        self.peaks[0].1
    }
}

impl DeploymentFacts {
    /// Returns the build for new instances: the latest one, or the last working one if the latest was rejected.
    pub fn build(&self) -> u64 {
        self.proven.filter(|_| self.is_rejected).unwrap_or(self.latest)
    }

    /// Decides which instances to start and stop next. It is safe to carry out the decision late, twice or not at all,
    /// because the next decision starts from the facts again.
    pub fn decide(&self, now: Millis, recent: &mut RecentNeed) -> ScaleDecision {
        let build = self.build();
        let wanted = self.compute_wanted(now, recent);
        let mut live: Vec<(usize, &InstanceFacts)> = self
            .instances
            .iter()
            .enumerate()
            .filter(|(_, instance)| instance.phase != InstancePhase::Stopping)
            .collect();
        // The order ignores load, so that repeating the decision selects the same instances.
        live.compact_sort_by_key(|(at, instance)| (std::cmp::Reverse(instance.phase), *at));
        let (mut current, mut outdated): (Vec<_>, Vec<_>) =
            live.into_iter().partition(|(_, instance)| instance.build == build && !instance.must_move);
        let mut stop = current.split_off(current.len().min(wanted as usize));
        let count = |all: &[(usize, &InstanceFacts)], min| {
            all.iter().filter(|(_, instance)| instance.phase >= min).count()
        };
        let missing = wanted as usize - count(&current, InstancePhase::Ready);
        // An update does not keep an outdated instance past its idle time, because it may hold the capacity that its
        // replacement needs.
        let is_idle = self.rules.min == 0 && now > recent.used_at.after(self.rules.idle);
        let kept = if is_idle {
            0
        } else if self.rules.surge == 0 {
            // Without surge, one outdated instance must stop to free capacity for its replacement.
            missing.saturating_sub(1)
        } else {
            missing
        };
        stop.extend(outdated.split_off(kept.min(count(&outdated, InstancePhase::Starting))));
        let headroom = (wanted + self.rules.surge).saturating_sub(outdated.len() as u32).min(wanted);
        let start = if self.is_backing_off() { 0 } else { headroom.saturating_sub(current.len() as u32) };
        ScaleDecision { wanted, start, build, stop: stop.into_iter().map(|(at, _)| at).collect() }
    }

    fn compute_wanted(&self, now: Millis, recent: &mut RecentNeed) -> u32 {
        if self.must_end {
            return 0;
        }
        let ScaleRules { min, max, target_load, idle, .. } = self.rules;
        let live = || self.instances.iter().filter(|instance| instance.phase != InstancePhase::Stopping);
        if recent.peaks.is_empty() {
            recent.used_at = now;
            recent.update_peak(now, live().count() as u32, idle);
        }
        let load = self.instances.iter().fold(0, |sum: u64, instance| sum.saturating_add(instance.load));
        let is_starting =
            live().next().is_some() && live().all(|instance| instance.phase != InstancePhase::Ready);
        if load > 0 || self.is_woken || is_starting {
            recent.used_at = now;
        }
        // Start a new build once even without requests, so that a broken build is detected immediately.
        let is_untried = self.proven != Some(self.latest) && !self.is_rejected;
        let minimum = u64::from(self.is_woken || is_starting || is_untried);
        let need = load.div_ceil(target_load.max(1)).max(minimum).min(max.into());
        recent.update_peak(now, need as u32, idle).min(max).max(min)
    }

    /// Returns `true` if starts are backing off after failures. The first failure causes no delay; after that the delay
    /// starts at one second and doubles.
    fn is_backing_off(&self) -> bool {
        let (count, ago) = self.failures;
        let is_up = self.instances.iter().any(|instance| instance.phase == InstancePhase::Ready);
        let longest = if is_up || self.proven.is_none() { LONGEST_PAUSE } else { LONGEST_PAUSE_WHEN_DOWN };
        count.checked_sub(2).is_some_and(|more| ago < Millis(1000 << more.min(20)).min(longest))
    }
}
