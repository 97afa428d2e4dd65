//! Counts fractions of GPUs as the devices that they occupy, for guarantees and limits.
//!
//! Only copies of the ledger know the devices. The ledger in the state, and budgets, count the fractions themselves.

use super::meter::{AccountLevel, UseBound};
use super::{Holding, Meter, QuotaCause, QuotaSubject, RunQuotaAccount, RunQuotas};
use crate::command::PoolSettings;
use crate::ids::{NodeId, PoolId};
use crate::mutants::{self, Mutant};
use crate::policy::GuaranteeBasis;
use crate::resources::Resources;
use crate::run_quota::QuotaHolder;
use crate::state::quota::Now;
use crate::state::runs::Attempt;
use crate::state::{State, migration};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The thousandths of one GPU.
const DEVICE: u64 = 1000;

/// The devices on which runs have fractions.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct DeviceUse {
    /// Before [`migration::DEVICE_QUOTAS`], only guarantees count devices, and only in these workspaces and pools.
    only_in: Option<Vec<(String, String)>>,
    /// The fractions in each meter of GPUs, by the position of the meter.
    meters: BTreeMap<usize, MeterDevices>,
}

/// The fractions of the accounts of one meter.
#[derive(Clone, Debug, Default, PartialEq)]
struct MeterDevices {
    everyone: OccupiedDevices,
    teams: BTreeMap<String, OccupiedDevices>,
    users: BTreeMap<String, OccupiedDevices>,
}

/// The fractions of one account.
#[derive(Clone, Debug, Default, PartialEq)]
struct OccupiedDevices {
    /// The sum of the fractions on each device.
    sums: BTreeMap<(NodeId, usize), u64>,
    /// What the fractions leave of the devices that they occupy.
    remainder: u64,
}

static NO_FRACTIONS: OccupiedDevices = OccupiedDevices { sums: BTreeMap::new(), remainder: 0 };

/// What a start asks of one account.
struct DeviceRequest {
    /// The thousandths of the devices that the account would newly occupy.
    needed: u64,
    /// The most that the account could hold of such elements on the devices that it may have.
    available: u64,
}

pub(crate) fn is_fraction(resources: &Resources) -> bool {
    (1..DEVICE).contains(&resources.gpu_milli.into())
}

/// Returns what a sum of fractions leaves of its devices. A claim and its stopping victims can exceed one device.
fn find_remainder(sum: u64) -> u64 {
    sum.next_multiple_of(DEVICE) - sum
}

/// Returns the thousandths of the empty devices that `count` fractions of the size `part` occupy.
fn measure_packed(part: u64, count: u64) -> u64 {
    count.div_ceil(DEVICE / part) * DEVICE
}

impl Holding<'_> {
    /// Returns the device of a fraction, or `None` if it has not been chosen yet.
    fn find_device(&self) -> Option<(NodeId, usize)> {
        Some((self.placed_on?, self.devices.iter().next()?))
    }
}

impl OccupiedDevices {
    /// Adds the fractions in `holding` (`sign` 1), or removes them (`sign` -1).
    fn count(&mut self, holding: &Holding<'_>, sign: i64) {
        let part = u64::from(holding.resources.gpu_milli);
        let Some(device) = holding.find_device() else {
            // Fractions without a place may get devices of their own.
            let left = measure_packed(part, holding.elements) - part * holding.elements;
            self.remainder = self.remainder.saturating_add_signed(sign * left as i64);
            return;
        };

        let before = self.sums.remove(&device).unwrap_or(0);
        let after = before.saturating_add_signed(sign * part as i64);
        if after > 0 {
            self.sums.insert(device, after);
        }
        self.remainder = (self.remainder + find_remainder(after)).saturating_sub(find_remainder(before));
    }

