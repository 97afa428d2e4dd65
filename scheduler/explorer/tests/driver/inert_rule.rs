//! Property 9: a limit that no state can exceed, or a booking after all ends, changes no decision.

use super::provider::name_pool;
use super::{CaseDriver, TracedDecision};
use crate::case::{BookedTarget, InertRule};
use crate::spec::HOUR;
use crate::spec::cluster::{NoticeKind, TEAMS};
use crate::spec::finding::{BreachKind, PropertyBreach};
use tidegate_scheduler::allowance::Allowance;
use tidegate_scheduler::ids::DEFAULT_WORKSPACE;
use tidegate_scheduler::run_quota::{QuotaHolder, QuotaUnit, RunQuotaKey};

impl CaseDriver<'_> {
    pub(super) fn add_inert_rule(&mut self) {
        match self.inert_rule {
            Some(InertRule::Limit) => {
                let key = RunQuotaKey::new(DEFAULT_WORKSPACE, QuotaUnit::Gpus, QuotaHolder::EachUser);
                self.send_allowance(
                    key.in_pool(name_pool(0)),
                    Allowance::capped(self.cluster.gpus_of_pool(0).count().into()),
                );
            }
            Some(InertRule::Booking) => {
                self.book(Some(TEAMS - 1), BookedTarget::Gpus(1), 30 * 24 * HOUR, HOUR)
            }
            None => {}
        }
    }
}

/// Compares the decisions without and with `rule`, up to the first time at which they differ.
///
/// Every legal placement is allowed. If the two plays choose different GPUs for a run, they have a right to differ from
/// then on.
pub(super) fn compare(
    rule: InertRule,
    plain: &[TracedDecision],
    ruled: &[TracedDecision],
) -> Option<PropertyBreach> {
    let lacks = |all: &[TracedDecision], decision: &TracedDecision| !all.contains(decision);
    let mut only_plain: Vec<_> = plain.iter().filter(|decision| lacks(ruled, decision)).collect();
    let mut only_ruled: Vec<_> = ruled.iter().filter(|decision| lacks(plain, decision)).collect();
    let first = **only_plain.iter().chain(&only_ruled).min_by_key(|decision| decision.time)?;
    only_plain.retain(|decision| decision.time == first.time);
    only_ruled.retain(|decision| decision.time == first.time);
    let describe = |decision: &TracedDecision| (decision.run, decision.notice, decision.gpus.count());
    if only_plain.iter().any(|one| only_ruled.iter().any(|other| describe(one) == describe(other))) {
        return None;
    }
    let breach = PropertyBreach {
        run: Some(first.run),
        ..PropertyBreach::new(BreachKind::InertRuleMatters, first.time)
    };
    let lost = only_plain.iter().map(|decision| decision.notice.map_or("start", NoticeKind::name));
    Some(
        breach
            .with([if rule == InertRule::Limit { "limit" } else { "distant-booking" }])
            .with(lost)
            .with_if(!only_ruled.is_empty(), "gains"),
    )
}
