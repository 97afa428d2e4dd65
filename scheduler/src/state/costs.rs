//! Accounts for the cost of rented VMs, split into work, lost work, boot time and idle time.

mod clock;
mod in_vain;

pub(super) use clock::BookedOutage;

use super::State;
use super::runs::Attempt;
use crate::access::principal;
use crate::allowance::Period;
use crate::command::PoolSettings;
use crate::ids::{Fence, NodeId, PoolId, RunId};
use crate::limits::agreed;
use crate::page_map::PageMap;
use crate::state::migration;
use crate::time::{Millis, WallMicros};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// One whole node, in the millionths that `Resources::dominant_part` returns.
const WHOLE: u64 = 1_000_000;

/// The number of days that the ledger keeps regardless of their age, so that a clock that is years ahead cannot empty
/// it.
const DAYS_KEPT: usize = (agreed::USAGE_KEPT.0 / Millis::seconds(24 * 3600).0) as usize;

/// Returns the cost of `micros` microseconds, in billionths of a US dollar, at an hourly `price` in millionths. The
/// finer unit is needed because a short attempt costs less than a millionth.
fn nanos(price: u64, micros: u64) -> u64 {
    u64::try_from(u128::from(price) * u128::from(micros) / 3_600_000).unwrap_or(u64::MAX)
}

/// Splits the time from `from` to `until` at each midnight, and returns the start of each day with the number of
/// microseconds that fall on it.
fn by_day(mut from: WallMicros, until: WallMicros) -> impl Iterator<Item = (WallMicros, u64)> {
    std::iter::from_fn(move || {
        let (day, next) = Period::Day.around(from);
        let micros = next.min(until).0.checked_sub(from.0).filter(|micros| *micros > 0)?;
        from = next;
        Some((day, micros))
    })
}

/// The number and price of the VMs of a pool or of an account, and what they have cost this month.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpendingMeter {
    /// The number of VMs that exist or were requested.
    pub vms: u32,
    /// The sum of the VMs' prices, in millionths of a US dollar an hour.
    pub hourly: u64,
    /// The part of `hourly` that is due to VMs that already exist.
    billed: u64,
    at: WallMicros,
    /// The cost from the start of the month of `at` until `at`, in billionths of a US dollar.
    spent: u64,
}

impl SpendingMeter {
    /// Returns the cost of the current month up to `wall`, in millionths of a US dollar.
    pub fn month(&self, wall: WallMicros) -> u64 {
        self.at(wall).spent / 1000
    }

    fn at(mut self, wall: WallMicros) -> SpendingMeter {
        let (month, _) = Period::Month.around(wall);
        if self.at < month {
            self.at = month;
            self.spent = 0;
        }
        self.spent = self.spent.saturating_add(nanos(self.billed, wall.0.saturating_sub(self.at.0)));
        self.at = self.at.max(wall);
        self
    }

    pub(super) fn request(&mut self, price: u64) {
        self.vms += 1;
        self.hourly += price;
    }

    /// Starts counting the cost of a VM with the hourly `price`, which has been billed since `from`.
    pub(super) fn begin(&mut self, price: u64, from: WallMicros, wall: WallMicros) {
        *self = self.at(wall);
        self.spent = self.spent.saturating_add(nanos(price, wall.0.saturating_sub(from.0)));
        self.billed += price;
    }

    /// Counts a VM at the price `new` from `wall` on.
    pub(super) fn reprice(&mut self, [old, new]: [u64; 2], is_billed: bool, wall: WallMicros) {
        *self = self.at(wall);
        self.hourly = self.hourly - old + new;
        if is_billed {
            self.billed = self.billed - old + new;
        }
    }

    /// Stops counting the cost of a VM, and takes back what was counted for it after `until`.
    pub(super) fn stop(&mut self, price: u64, until: WallMicros, wall: WallMicros) {
        *self = self.at(wall);
        let (month, _) = Period::Month.around(wall);
        self.spent = self.spent.saturating_sub(nanos(price, wall.0.saturating_sub(until.max(month).0)));
        self.billed -= price;
    }

    pub(super) fn end(&mut self, price: u64, was_billed: bool, wall: WallMicros) {
        *self = self.at(wall);
        self.vms -= 1;
        self.hourly -= price;
        self.billed -= if was_billed { price } else { 0 };
    }
}

