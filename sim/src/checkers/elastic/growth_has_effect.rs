//! Checks that a run that is stopped in order to grow restarts at once with more members, unless something intervenes.

use super::list_resizes;
use crate::checkers::placement::steady_pool::{has_surplus, is_budget_spent};
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use crate::naive::bookings::list_upcoming;
use crate::naive::constraints::{NaiveConstraints, is_constrained};
use crate::naive::demand::NaiveDemand;
use crate::naive::gpus::{count_gpus, find_outage};
use crate::naive::run_quota::NaiveRunQuota;
use crate::naive::run_rules::find_share_of_gpu;
use crate::naive::runs::{running_allowance, startable};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::command::{Command, PlanCommand, ReleaseReason};
use tidegate_scheduler::event::What;
use tidegate_scheduler::ids::{PoolId, RunId};
use tidegate_scheduler::message::StopCause;
use tidegate_scheduler::policy::Topology;
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::time::Millis;

/// A run that has stopped must start within this time or this many entries, whichever takes longer.
const SOON: (Millis, u32) = (Millis::seconds(15), 3);

#[derive(Default)]
pub(crate) struct GrowthHasEffect {
    promises: BTreeMap<RunId, GrowthPromise>,
}

struct GrowthPromise {
    entry: u64,
    run: RunId,
    pool: PoolId,
    size: u32,
    /// Since when all members have waited, and in how many entries.
    stopped: Option<(Millis, u32)>,
}

impl GrowthPromise {
    /// Returns whether a fault, a client, a limit or another run may have changed what the resize leads to.
    fn has_lapsed(&self, at: &AppliedEntry<'_>, started: &BTreeSet<RunId>) -> bool {
        let (Some(run), Some(pool)) = (at.after.run(self.run), at.after.pool(self.pool)) else { return true };
        let intervenes = |command: &Command| match command {
            Command::Client { command, .. } => command.submission().is_none(),
            Command::Plan(PlanCommand::Move { run, .. }) => *run == self.run,
            Command::Plan(_) | Command::Observed(_) => false,
        };
        run.ended.is_some()
            || run.elements.is_held()
            || run.failed_on().is_some()
            || at.commands.iter().any(intervenes)
            || at.after.refused() > at.before.refused()
            || is_budget_spent(at)
            || running_allowance(at.before, pool.workspace) < u32::MAX
            || self.has_rivals(at, run)
            || self.has_lost_resources(at, run, pool)
            || self.may_lack_quota(at, run, pool, started)
    }

    /// Returns whether other runs of the pool wait or stop, or it matters which GPUs the run gets.
    fn has_rivals(&self, at: &AppliedEntry<'_>, run: &Run) -> bool {
        let state = at.before;
        let is_rival = |(id, other): (RunId, &Run)| {
            let mut members = other.elements.placed().filter_map(|(_, fence)| at.after.attempt(fence));
            other.pool == self.pool
                && id != self.run
                && (startable(other) > 0 || members.any(|member| member.stopping.is_some()))
        };
        let is_choosy = run.terms.as_ref().is_some_and(|extras| extras.require != 0);
        is_choosy || state.runs().iter().any(is_rival)
    }

    /// Returns whether a node or a GPU of the pool is out of service, leaves, or is booked.
    fn has_lost_resources(&self, at: &AppliedEntry<'_>, run: &Run, pool: &Pool) -> bool {
        let mut ready = at.before.nodes().filter(|(_, node)| node.pool == self.pool && node.is_ready());
        let is_lost = ready.any(|(id, node)| {
            // Releasing an idle node is the planner's own decision, so it does not excuse a broken promise.
            let release = Command::Plan(PlanCommand::ReleaseNode { node: id, reason: ReleaseReason::Idle });
            let is_spare =
                at.commands.contains(&release) && NaiveDemand::of(run).topology != Topology::Required;
            let stays =
                at.after.node(id).is_some_and(|later| later.is_ready() && later.domain == node.domain);
            let has_outage =
                |state| (0..count_gpus(state, id)).any(|device| find_outage(state, id, device).is_some());
            !(stays || is_spare)
                || at.silent.is_some_and(|silent| silent.contains(&id))
                || has_outage(at.before)
                || has_outage(at.after)
        });
        is_lost
            || has_surplus(at.before, self.pool, pool, at.after.moment())
            || list_upcoming(at.before, at.before.wall(), &[]).iter().any(|booking| booking.pool == self.pool)
    }

