//! Checks that runs start in order: among a team's runs with the same demand on a pool, none starts before an earlier
//! one that could still start. In a pool with strict order this holds for all runs, whatever their team. With
//! `order: people`, run quotas, bookings or unconfined machines, it holds for the runs of one user and class.

use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::Coverage;
use crate::naive::demand::NaiveDemand;
use crate::naive::elastic::may_gather;
use crate::naive::offers::{find_cheapest, is_serverless};
use crate::naive::restrictions::has_unconfined_machine;
use crate::naive::runs;
use crate::naive::shares::NaiveLane;
use std::collections::BTreeMap;
use tidegate_scheduler::State;
use tidegate_scheduler::command::QueueOrder;
use tidegate_scheduler::event::What;
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::policy::Backfill;
use tidegate_scheduler::resources::Tier;

pub(crate) struct OrderIsKept;

/// Returns whether two runs may use the same VMs. One that may leave low-priority VMs can pass another that may not.
fn has_same_offers(state: &State, one: RunId, other: RunId) -> bool {
    let has_both_tiers = |id: RunId| {
        [Tier::Dedicated, Tier::LowPriority].iter().all(|tier| find_cheapest(state, id, *tier).is_some())
    };
    let is_equal = state.list_offers(one) == state.list_offers(other) && !has_both_tiers(one);
    is_equal
        && (!is_serverless(state, one) || state.is_known_to_resume(one) == state.is_known_to_resume(other))
}

impl Checker for OrderIsKept {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, _: &mut Coverage, problems: &mut Vec<String>) {
        let mut started: BTreeMap<RunId, u32> = BTreeMap::new();
        for event in &at.changes.events {
            if let What::Started { slot, .. } = &event.what {
                *started.entry(slot.run).or_default() += 1;
            }
        }
        if started.is_empty() || at.after.refused() > at.before.refused() {
            return;
        }
        // Exempt runs with a claim: they may start out of order, and are not being overtaken while they wait for their
        // victims.
        let has_claim = |run: RunId| at.before.claim(run).is_some();
        for id in started.keys().filter(|id| !has_claim(**id)) {
            // The leader planned with the state from before the entry.
            let Some(run) = at.before.run(*id) else { continue };
            let Some(pool) = at.before.pool(run.pool) else { continue };
            let of = &pool.settings;
            let is_one_queue = of.order == QueueOrder::Strict
                && of.policy.backfill != Backfill::Predicted
                && !at.before.run_quota().covers(of)
                && !at.before.bookings().any(|stored| stored.pool == run.pool)
                && !has_unconfined_machine(at.before, run.pool);
            let passed_over = at.before.runs().iter().find(|(other, entry)| {
                let still = |all: u32| all > started.get(other).copied().unwrap_or_default();
                // A run that moves to another pool in this entry is not overtaken.
                entry.pool == run.pool
                    && !has_claim(*other)
                    && at.after.run(*other).is_some_and(|now| now.pool == run.pool)
                    && NaiveDemand::of(entry) == NaiveDemand::of(run)
                    && has_same_offers(at.before, *other, *id)
                    && (is_one_queue
                        || NaiveLane::of(at.before, *other, entry) == NaiveLane::of(at.before, *id, run))
                    && runs::queue_position(of, *other, entry) < runs::queue_position(of, *id, run)
                    && still(runs::startable(entry))
                    && !may_gather(at.before, entry)
                    && at.after.run(*other).is_some_and(|now| runs::startable(now) > 0)
            });
            if let Some((other, _)) = passed_over {
                problems.push(format!(
                    "order is kept: entry {}: {id} starts while {other}, which is before it in the queue, still waits",
                    at.index
                ));
            }
        }
    }
}
