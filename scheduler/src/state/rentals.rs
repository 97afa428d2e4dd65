//! Provider accounts, the pools that rent VMs from them, and those VMs.
//!
//! An account counts as a region: it has quota and shortages of its own, and the `region` of its pools is its name.

pub mod offers;
pub mod sizes;

use super::State;
use super::costs::{BookedOutage, CostLedger, SpendingMeter};
use super::migration;
use super::nodes::NodePhase;
use crate::allowance::{Allowance, Period};
use crate::command::{AccountTerms, CloudLimit, QuotaKey, RentalTerms, SpendingLimits};
use crate::ids::{Fence, NodeId, PoolId};
use crate::mutants::{self, Mutant};
use crate::page_map::PageMap;
use crate::time::{Millis, WallMicros};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The state of everything that is rented from clouds: provider accounts, their pools and VMs, and the cost ledger.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Rentals {
    /// A random cluster id with which all VMs are tagged. Empty until there is an account.
    pub(crate) cluster: String,
    pub(super) accounts: BTreeMap<String, ProviderAccount>,
    pub(super) pools: PageMap<PoolId, RentedPool>,
    pub(super) vms: PageMap<NodeId, RentedVm>,
    pub(super) ledger: CostLedger,
    /// The most recent outages that were billed, the latest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) outages: Arc<Vec<BookedOutage>>,
}

/// An account with a cloud.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ProviderAccount {
    pub terms: AccountTerms,
    pub meter: SpendingMeter,
    /// The time since which the leader has been unable to list or delete VMs, and the reason. `None` if there is no
    /// problem.
    pub problem: Option<(WallMicros, String)>,
    /// The cloud's limits at the last import. Empty if the account's quota does not follow them.
    pub imported: Arc<Vec<CloudLimit>>,
    /// Operators' quotas that are overridden by a lower cloud limit. They are restored when that limit rises.
    pub(super) replaced: BTreeMap<QuotaKey, Allowance>,
}

/// A pool of rented VMs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RentedPool {
    /// The time at which each zone last evicted one of the pool's VMs.
    pub evicted: BTreeMap<String, Millis>,
    pub terms: RentalTerms,
    pub meter: SpendingMeter,
    /// The image of the last VM that joined.
    pub proven_image: Option<String>,
    /// The reason why the VM that tried `terms.image` did not join, if it failed. The pool then continues with the
    /// proven image.
    pub image_failure: Option<String>,
    /// The number of consecutive rounds in which VMs were billed but did not join.
    pub failed_boots: u32,
    /// The time at which the last of the `failed_boots` rounds failed.
    pub failed_at: Millis,
    /// What a low-priority VM would cost as a dedicated one, in millionths of a US dollar an hour, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dedicated_price: Option<u64>,
}

/// The VM of a rented node, from the request until the cloud no longer bills it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RentedVm {
    /// The cloud's id of the VM. Empty until the VM is created.
    pub id: String,
    /// The cloud's id of the VM's image, as in [`RentalTerms::image`].
    pub image: String,
    /// The VM's price, in millionths of a US dollar an hour, or 0 if it is unknown.
    pub price: u64,
    /// The time at which the VM was requested. It is part of the VM's join token, because a restored cluster may reuse
    /// a node id.
    pub requested: WallMicros,
    /// The time up to which the ledger has the VM's cost, or `None` until the VM is created.
    pub(super) billed_until: Option<WallMicros>,
    pub(super) was_ready: bool,
    /// The cost of each attempt since its last checkpoint, in billionths of a US dollar.
    pub(super) unsaved: BTreeMap<Fence, u64>,
    #[serde(default, skip_serializing_if = "BillingNotes::is_empty")]
    pub(super) notes: BillingNotes,
}

impl RentedVm {
    /// Returns whether the VM's cost still grows.
    pub(super) fn is_billed(&self) -> bool {
        self.billed_until.is_some() && !self.notes.has_ended
    }
}

/// What the ledger needs to know about a VM when it goes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct BillingNotes {
    /// The cost since the VM last had an attempt, in billionths of a US dollar.
    pub(super) unused: u64,
    /// Whether the VM was released because the gang that it waited for did not start.
    pub(super) is_of_unstarted_gang: bool,
    /// Whether the cloud has reported when it stopped billing the VM.
    pub(super) has_ended: bool,
}

impl BillingNotes {
    fn is_empty(&self) -> bool {
        *self == BillingNotes::default()
    }
}

