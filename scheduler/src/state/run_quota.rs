//! The ledger of [run quotas](crate::run_quota).
//!
//! There is one `Meter` for each scope in which an allowance is set, so a cluster without run quotas counts nothing.
//! `apply` charges the ledger as attempts start and end. The planner makes the same queries on a copy, and charges its
//! own decisions to that copy.

mod devices;
mod holdings;
mod meter;

pub(crate) use devices::{is_fraction, is_within_device_share};
pub(crate) use holdings::{Holding, QuotaSubject};
pub(crate) use meter::Meter;
use meter::UseBound;

use crate::allowance::{Allowance, Budget, Period};
use crate::command::PoolSettings;
use crate::ids::{PoolId, RunId};
use crate::mutants::{self, Mutant};
use crate::page_map::PageMap;
use crate::run_quota::{QuotaScope, QuotaUnit, RunQuotaChange, RunQuotaKey};
use crate::state::quota::{Now, Spending};
use crate::time::Millis;
use crate::time::WallMicros;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The ledger of all run quotas. A copy shares each meter until one side charges it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RunQuotas {
    /// The meters, sorted by their scopes.
    meters: Vec<Arc<Meter>>,
    /// The amount that each waiting run is charged to the meters of queued runs, so that exactly this amount can be
    /// refunded.
    queued: PageMap<RunId, QueuedCharge>,
    /// In the planner's copy, the most that the nodes can provide of each meter. A limit at or above that cannot bind,
    /// and must not cost a run its reservation.
    #[serde(skip)]
    ceilings: Vec<u64>,
    /// In a copy, the devices that fractions occupy.
    #[serde(skip)]
    devices: Option<Arc<devices::DeviceUse>>,
}

/// The waiting elements for which a run is charged, and the accounts that pay for them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct QueuedCharge {
    pool: PoolId,
    team: Box<str>,
    count: u64,
}

/// An account of the ledger with its current usage. Amounts of usage are in [steps](QuotaUnit::scale) of the key's
/// unit.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RunQuotaAccount {
    pub key: RunQuotaKey,
    /// The allowance that is set for this key, if any.
    pub allowance: Option<Allowance>,
    /// The limit in force, which for a user may be that of `QuotaHolder::EachUser`.
    pub limit: Option<u64>,
    pub used: u64,
    /// The usage of the budget in force, in steps multiplied by milliseconds, or `None` if there is no budget.
    pub spending: Option<Spending>,
}

/// An account that allows a run less than it needs. Amounts are in [steps](QuotaUnit::scale) of the key's unit.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuotaObstacle {
    pub key: RunQuotaKey,
    pub cause: QuotaCause,
    pub used: u64,
    pub needed: u64,
    /// Whether `used` or `needed` is higher than the sum of the fractions, because those count as whole GPUs.
    pub is_rounded_up: bool,
}

/// The reason why an account allows no further usage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum QuotaCause {
    /// The account may hold at most this amount.
    Limit(u64),
    /// The budget is used up until the next period begins.
    Budget { budget: Budget, resets_in: Millis },
    /// Other teams own this amount, and neither use nor lend it.
    Kept(u64),
}

impl RunQuotas {
    pub(super) fn follow_clock_step(&mut self, before: Now, wall: WallMicros) {
        for meter in &mut self.meters {
            Arc::make_mut(meter).follow_clock_step(before, wall);
        }
    }

    pub(crate) fn has_budget(&self) -> bool {
        self.meters.iter().any(|meter| meter.has_budget())
    }

    /// Returns whether no allowance is set.
    pub fn is_empty(&self) -> bool {
        self.meters.is_empty()
    }

    /// Returns the allowance that is set for `key`, if any.
    pub fn allowance(&self, key: &RunQuotaKey) -> Option<Allowance> {
        self.meters[self.locate(&key.scope).ok()?].allowance(&key.holder)
    }