    /// Returns the quota that `holdings` need of this account, and how much the account could hold in fractions of their size.
    /// Each holding is the same fraction of a GPU. Those without a place ask for the least that any place would.
    ///
    /// Amounts are thousandths of a GPU. `free` is the quota that the account has left for further devices.
    fn measure_request(&self, holdings: &[Holding<'_>], free: u64) -> DeviceRequest {
        // Whole GPUs are not counted here.
        let Some(first) = holdings.first().filter(|first| is_fraction(&first.resources)) else {
            return DeviceRequest { needed: 0, available: free };
        };
        let part = u64::from(first.resources.gpu_milli);

        // Separate the fractions that have a device from those that have none yet.
        let mut added: BTreeMap<(NodeId, usize), u64> = BTreeMap::new();
        let mut unplaced = 0;
        for holding in holdings {
            match holding.find_device() {
                Some(device) => *added.entry(device).or_default() += part,
                None => unplaced += holding.elements,
            }
        }

        // A device counts in full once the account has anything on it. So a placed fraction needs quota only if it is the
        // account's first on its device.
        let mut needed = 0;
        for (device, amount) in added {
            let before = self.sums.get(&device).copied().unwrap_or(0);
            needed += (before + amount).next_multiple_of(DEVICE) - before.next_multiple_of(DEVICE);
        }
        // If all are placed, they either fit, and this sets no bound, or they do not.
        if unplaced == 0 {
            return DeviceRequest { needed, available: if needed <= free { u64::MAX } else { 0 } };
        }

        // The others first fill what the account's own fractions leave, and are then packed on new devices. `beside_own` and
        // `count` are numbers of fractions: those that fit on occupied devices, and those that fit in all.
        let mut beside_own = 0;
        if !first.needs_empty_devices {
            beside_own = self.sums.values().map(|sum| find_remainder(*sum) / part).sum();
        }
        let per_device = first.per_node.unwrap_or(u64::MAX).min(DEVICE / part);
        needed += unplaced.saturating_sub(beside_own).div_ceil(per_device) * DEVICE;
        let count = beside_own + free / DEVICE * (DEVICE / part);
        DeviceRequest { needed, available: if needed <= free { count.saturating_mul(part) } else { 0 } }
    }
}

impl DeviceUse {
    fn covers(&self, pool: &PoolSettings) -> bool {
        let is_pool =
            |(workspace, name): &(String, String)| *workspace == pool.workspace && *name == pool.name;
        self.only_in.as_ref().is_none_or(|pools| pools.iter().any(is_pool))
    }

    /// Returns the fractions of an account of the meter at the position `at`. `name` is that of the team or user.
    fn find(&self, at: usize, level: AccountLevel, name: &str) -> &OccupiedDevices {
        let found = self.meters.get(&at).and_then(|meter| match level {
            AccountLevel::Everyone => Some(&meter.everyone),
            AccountLevel::Team => meter.teams.get(name),
            AccountLevel::User => meter.users.get(name),
        });
        found.unwrap_or(&NO_FRACTIONS)
    }
}

impl RunQuotas {
    /// Records that `subject` takes (`sign` 1) or leaves (`sign` -1) the devices of the fractions among `holdings`.
    pub(super) fn count_devices(&mut self, subject: &QuotaSubject<'_>, holdings: &[Holding<'_>], sign: i64) {
        let Some(devices) = &mut self.devices else { return };
        if !devices.covers(subject.pool) {
            return;
        }

        for holding in holdings.iter().filter(|holding| is_fraction(&holding.resources)) {
            for (at, meter) in self.meters.iter().enumerate() {
                if meter.scope().unit.is_gpus() && meter.measure(subject, &[*holding]) > 0 {
                    let accounts = Arc::make_mut(devices).meters.entry(at).or_default();
                    accounts.everyone.count(holding, sign);
                    accounts.teams.entry(subject.team.to_owned()).or_default().count(holding, sign);
                    accounts.users.entry(subject.user.to_owned()).or_default().count(holding, sign);
                }
            }
        }
    }

    pub(super) fn clear_devices(&mut self) {
        if let Some(devices) = &mut self.devices {
            Arc::make_mut(devices).meters.clear();
        }
    }

    /// Returns the devices that count against limits, or `None` if this ledger adds the fractions up.
    fn find_limited_devices(&self) -> Option<&DeviceUse> {
        self.devices.as_deref().filter(|devices| devices.only_in.is_none())
    }