    /// Returns whether the pool has other constraints than plain limits, or a run elsewhere may have taken the quota.
    fn may_lack_quota(
        &self,
        at: &AppliedEntry<'_>,
        run: &Run,
        pool: &Pool,
        started: &BTreeSet<RunId>,
    ) -> bool {
        let state = at.before;
        if !is_constrained(state, self.pool) {
            return false;
        }
        let quota = NaiveRunQuota::of(state, at.after.moment());
        let constraints = NaiveConstraints::new(state, self.pool, pool, &quota);
        let mut accounts = quota.list_meters(pool).flat_map(|meter| &meter.accounts);
        let shares_quota = |other: RunId| {
            let of_other = state.run(other).and_then(|other| state.pool(other.pool));
            other != self.run
                && of_other
                    .is_some_and(|other| quota.list_meters(pool).any(|meter| meter.covers(&other.settings)))
        };
        constraints.has_owners()
            || find_share_of_gpu(state, self.pool).is_some()
            || constraints.depends_on_node(run.need)
            || accounts.any(|account| account.allowance.is_some_and(|allowance| allowance.budget.is_some()))
            || started.iter().copied().chain(state.claims().map(|(other, _)| other)).any(shares_quota)
            // A limit may have been lowered below what the run already held.
            || (state.run(self.run).is_some_and(|run| startable(run) > 0) && quota.forbids(state, self.run, pool))
    }

    /// Describes what is wrong with the new start of the run.
    fn judge_restart(&self, at: &AppliedEntry<'_>, coverage: &mut Coverage) -> Option<String> {
        let size = at.after.run(self.run)?.elements.count();
        coverage.mark(Mark::Grew);
        (size <= self.size).then(|| format!("starts again with {size} members"))
    }

    /// Describes a wait for the new start that is too long.
    fn judge_wait(&mut self, at: &AppliedEntry<'_>) -> Option<String> {
        at.before.run(self.run).filter(|run| startable(run) > 0 && at.silent.is_some())?;
        let (since, entries) = self.stopped.get_or_insert((at.after.now(), 0));
        *entries += 1;
        (at.after.now().since(*since) > SOON.0 && *entries > SOON.1)
            .then(|| format!("has waited since {since}"))
    }
}

impl Checker for GrowthHasEffect {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        // Promises survive a new leader's empty entry, but not a drain of the cluster.
        if at.silent.is_none() && !at.commands.is_empty() {
            return self.promises.clear();
        }
        for stop in list_resizes(at).into_iter().filter(|stop| stop.cause == StopCause::Growing) {
            let (run, pool, size) = (stop.attempt.slot.run, stop.run.pool, stop.run.elements.count());
            // A run has no claim if the stop was refused.
            if at.after.claim(run).is_some() {
                self.promises.insert(run, GrowthPromise { entry: at.index, run, pool, size, stopped: None });
            }
        }
        let started = at.changes.events.iter().filter_map(|event| match event.what {
            What::Started { slot, .. } => Some(slot.run),
            _ => None,
        });
        let started: BTreeSet<RunId> = started.collect();
        self.promises.retain(|id, promise| {
            if promise.has_lapsed(at, &started) {
                return false;
            }
            let has_started = started.contains(id);
            let breach =
                if has_started { promise.judge_restart(at, coverage) } else { promise.judge_wait(at) };
            let Some(breach) = breach else { return !has_started };
            problems.push(format!(
                "growth has effect: entry {}: {id} was stopped with {} members in entry {}, but {breach}",
                at.index, promise.size, promise.entry
            ));
            false
        });
    }
}
