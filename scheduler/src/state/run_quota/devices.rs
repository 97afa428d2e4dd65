//! Counts the fractions of GPUs as the devices that they occupy, for the guarantees of pools with
//! [`GuaranteeBasis::Devices`].
//!
//! Only copies of the ledger know the devices. Limits and budgets always count the fractions themselves.

use super::{Holding, Meter, QuotaSubject, RunQuotas};
use crate::command::PoolSettings;
use crate::ids::{NodeId, PoolId};
use crate::mutants::{self, Mutant};
use crate::policy::GuaranteeBasis;
use crate::resources::Resources;
use crate::state::State;
use crate::state::runs::Attempt;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The thousandths of one GPU.
const DEVICE: u64 = 1000;

/// The devices on which teams with a guarantee have fractions.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct DeviceUse {
    /// The workspace and the name of each pool whose guarantees stand for devices.
    pools: Vec<(String, String)>,
    /// The fractions of each team, by the position of the meter.
    teams: BTreeMap<usize, BTreeMap<String, OccupiedDevices>>,
}

/// The fractions that one team holds in one meter.
#[derive(Clone, Debug, Default, PartialEq)]
struct OccupiedDevices {
    /// The sum of the fractions on each device.
    sums: BTreeMap<(NodeId, usize), u64>,
    /// What the fractions leave of the devices that they occupy.
    remainder: u64,
}

impl Holding<'_> {
    fn is_fraction(&self) -> bool {
        (1..DEVICE).contains(&self.resources.gpu_milli.into())
    }

    /// Returns the device of a fraction, or `None` if it has not been chosen yet.
    fn find_device(&self) -> Option<(NodeId, usize)> {
        Some((self.placed_on?, self.devices.iter().next()?))
    }
}

impl OccupiedDevices {
    /// Adds the fractions in `holding` (`sign` 1), or removes them (`sign` -1).
    fn count(&mut self, holding: &Holding<'_>, sign: i64) {
        let part = i64::from(holding.resources.gpu_milli);
        let Some(device) = holding.find_device() else {
            // A fraction without a place may get a device of its own.
            let left = (DEVICE as i64 - part) * holding.elements as i64;
            self.remainder = self.remainder.saturating_add_signed(sign * left);
            return;
        };

        let before = self.sums.remove(&device).unwrap_or(0);
        let after = before.saturating_add_signed(sign * part);
        if after > 0 {
            self.sums.insert(device, after);
        }

        // A claim and its stopping victims can add up to more than the device.
        let find_remainder = |sum: u64| sum.next_multiple_of(DEVICE) - sum;
        self.remainder = (self.remainder + find_remainder(after)).saturating_sub(find_remainder(before));
    }
}

impl DeviceUse {
    fn covers(&self, pool: &PoolSettings) -> bool {
        self.pools.iter().any(|(workspace, name)| *workspace == pool.workspace && *name == pool.name)
    }
}

impl RunQuotas {
    /// Records that `subject` takes (`sign` 1) or leaves (`sign` -1) the devices of the fractions among `holdings`.
    pub(super) fn count_devices(&mut self, subject: &QuotaSubject<'_>, holdings: &[Holding<'_>], sign: i64) {
        let Some(devices) = &mut self.devices else { return };
        if !devices.covers(subject.pool) {
            return;
        }

        for holding in holdings.iter().filter(|holding| holding.is_fraction()) {
            for (at, meter) in self.meters.iter().enumerate() {
                let is_owned = meter.scope().unit.is_gpus() && meter.nominal(subject.team) > 0;
                if is_owned && meter.measure(subject, &[*holding]) > 0 {
                    let teams = Arc::make_mut(devices).teams.entry(at).or_default();
                    teams.entry(subject.team.to_owned()).or_default().count(holding, sign);
                }
            }
        }
    }

    pub(super) fn clear_devices(&mut self) {
        if let Some(devices) = &mut self.devices {
            Arc::make_mut(devices).teams.clear();
        }
    }

    fn find_fractions(&self, meter: &Meter, team: &str) -> Option<&OccupiedDevices> {
        let devices = self.devices.as_ref()?;
        devices.teams.get(&self.locate(meter.scope()).ok()?)?.get(team)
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
        if holding.is_fraction() && self.devices.as_ref().is_some_and(|devices| devices.covers(pool)) {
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
    pub(crate) fn guarantees_devices(&self, pool: PoolId) -> bool {
        self.pool_options.get(&pool).is_some_and(|options| options.guarantees == GuaranteeBasis::Devices)
    }

    /// Returns a copy of the ledger that knows which devices the fractions occupy.
    pub(crate) fn copy_quota_with_devices(&self) -> RunQuotas {
        let mut quota = self.run_quota.clone();
        self.load_devices(&mut quota);
        quota
    }

    /// Tells `quota`, a copy of the ledger, which devices the fractions of the running attempts occupy.
    pub(super) fn load_devices(&self, quota: &mut RunQuotas) {
        let mut pools = Vec::new();
        for (id, _) in self.pool_options.iter().filter(|(id, _)| self.guarantees_devices(*id)) {
            pools.extend(
                self.pool(id).map(|pool| (pool.settings.workspace.clone(), pool.settings.name.clone())),
            );
        }
        if pools.is_empty() || mutants::is(Mutant::AddFractionsUp) {
            return;
        }

        quota.devices = Some(Arc::new(DeviceUse { pools, teams: BTreeMap::new() }));
        for (_, attempt) in self.attempts() {
            if (1..DEVICE).contains(&attempt.resources.gpu_milli.into())
                && let Some((subject, holding)) = self.find_charge(attempt)
            {
                quota.count_devices(&subject, &[holding], 1);
            }
        }
    }

    /// Returns whether `attempt` uses what belongs to other GPUs of its node, in a pool that guarantees devices.
    pub(crate) fn exceeds_device_share(&self, attempt: &Attempt) -> bool {
        let Some(node) = self.node(attempt.node) else { return false };
        let Some(pool) = self.pool(node.pool) else { return false };
        let size = node.capacity(pool);
        self.guarantees_devices(node.pool)
            && size.gpu_milli > 0
            && !is_within_device_share(&attempt.granted(), size)
    }
}