/// The dimensions by which cost is broken down.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CostKey {
    pub provider: Box<str>,
    pub workspace: Box<str>,
    pub pool: Box<str>,
    /// The run's team, or else the pool's team; empty if neither has one.
    pub team: Box<str>,
    /// The user whose run caused the cost. Empty for boot time and idle time.
    pub user: Box<str>,
}

impl CostKey {
    fn is_of(&self, pool: &PoolSettings) -> bool {
        *self.workspace == pool.workspace && *self.pool == pool.name
    }
}

/// A cost, broken down by what the VMs were doing. Amounts are in billionths of a US dollar.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct CostParts {
    pub work: u64,
    /// The cost of the work that interrupted attempts did after their last checkpoint.
    pub lost: u64,
    /// The cost of VMs before they became ready, including VMs that never did.
    pub boot: u64,
    /// The cost of the capacity that no run used on ready VMs.
    pub idle: u64,
    /// The number of microseconds for which VMs were billed. An attempt counts with its fraction of the VM.
    pub vm_micros: u64,
    /// How much more the same time on dedicated VMs would have cost. It is negative if they were cheaper.
    #[serde(default)]
    pub spot_saving: i64,
    /// What the VMs that were emptied by merges would have cost in the meantime.
    #[serde(default)]
    pub merge_saving: u64,
    /// The part of `boot` that paid for VMs which never became ready.
    #[serde(default)]
    pub failed_boots: u64,
    /// The part of `boot` and `idle` that paid for VMs which were given back because their gang did not start.
    #[serde(default)]
    pub unstarted_gangs: u64,
}

impl std::ops::AddAssign for CostParts {
    fn add_assign(&mut self, other: CostParts) {
        self.work = self.work.saturating_add(other.work);
        self.lost = self.lost.saturating_add(other.lost);
        self.boot = self.boot.saturating_add(other.boot);
        self.idle = self.idle.saturating_add(other.idle);
        self.vm_micros = self.vm_micros.saturating_add(other.vm_micros);
        self.spot_saving = self.spot_saving.saturating_add(other.spot_saving);
        self.merge_saving = self.merge_saving.saturating_add(other.merge_saving);
        self.failed_boots = self.failed_boots.saturating_add(other.failed_boots);
        self.unstarted_gangs = self.unstarted_gangs.saturating_add(other.unstarted_gangs);
    }
}

impl CostParts {
    /// Moves up to `amount` from `work` to `lost`, and returns the amount moved.
    fn lose(&mut self, amount: u64) -> u64 {
        let moved = amount.min(self.work);
        self.work -= moved;
        self.lost += moved;
        moved
    }
}

/// Cost by day and by run. Days are kept for [`agreed::USAGE_KEPT`], and runs until they are dropped from the state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CostLedger {
    days: Arc<BTreeMap<WallMicros, Arc<BTreeMap<CostKey, CostParts>>>>,
    pub(super) runs: PageMap<RunId, CostParts>,
}

impl CostLedger {
    pub(super) fn rename_owner(&mut self, from: &str, to: &str) {
        for day in Arc::make_mut(&mut self.days).values_mut() {
            let keys: Vec<CostKey> = day.keys().filter(|key| &*key.user == from).cloned().collect();
            for key in keys {
                let day = Arc::make_mut(day);
                let parts = day.remove(&key).unwrap_or_default();
                *day.entry(CostKey { user: to.into(), ..key }).or_default() += parts;
            }
        }
    }

    /// Returns all entries of the daily costs, each with the start of its day in UTC.
    pub fn days(&self) -> impl Iterator<Item = (WallMicros, &CostKey, CostParts)> {
        self.days.iter().flat_map(|(day, all)| all.iter().map(|(key, parts)| (*day, key, *parts)))
    }

    /// Returns the cost of each run that was on a rented VM.
    pub fn runs(&self) -> impl Iterator<Item = (RunId, CostParts)> {
        self.runs.iter().map(|(run, parts)| (run, *parts))
    }

    /// Returns the cost of `run`, or `None` if the run was on no rented VM.
    pub fn run(&self, run: RunId) -> Option<CostParts> {
        self.runs.get(&run).copied()
    }

    fn add(&mut self, day: WallMicros, key: CostKey, parts: CostParts) {
        let days = Arc::make_mut(&mut self.days);
        *Arc::make_mut(days.entry(day).or_default()).entry(key).or_default() += parts;
    }

