//! Property 10: `run explain` says that a run can never start only if the specification agrees.

use super::CaseDriver;
use crate::spec::finding::BreachKind;
use tidegate_scheduler::forecast::{self, Blocker, EstimateEffort, Fork, IndexedFork, UnknownStart};
use tidegate_scheduler::ids::RunId;

impl CaseDriver<'_> {
    pub(super) fn check_explanations(&mut self) {
        let cluster = &self.cluster;
        let runs: Vec<usize> =
            cluster.list_waiting().filter(|run| cluster.can_start_eventually(*run)).collect();
        if runs.is_empty() || self.inert_rule.is_some() {
            return;
        }
        // A fork has the time of the last entry.
        self.apply(Vec::new());
        // A forecast costs as much as half a case, so only the newest run gets one.
        for &run in &runs {
            if let Some(fact) = self.runs[run].0.and_then(|id| self.find_never(id, runs.last() == Some(&run)))
            {
                self.record(self.cluster.report(BreachKind::WrongNever, run).with([fact]));
            }
        }
    }

    /// Names the part of the explanation of a run that says "never". These are the first steps of `forecast::explain`,
    /// whose search for suggestions would take most of the explorer's time.
    fn find_never(&self, id: RunId, forecasts: bool) -> Option<&'static str> {
        let mut present = IndexedFork::around(Fork::of_state(&self.state, self.limits.clone()), id);
        let is_too_large = |blocker: &Blocker| matches!(blocker, Blocker::RunQuota { limit, needed, nodes: None, .. } if needed > limit);
        if forecast::reasons(&mut present, id).iter().any(is_too_large) {
            return Some("reason");
        }
        // A forecast that runs out of steps does not say "never", so a small budget causes no false alarm.
        let effort = EstimateEffort { futures: 1, steps: 160 };
        (forecasts && forecast::estimate(&present, id, effort).unsure == Some(UnknownStart::Never))
            .then_some("estimate")
    }
}