    /// Returns whether a limit can allow a fraction on some GPUs of `pool`, and forbid it on others.
    pub(crate) fn limits_devices(&self, pool: &PoolSettings) -> bool {
        let can_bind = |(at, meter): (usize, &Arc<Meter>)| {
            meter.scope().unit.is_gpus()
                && meter.scope().covers(pool)
                && meter.find_lowest_limit().is_some_and(|limit| limit < self.find_ceiling(at))
        };
        self.find_limited_devices().is_some() && self.meters.iter().enumerate().any(can_bind)
    }

    /// Narrows a `bound` of a run quota, so that a fraction of a GPU counts as the whole device that it occupies. Also returns
    /// the thousandths of the devices that `holdings` would newly occupy.
    ///
    /// `at` is the position of the quota's meter, `subject` has the team and the user that pay, and `holdings` is what they ask
    /// for.
    pub(super) fn bound_devices(
        &self,
        at: usize,
        subject: &QuotaSubject<'_>,
        holdings: &[Holding<'_>],
        bound: UseBound,
    ) -> (UseBound, u64) {
        let meter = &self.meters[at];
        // The bound stays as it is if this ledger adds fractions up, or if the quota is not about GPUs.
        let Some(devices) = self.find_limited_devices() else { return (bound, 0) };
        if !meter.scope().unit.is_gpus() {
            return (bound, 0);
        }

        let is_counted = |holding: &Holding<'_>| {
            is_fraction(&holding.resources) && meter.measure(subject, &[*holding]) > 0
        };
        let fractions = Vec::from_iter(holdings.iter().copied().filter(is_counted));

        // An account also uses what its fractions leave of their devices.
        let name = if matches!(bound.level, AccountLevel::User) { subject.user } else { subject.team };
        let account = devices.find(at, bound.level, name);
        let used = bound.used + account.remainder;
        let request = match bound.cause {
            // A budget charges only the fractions themselves.
            QuotaCause::Budget { .. } => return (bound, 0),
            // An account that is over its limit gets nothing, not even on the devices that it occupies.
            QuotaCause::Limit(limit) if used > limit => {
                DeviceRequest { available: 0, ..account.measure_request(&fractions, 0) }
            }
            QuotaCause::Limit(limit) => account.measure_request(&fractions, limit - used),
            // This bound comes from the guarantees that other teams do not lend.
            QuotaCause::Kept(_) => {
                // The team may take from what nobody withholds or from its own guarantee, whichever gives it more.
                let find_team = |team: &str| devices.find(at, AccountLevel::Team, team);
                let room = meter
                    .measure_lending_room(subject.team, account.remainder, &|team| find_team(team).remainder);
                let shared = account.measure_request(&fractions, room.shared);
                let own = find_team(subject.team).measure_request(&fractions, room.own);
                if own.available > shared.available { own } else { shared }
            }
        };

        (UseBound { used, available: bound.available.min(request.available), ..bound }, request.needed)
    }

    fn find_fractions(&self, meter: &Meter, team: &str) -> Option<&OccupiedDevices> {
        Some(self.devices.as_ref()?.find(self.locate(meter.scope()).ok()?, AccountLevel::Team, team))
    }

    /// Returns how much `team` has in use against its guarantee, in this ledger's meter with the scope of `meter`.
    pub(crate) fn count_occupied(&self, meter: &Meter, team: &str) -> u64 {
        let used = self.locate(meter.scope()).map_or(0, |at| self.meters[at].used_by_team(team));
        used + self.find_fractions(meter, team).map_or(0, |fractions| fractions.remainder)
    }

    /// Returns the part of [`RunQuotas::count_occupied`] that is due to the running attempt with `holding`. The fractions of
    /// a team on one device divide it in proportion to their sizes.
    pub(crate) fn measure_occupied(
        &self,
        meter: &Meter,
        subject: &QuotaSubject<'_>,
        holding: Holding<'_>,
    ) -> u64 {
        let amount = meter.measure(subject, &[holding]);
        let find_sum = || self.find_fractions(meter, subject.team)?.sums.get(&holding.find_device()?);
        find_sum().map_or(amount, |sum| amount * DEVICE / sum)
    }