    /// Drops the days that are more than `agreed::USAGE_KEPT` before `day`, but keeps at least `min` days.
    fn forget_old_days(&mut self, day: WallMicros, min: usize) {
        let days = Arc::make_mut(&mut self.days);
        let oldest = WallMicros(day.0.saturating_sub(agreed::USAGE_KEPT.0 * 1000));
        while days.len() > min
            && let Some(first) = days.first_entry().filter(|first| *first.key() < oldest)
        {
            first.remove();
        }
    }

    /// Returns the total cost on `days` of the entries whose key `counts` accepts, in billionths of a US dollar.
    fn sum_costs(&self, days: Range<WallMicros>, counts: &dyn Fn(&CostKey) -> bool) -> u64 {
        let entries = self.days.range(days).flat_map(|(_, all)| all.iter()).filter(|(key, _)| counts(key));
        let parts = entries.flat_map(|(_, parts)| [parts.work, parts.lost, parts.boot, parts.idle]);
        parts.fold(0, u64::saturating_add)
    }
}

impl State {
    /// Returns a copy of the cost ledger that is brought up to date until `wall`. The stored ledger covers each VM only
    /// up to its last change.
    pub fn ledger_at(&self, wall: WallMicros) -> CostLedger {
        let mut state = State { wall: self.plausible_wall(wall), ..self.fork() };
        state.bill_all();
        state.rentals.ledger
    }

    fn bill_all(&mut self) {
        for (node, _) in self.rentals.vms.clone().iter() {
            self.bill(node);
        }
    }

    /// Returns a meter with what deleted pools of the same name as `pool` have spent this month, so that a new pool
    /// does not escape the limit.
    pub(super) fn previous_meter(&self, pool: &PoolSettings) -> SpendingMeter {
        let (month, next) = Period::Month.around(self.wall);
        let end = if self.has_reached(migration::BILLED_TIME) { next } else { WallMicros(u64::MAX) };
        let spent = self.rentals.ledger.sum_costs(month..end, &|key| key.is_of(pool));
        SpendingMeter { at: self.wall, spent, ..SpendingMeter::default() }
    }

    fn cost_key(&self, pool: PoolId, run: Option<RunId>) -> Option<CostKey> {
        let settings = &self.pool(pool)?.settings;
        let team = run.filter(|run| self.run(*run).is_some()).map(|run| self.charged_team(run));
        Some(CostKey {
            provider: settings.region.as_str().into(),
            workspace: settings.workspace.as_str().into(),
            pool: settings.name.as_str().into(),
            team: team.or(settings.team.as_deref()).unwrap_or_default().into(),
            user: run.map_or("", |run| principal::user_of(self.owner(run))).into(),
        })
    }

    /// Adds the cost of the VM of the node `id` up to now to the ledger. Call this before the node's attempts change,
    /// and before the node becomes ready.
    pub(super) fn bill(&mut self, id: NodeId) {
        self.bill_until(id, self.wall);
    }

    pub(super) fn bill_until(&mut self, id: NodeId, until: WallMicros) {
        let vm = self.rentals.vm(id).filter(|vm| vm.is_billed());
        let Some(from) = vm.and_then(|vm| vm.billed_until) else { return };
        let days_kept = if self.has_reached(migration::BILLED_TIME) { DAYS_KEPT } else { 0 };
        for (day, micros) in by_day(from, until) {
            self.bill_span(id, day, micros);
            self.rentals.ledger.forget_old_days(day, days_kept);
        }
        if let Some(vm) = self.rentals.vms.get_mut(&id) {
            vm.billed_until = Some(from.max(until));
        }
    }