    /// Lists every account that has an allowance or any usage, in the order of their keys.
    pub fn list_accounts(&self, now: Now) -> Vec<RunQuotaAccount> {
        self.meters.iter().flat_map(|meter| meter.list_accounts(now)).collect()
    }

    /// Returns whether any run quota applies to runs of `pool`.
    pub fn covers(&self, pool: &PoolSettings) -> bool {
        self.list_meters(pool).next().is_some()
    }

    /// Returns whether any team has a guarantee in `pool`.
    pub fn has_owners(&self, pool: &PoolSettings) -> bool {
        self.list_meters(pool).any(Meter::has_owners)
    }

    /// Returns whether a quota counts the GPUs of one model in `pool`.
    pub(crate) fn limits_models(&self, pool: &PoolSettings) -> bool {
        self.list_meters(pool).any(|meter| matches!(meter.scope().unit, QuotaUnit::GpusOfModel(_)))
    }

    /// Lists the meters that count runs of `pool`.
    pub(crate) fn list_meters<'a>(&'a self, pool: &'a PoolSettings) -> impl Iterator<Item = &'a Meter> {
        self.meters.iter().map(|meter| &**meter).filter(move |meter| meter.scope().covers(pool))
    }

    /// Returns the meter that determines which team owns the resources in `holding`: the most specific meter that has
    /// owners. A holding without GPUs belongs to no meter of GPUs, so it can fall under a guarantee of vCPUs.
    pub(crate) fn find_owning_meter<'a>(
        &'a self,
        pool: &'a PoolSettings,
        holding: &Holding<'_>,
    ) -> Option<&'a Meter> {
        let applies = |meter: &&Meter| {
            !meter.scope().unit.is_gpus()
                || (holding.resources.gpu_milli > 0 && meter.count_devices(pool, holding) > 0)
        };
        let owning = self.list_meters(pool).filter(|meter| meter.has_owners()).filter(applies);
        owning.max_by_key(|meter| meter.specificity())
    }

    /// Returns the number of times that `subject` could start all of `holdings` before a quota forbids it.
    pub(crate) fn count_allowed(
        &self,
        subject: &QuotaSubject<'_>,
        holdings: &[Holding<'_>],
        now: Now,
    ) -> u64 {
        if mutants::is(Mutant::IgnoreRunQuota) {
            return u64::MAX;
        }
        let mut count = u64::MAX;
        self.visit_bounds(subject, holdings, now, &mut |needed, available| {
            count = count.min(available / needed)
        });
        count
    }

    /// Returns a measure of how much of its remaining quota `subject` uses with `holdings`, for comparing them.
    pub(crate) fn measure_strain(
        &self,
        subject: &QuotaSubject<'_>,
        holdings: &[Holding<'_>],
        now: Now,
    ) -> u64 {
        let mut strain = 0;
        self.visit_bounds(subject, holdings, now, &mut |needed, available| {
            strain += (needed << 20) / available.max(1)
        });
        strain
    }

    /// Calls `visit` with the needed and the available amount of each bound that applies to `holdings`.
    fn visit_bounds(
        &self,
        subject: &QuotaSubject<'_>,
        holdings: &[Holding<'_>],
        now: Now,
        visit: &mut dyn FnMut(u64, u64),
    ) {
        for (at, meter) in self.meters.iter().enumerate() {
            let needed = meter.measure(subject, holdings);
            if needed == 0 {
                continue;
            }

            // A limit that the nodes cannot exceed is no bound.
            let ceiling = self.find_ceiling(at);
            meter.visit_bounds(subject, now, &mut |bound| {
                if !matches!(bound.cause, QuotaCause::Limit(limit) if limit >= ceiling) {
                    let (bound, _) = self.bound_devices(at, subject, holdings, bound);
                    visit(needed, bound.available);
                }
            });
        }
    }

    /// Charges a planner's ledger in advance for a claim.
    pub(crate) fn charge_claim(&mut self, subject: &QuotaSubject<'_>, holdings: &[Holding<'_>], now: Now) {
        for meter in self.meters.iter_mut().filter(|meter| meter.knows_capacity()) {
            Arc::make_mut(meter).note_claim(subject.team);
        }
        self.charge(subject, holdings, now);
    }

    /// Returns the most that the nodes can provide of the meter at the position `at`.
    fn find_ceiling(&self, at: usize) -> u64 {
        self.ceilings.get(at).copied().unwrap_or(u64::MAX)
    }

    /// Returns whether this copy of the ledger keeps what a team does not lend from other teams.
    pub(crate) fn may_withhold(&self) -> bool {
        self.meters.iter().any(|meter| meter.knows_capacity())
    }

    /// Returns the number of times that `subject` could start `holding` within the guarantee of its team.
    pub(crate) fn count_guaranteed(&self, subject: &QuotaSubject<'_>, holding: Holding<'_>) -> u64 {
        let Some(meter) = self.find_owning_meter(subject.pool, &holding) else { return 0 };
        let unused = meter.nominal(subject.team).saturating_sub(self.count_occupied(meter, subject.team));
        let holding = self.round_to_devices(subject.pool, holding);
        unused.checked_div(meter.measure(subject, &[Holding { spare_devices: 0, ..holding }])).unwrap_or(0)
    }

    /// Lists the accounts that forbid a subject to start `holdings`.
    pub(crate) fn list_obstacles(
        &self,
        subject: &QuotaSubject<'_>,
        holdings: &[Holding<'_>],
        now: Now,
    ) -> Vec<QuotaObstacle> {
        let mut obstacles = Vec::new();
        for (at, meter) in self.meters.iter().enumerate() {
            let amount = meter.measure(subject, holdings);
            meter.visit_bounds(subject, now, &mut |bound| {
                let sum = bound.used;
                let (bound, devices) = self.bound_devices(at, subject, holdings, bound);
                let UseBound { level, cause, used, available } = bound;
                if available < amount {
                    let key = RunQuotaKey::from_scope(meter.scope().clone(), level.name(subject));
                    let is_rounded_up = used > sum || devices > amount;
                    let needed = if devices > 0 { devices } else { amount };
                    obstacles.push(QuotaObstacle { key, cause, used, needed, is_rounded_up });
                }
            });
        }
        obstacles
    }

    /// Returns the names of the teams that cause a [`QuotaCause::Kept`] for `team`.
    pub(crate) fn list_withholding_teams(&self, scope: &QuotaScope, team: &str) -> Vec<String> {
        let teams = self.locate(scope).into_iter().flat_map(|at| self.meters[at].list_withholders(team));
        teams.map(str::to_owned).collect()
    }

    /// Returns the time until a budget that applies to `pool` may next start a new period, which is the next midnight.
    /// Returns `None` if no budget applies.
    pub(crate) fn find_next_period(&self, pool: &PoolSettings, now: Now) -> Option<Millis> {
        // Every period starts at midnight, so checking at the next midnight covers all of them.
        let has_budget = self.list_meters(pool).any(Meter::has_budget);
        if has_budget { Some(Period::Day.remaining(now.wall)) } else { None }
    }

    /// Adds `holdings` to the usage of `subject`.
    pub(crate) fn charge(&mut self, subject: &QuotaSubject<'_>, holdings: &[Holding<'_>], now: Now) {
        self.count(subject, holdings, 1, now);
    }

    /// Removes `holdings` from the usage of `subject`.
    pub(crate) fn refund(&mut self, subject: &QuotaSubject<'_>, holdings: &[Holding<'_>], now: Now) {
        self.count(subject, holdings, -1, now);
    }

    /// Charges the budgets of `subject` as if it had held `holding` for `span`.
    pub(in crate::state) fn spend(
        &mut self,
        subject: &QuotaSubject<'_>,
        holding: &Holding<'_>,
        span: Millis,
        now: Now,
    ) {
        for meter in self.meters.iter_mut().filter(|meter| meter.has_budget()) {
            let amount = meter.measure(subject, &[*holding]).saturating_mul(span.0);
            if amount > 0 {
                Arc::make_mut(meter).spend(subject, amount, now);
            }
        }
    }

    /// Returns the period of the budget that is in force for the account `key`, if there is one.
    pub(in crate::state) fn find_period(&self, key: &RunQuotaKey) -> Option<Period> {
        Some(self.meters[self.locate(&key.scope).ok()?].find_budget(&key.holder)?.period)
    }

    /// Adds `amount` to what the account `key` alone has spent of its budget.
    pub(in crate::state) fn restore_spending(&mut self, key: &RunQuotaKey, amount: u64, now: Now) {
        if let Ok(at) = self.locate(&key.scope) {
            Arc::make_mut(&mut self.meters[at]).restore_spending(&key.holder, amount, now);
        }
    }

    /// Lists the accounts of `scope` that have an allowance or any usage.
    pub(in crate::state) fn list_accounts_in(&self, scope: &QuotaScope, now: Now) -> Vec<RunQuotaAccount> {
        self.locate(scope).map(|at| self.meters[at].list_accounts(now)).unwrap_or_default()
    }

    /// Records that `user` was deleted. The user's quotas stay in force for the runs that remain.
    pub(in crate::state) fn retire_user(&mut self, user: &str) {
        for meter in &mut self.meters {
            Arc::make_mut(meter).retire_user(user);
        }
    }

    /// Removes the allowances and the spending that a deleted user has left under the name `user`. Returns whether there
    /// were any, in which case the caller must recount the usage.
    pub(in crate::state) fn forget_user(&mut self, user: &str) -> bool {
        let mut has_changed = false;
        for meter in &mut self.meters {
            has_changed |= Arc::make_mut(meter).forget_user(user);
        }
        self.meters.retain(|meter| meter.has_allowances());
        has_changed
    }

    /// Returns whether the allowance of `key` was left behind by a deleted user.
    pub fn is_left_behind(&self, key: &RunQuotaKey) -> bool {
        self.locate(&key.scope).is_ok_and(|at| self.meters[at].is_left_behind(&key.holder))
    }

    /// Sets the usage of all accounts to zero.
    pub(crate) fn clear_use(&mut self, now: Now) {
        for meter in &mut self.meters {
            Arc::make_mut(meter).clear_use(now);
        }
        self.clear_devices();
    }

    fn count(&mut self, subject: &QuotaSubject<'_>, holdings: &[Holding<'_>], sign: i64, now: Now) {
        for meter in &mut self.meters {
            let amount = meter.measure(subject, holdings);
            if amount > 0 {
                Arc::make_mut(meter).add(subject, sign * i64::try_from(amount).unwrap_or(i64::MAX), now);
            }
        }
        self.count_devices(subject, holdings, sign);
    }

    /// Sets or removes the allowance that `change` names. The caller must recount the usage, since a new meter starts
    /// empty.
    pub(in crate::state) fn set(&mut self, change: &RunQuotaChange, now: Now) {
        let at = self.locate(&change.key.scope).unwrap_or_else(|at| {
            self.meters.insert(at, Arc::new(Meter::new(change.key.scope.clone())));
            at
        });
        Arc::make_mut(&mut self.meters[at]).set(change, now);
        self.meters.retain(|meter| meter.has_allowances());
    }

    pub(in crate::state) fn count_scopes(&self) -> usize {
        self.meters.len()
    }

    fn locate(&self, scope: &QuotaScope) -> Result<usize, usize> {
        self.meters.binary_search_by(|meter| meter.scope().cmp(scope))
    }

    fn counts_queued_runs(&self) -> bool {
        self.meters.iter().any(|meter| meter.scope().unit == QuotaUnit::QueuedRuns)
    }
}