/// A spending limit of a pool or of an account, and the number of further VMs that it allows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpendingRoom {
    pub vms: u64,
    pub is_of_account: bool,
    pub kind: SpendingKind,
    /// The limit, in VMs or in millionths of a US dollar, depending on `kind`. `used` has the same unit.
    pub limit: u64,
    pub used: u64,
}

/// The quantity that a spending limit counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SpendingKind {
    Vms,
    Hourly,
    Monthly,
    /// A limit on cost applies, but the VM size has no price.
    NoPrice,
}

/// Cost limits, with the spending that counts against them.
struct MeteredLimits<'a> {
    limits: &'a SpendingLimits,
    meter: &'a SpendingMeter,
    is_of_account: bool,
}

impl MeteredLimits<'_> {
    /// Returns the time until the monthly limit is reached at the current prices, but at most until the month ends. The
    /// result is 0 only if the limit is reached, and `None` if there is no monthly limit.
    fn lasts(&self, wall: WallMicros) -> Option<Millis> {
        let left = u128::from(self.limits.monthly?.saturating_sub(self.meter.month(wall)));
        let millis = (left * 3_600_000).div_ceil(self.meter.hourly.max(1).into());
        Some(Millis(u64::try_from(millis).unwrap_or(u64::MAX)).min(Period::Month.remaining(wall)))
    }
}

impl RentedPool {
    /// Returns the image for the pool's next VM: the configured one, or the proven one if the configured one has
    /// failed.
    pub fn image(&self) -> &str {
        match &self.proven_image {
            Some(proven) if self.image_failure.is_some() => proven,
            _ => &self.terms.image,
        }
    }

    /// Returns `true` if the image is new, so that one VM tries it before others are requested.
    pub fn tries_image(&self) -> bool {
        self.proven_image.as_ref().is_some_and(|proven| proven != self.image())
    }
}

impl Rentals {
    pub(crate) fn is_empty(&self) -> bool {
        self.cluster.is_empty()
    }

    /// Returns the random cluster id with which all VMs are tagged. It is empty until there is an account.
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// Returns the account called `name`, or `None` if there is none.
    pub fn account(&self, name: &str) -> Option<&ProviderAccount> {
        self.accounts.get(name)
    }

    /// Returns all accounts that were ever configured on a leader, each with its name.
    pub fn accounts(&self) -> impl Iterator<Item = (&str, &ProviderAccount)> {
        self.accounts.iter().map(|(name, account)| (name.as_str(), account))
    }

    /// Returns the rental state of the pool `id`, or `None` if the pool rents no VMs.
    pub fn pool(&self, id: PoolId) -> Option<&RentedPool> {
        self.pools.get(&id)
    }

    /// Returns the rented VM of `node`, or `None` if the node is not rented.
    pub fn vm(&self, node: NodeId) -> Option<&RentedVm> {
        self.vms.get(&node)
    }

    /// Returns the ledger of what the VMs have cost.
    pub fn ledger(&self) -> &CostLedger {
        &self.ledger
    }
}

impl State {
    /// Returns the provider accounts, with their pools and VMs.
    pub fn rentals(&self) -> &Rentals {
        &self.rentals
    }

    /// Returns `true` if `node` is on a machine that joined with an operator's token. Unlike a rented VM, such a node
    /// is never released.
    pub fn is_own_machine(&self, node: NodeId) -> bool {
        self.machines.node(node).is_some() && self.rentals.vm(node).is_none()
    }

    /// Returns `true` if `node` is a broken VM that should be released.
    ///
    /// That is a rented VM that was revoked, or that fails a health check while no client has drained it, or any
    /// provider's node that is quarantined for its rate of failures.
    pub(crate) fn is_broken_vm(&self, node: NodeId) -> bool {
        if self.quarantine_evidence(node).is_some() && !self.is_own_machine(node) {
            return true;
        }
        let Some(machine) = self.machines.node(node) else { return false };
        let is_unhealthy = machine.problem.is_some() && machine.drained.is_none();
        self.rentals.vm(node).is_some() && (machine.is_revoked || is_unhealthy)
    }