    /// Adds the cost of `micros` microseconds of the node `id` on `day` to the ledger.
    ///
    /// Each attempt pays for its dominant share of the VM. If the shares add up to more than the VM, they are scaled
    /// down.
    fn bill_span(&mut self, id: NodeId, day: WallMicros, micros: u64) -> Option<()> {
        let node = self.nodes.get(&id)?;
        let vm = self.rentals.vm(id)?;
        let pool = node.pool;
        let capacity = self.pool(node.pool)?.capacity();
        let price = vm.price;
        let was_ready = vm.was_ready;

        // The spot saving is what a dedicated VM would have cost more. Without both prices, none is counted. `nanos` turns an
        // hourly price and a time into billionths of a dollar.
        let dedicated_price = match self.rentals.pool(pool).and_then(|pool| pool.dedicated_price) {
            Some(dedicated_price) if price > 0 => dedicated_price,
            _ => price,
        };
        let find_spot_saving =
            |micros| nanos(dedicated_price, micros).cast_signed() - nanos(price, micros).cast_signed();

        // Each attempt's part is its largest share of any of the VM's resources. `all` is the whole VM, or the parts' sum if
        // larger.
        let attempts = node.attempts.iter().filter_map(|fence| Some((*fence, self.attempts.get(fence)?)));
        let parts: Vec<(Fence, RunId, u64)> = attempts
            .map(|(fence, attempt)| (fence, attempt.slot.run, attempt.resources.dominant_part(capacity)))
            .collect();
        let all = parts.iter().map(|(_, _, part)| part).sum::<u64>().max(WHOLE);
        let is_unused = parts.is_empty();

        // Bill each attempt, both by day and by run. An attempt that moved here so that another VM could be released is
        // credited with that merge's saving.
        let mut unbilled_micros = micros;
        for (fence, run, part) in parts {
            let vm_micros = (u128::from(micros) * u128::from(part) / u128::from(all)) as u64;
            let cost = CostParts {
                work: nanos(price, vm_micros),
                vm_micros,
                spot_saving: find_spot_saving(vm_micros),
                merge_saving: nanos(self.find_merge_saving(fence).unwrap_or(0), micros),
                ..CostParts::default()
            };
            debug_assert!(vm_micros <= unbilled_micros, "the attempts of {id} pay for more than its time");
            unbilled_micros -= vm_micros;

            let key = self.cost_key(pool, Some(run))?;
            let ledger = &mut self.rentals.ledger;
            ledger.add(day, key, cost);
            let mut of_run = ledger.run(run).unwrap_or_default();
            of_run += cost;
            ledger.runs.insert(run, of_run);
            // This cost counts as lost if the attempt is interrupted before its next checkpoint.
            *self.rentals.vms.get_mut(&id)?.unsaved.entry(fence).or_default() += cost.work;
        }

        // The rest of the VM's time is idle time, or boot time until it is ready.
        let boot = if was_ready { 0 } else { nanos(price, unbilled_micros) };
        let idle = if was_ready { nanos(price, unbilled_micros) } else { 0 };
        let key = self.cost_key(pool, None)?;
        let spot_saving = find_spot_saving(unbilled_micros);
        let rest = CostParts { boot, idle, vm_micros: unbilled_micros, spot_saving, ..CostParts::default() };
        self.rentals.ledger.add(day, key, rest);

        // Track what the VM has cost since it last had an attempt, to report VMs that were rented in vain. Older logs replay
        // without it.
        if self.has_reached(migration::FIRM_LIMITS) {
            let notes = &mut self.rentals.vms.get_mut(&id)?.notes;
            notes.unused = if is_unused { notes.unused.saturating_add(boot + idle) } else { 0 };
        }
        Some(())
    }

    /// Returns what a merge saves an hour while the attempt `fence` runs. One that is stopping may still be on the VM
    /// that the merge empties.
    fn find_merge_saving(&self, fence: Fence) -> Option<u64> {
        let attempt = self.attempt(fence).filter(|attempt| attempt.stopping.is_none())?;
        self.run(attempt.slot.run)?.terms.as_ref()?.merged.get(&attempt.slot.element).copied()
    }

    /// Adds the cost of the attempt `fence` up to now to the ledger, and returns what the attempt has cost since this
    /// was last called. Returns `None` if there is no such cost, as when the VM is not rented.
    pub(super) fn bill_attempt(&mut self, fence: Fence) -> Option<u64> {
        let node = self.attempts.get(&fence)?.node;
        self.rentals.vm(node)?;
        self.bill(node);
        self.rentals.vms.get_mut(&node)?.unsaved.remove(&fence)
    }

    /// Reclassifies `amount` of the most recent work of `attempt` as lost, on the days on which that work was done.
    pub(super) fn lose_work(&mut self, attempt: &Attempt, mut amount: u64) -> Option<()> {
        let key = self.cost_key(self.nodes.get(&attempt.node)?.pool, Some(attempt.slot.run))?;
        self.rentals.ledger.runs.get_mut(&attempt.slot.run)?.lose(amount);
        for day in Arc::make_mut(&mut self.rentals.ledger.days).values_mut().rev() {
            if amount == 0 {
                break;
            }
            amount -= Arc::make_mut(day).get_mut(&key).map_or(0, |parts| parts.lose(amount));
        }
        Some(())
    }
}