    /// Returns what a waiting run needs of its team's guarantee. A fraction may get a device of its own.
    pub(super) fn round_to_devices<'a>(&self, pool: &PoolSettings, mut holding: Holding<'a>) -> Holding<'a> {
        if is_fraction(&holding.resources)
            && self.devices.as_ref().is_some_and(|devices| devices.covers(pool))
        {
            holding.resources.gpu_milli = DEVICE as u32;
        }
        holding
    }
}

/// Returns whether `part` has GPUs, and no more than their share of the CPUs and memory of a node of `size`.
pub(crate) fn is_within_device_share(part: &Resources, size: &Resources) -> bool {
    if part.gpu_milli == 0 || size.gpu_milli == 0 {
        return false;
    }
    let find_share = |all: u64| all.saturating_mul(part.gpu_milli.into()).div_ceil(size.gpu_milli.into());
    u64::from(part.vcpu) <= find_share(size.vcpu.into()) && part.memory_mib <= find_share(size.memory_mib)
}

impl State {
    /// Returns whether the pool chose to guarantee devices, while that was a choice.
    fn has_chosen_devices(&self, pool: PoolId) -> bool {
        self.pool_options.get(&pool).is_some_and(|options| options.guarantees == GuaranteeBasis::Devices)
    }

    /// Returns a copy of the ledger that counts devices, but knows of no fraction yet.
    fn copy_quota_for_devices(&self) -> RunQuotas {
        let mut quota = self.run_quota.clone();
        if !quota.meters.iter().any(|meter| meter.scope().unit.is_gpus())
            || mutants::is(Mutant::AddFractionsUp)
        {
            return quota;
        }

        let mut only_in = None;
        if !self.has_reached(migration::DEVICE_QUOTAS) {
            let chosen = self.pools().filter(|(id, _)| self.has_chosen_devices(*id));
            let names = chosen.map(|(_, pool)| (pool.settings.workspace.clone(), pool.settings.name.clone()));
            only_in = Some(Vec::from_iter(names));
        }

        quota.devices = Some(Arc::new(DeviceUse { only_in, meters: BTreeMap::new() }));
        quota
    }

    /// Returns a copy of the ledger that counts devices, as if nothing were running.
    pub(crate) fn copy_unused_quota(&self, now: Now) -> RunQuotas {
        let mut quota = self.copy_quota_for_devices();
        quota.clear_use(now);
        quota
    }

    /// Returns a copy of the ledger that knows which devices the fractions occupy.
    pub(crate) fn copy_quota_with_devices(&self) -> RunQuotas {
        let mut quota = self.copy_quota_for_devices();
        if quota.devices.is_none() {
            return quota;
        }
        for (_, attempt) in self.attempts() {
            if is_fraction(&attempt.resources)
                && let Some((subject, holding)) = self.find_charge(attempt)
            {
                quota.count_devices(&subject, &[holding], 1);
            }
        }
        quota
    }

    /// Lists the accounts like [`RunQuotas::list_accounts`], with the usage that counts against their limits: a fraction of a
    /// GPU uses the device that it occupies.
    pub fn list_occupied_accounts(&self, now: Now) -> Vec<RunQuotaAccount> {
        let quota = self.copy_quota_with_devices();
        let mut accounts = quota.list_accounts(now);
        let Some(devices) = quota.find_limited_devices() else { return accounts };

        for account in &mut accounts {
            let (level, name) = match &account.key.holder {
                QuotaHolder::Everyone => (AccountLevel::Everyone, ""),
                QuotaHolder::Team(team) => (AccountLevel::Team, team.as_str()),
                QuotaHolder::User(user) => (AccountLevel::User, user.as_str()),
                _ => continue,
            };
            if let Ok(at) = quota.locate(&account.key.scope) {
                account.used += devices.find(at, level, name).remainder;
            }
        }
        accounts
    }

    /// Returns whether `attempt` uses CPUs or memory that belong to other GPUs of its node.
    pub(crate) fn exceeds_device_share(&self, attempt: &Attempt) -> bool {
        let Some(node) = self.node(attempt.node) else { return false };
        let Some(pool) = self.pool(node.pool) else { return false };
        let size = node.capacity(pool);
        (self.has_reached(migration::DEVICE_QUOTAS) || self.has_chosen_devices(node.pool))
            && size.gpu_milli > 0
            && !is_within_device_share(&attempt.granted(), size)
    }
}