    /// Returns the time since the release of the oldest VM of `account` that is released but still billed, or 0 if
    /// there is none.
    pub fn longest_deletion(&self, account: &str) -> Millis {
        let nodes = self.rentals.vms.iter().filter_map(|(id, _)| self.node(id));
        let own =
            nodes.filter(|node| self.pool(node.pool).is_some_and(|pool| pool.settings.region == account));
        let leaving = own.filter(|node| node.phase == NodePhase::Leaving);
        leaving.map(|node| self.now.since(node.since)).max().unwrap_or_default()
    }

    /// Returns the cost limits, with their meters, of the pool `id` and of its account. Returns `None` if the pool
    /// rents no VMs.
    fn meters(&self, id: PoolId) -> Option<[MeteredLimits<'_>; 2]> {
        let pool = self.rentals.pool(id)?;
        let account = self.rentals.account(&self.pool(id)?.settings.region)?;
        Some([
            MeteredLimits { limits: &pool.terms.limits, meter: &pool.meter, is_of_account: false },
            MeteredLimits { limits: &account.terms.limits, meter: &account.meter, is_of_account: true },
        ])
    }

    /// Returns the tightest limit on further VMs for the pool `id`, or `None` if the pool rents no VMs.
    /// The result has the number of VMs that may still be rented, with the kind, the value and the usage of that limit.
    pub fn spending_room(&self, id: PoolId, wall: WallMicros) -> Option<SpendingRoom> {
        let meters = self.meters(id)?;
        let settings = &self.pool(id)?.settings;
        let price = settings.size.hourly_price_micros;

        // Start with the account's limit on the number of VMs.
        let account = self.rentals.account(&settings.region)?;
        let limit = u64::from(account.terms.max_vms);
        let used = u64::from(account.meter.vms);
        let vms = limit.saturating_sub(used);
        let mut tightest = SpendingRoom { vms, is_of_account: true, kind: SpendingKind::Vms, limit, used };

        // Then apply the limits in money, of the pool and of its account. `meter` has what each has spent and is spending.
        for MeteredLimits { limits, meter, is_of_account } in meters {
            let headroom = |vms, kind, limit, used| SpendingRoom { vms, is_of_account, kind, limit, used };
            // A price of 0 is unknown. A limit in money could not be enforced then, so it allows no VM.
            if price == 0 && limits.any() {
                return Some(headroom(0, SpendingKind::NoPrice, 0, 0));
            }

            let spent = meter.month(wall);
            if let Some(limit) = limits.monthly
                && spent >= limit
                && !mutants::is(Mutant::RentPastLimit)
            {
                return Some(headroom(0, SpendingKind::Monthly, limit, spent));
            }

            if let Some(limit) = limits.hourly {
                let vms = limit.saturating_sub(meter.hourly) / price;
                if vms < tightest.vms {
                    tightest = headroom(vms, SpendingKind::Hourly, limit, meter.hourly);
                }
            }
        }
        Some(tightest)
    }

    /// Returns the number of further VMs that spending limits allow for the pool `id`, or `u64::MAX` if the pool rents
    /// no VMs.
    pub(crate) fn affordable(&self, id: PoolId, wall: WallMicros) -> u64 {
        self.spending_room(id, wall).map_or(u64::MAX, |headroom| headroom.vms)
    }

    /// Returns the time until the first monthly limit of the pool `id` or of its account is reached at the current
    /// prices, but at most until the month ends. Returns `None` if there is no monthly limit.
    pub(crate) fn budget_lasts(&self, id: PoolId, wall: WallMicros) -> Option<Millis> {
        self.meters(id)?.iter().filter_map(|metered| metered.lasts(wall)).min()
    }

    /// Returns the time until a monthly limit is reached like `budget_lasts`, but considers only the limits that stop
    /// runs. From machine version 8 on, all do.
    pub(crate) fn cap_lasts(&self, id: PoolId, wall: WallMicros) -> Option<Millis> {
        let are_all_caps = self.has_reached(migration::FIRM_LIMITS);
        let caps = self.meters(id)?.into_iter().filter(|metered| are_all_caps || metered.limits.is_cap);
        caps.filter_map(|metered| metered.lasts(wall)).min()
    }

    /// Returns by how much the VMs of the pool `id`, and those of its account, exceed their hourly limits.
    pub(crate) fn find_hourly_excess(&self, id: PoolId) -> [u64; 2] {
        let find = |MeteredLimits { limits, meter, .. }: MeteredLimits<'_>| {
            limits.hourly.map_or(0, |limit| meter.hourly.saturating_sub(limit))
        };
        self.meters(id).map_or([0, 0], |meters| meters.map(find))
    }
}
