//! Commands about VMs that are rented from a cloud.

use super::settings::PoolSettings;
use crate::ids::{ContentId, NodeId, PoolId};
use crate::machine::Labels;
use crate::resources::Tier;
use crate::time::Millis;
use serde::{Deserialize, Serialize};

/// A change of a provider account, of one of its pools, or of one of its VMs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum RentalCommand {
    /// Creates or changes an account to match the leader's configuration file.
    SetAccount {
        account: String,
        terms: AccountTerms,
        /// A random id for the tags of all VMs. The first one is kept.
        cluster: String,
        /// The encrypted key of all secrets, from which join tokens are derived. The first one is kept.
        #[serde(with = "serde_bytes")]
        key: Vec<u8>,
    },
    /// Records why the leader cannot list or delete the account's VMs, or that it can again.
    SetProblem { account: String, problem: Option<String> },
    /// Sets the account's quota to the cloud's limits.
    ImportQuota {
        account: String,
        limits: Vec<CloudLimit>,
        /// Skips the limits that have not changed since the last import, so that an operator's changes stay.
        is_refresh: bool,
    },
    /// Creates or changes a pool whose `region` is the name of an account.
    ApplyPool { settings: PoolSettings, terms: RentalTerms },
    /// Sets the price of the pool's next VMs, in millionths of a US dollar an hour.
    SetPrice { pool: PoolId, price: u64 },
    /// A VM joins. The controller has checked its token.
    Join {
        node: NodeId,
        /// Digest of the VM's public key.
        key: ContentId,
        labels: Labels,
    },
}

impl RentalCommand {
    pub(super) fn sets_cap(&self) -> bool {
        matches!(self, RentalCommand::SetAccount { terms: settings, .. } if settings.limits.is_cap)
            || matches!(self, RentalCommand::ApplyPool { terms: settings, .. } if settings.limits.is_cap)
    }
}

/// What the scheduler knows of a provider account.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountTerms {
    /// Where the VMs are, such as `ec2 us-east-1`. It cannot change while the account has VMs, because they could no longer
    /// be listed.
    pub location: String,
    pub limits: SpendingLimits,
    pub max_vms: u32,
}

/// Limits in millionths of a US dollar. Absent ones do not apply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpendingLimits {
    /// The sum of the hourly prices of all VMs.
    pub hourly: Option<u64>,
    /// The cost of a calendar month in UTC.
    pub monthly: Option<u64>,
    /// Whether runs are stopped and held when `monthly` is reached. Otherwise they continue to their end.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_cap: bool,
}

impl SpendingLimits {
    /// Whether any limit applies.
    pub fn any(&self) -> bool {
        self.hourly.is_some() || self.monthly.is_some()
    }
}

/// What the scheduler knows of a pool of rented VMs, besides its settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RentalTerms {
    pub limits: SpendingLimits,
    /// Time from the request for a VM until it must have joined.
    pub boot_timeout: Millis,
    /// The cloud's id of the image; empty for the provider's default.
    pub image: String,
}

impl Default for RentalTerms {
    fn default() -> RentalTerms {
        RentalTerms {
            limits: SpendingLimits::default(),
            boot_timeout: Millis::seconds(900),
            image: String::new(),
        }
    }
}

/// A limit of the cloud on vCPU.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CloudLimit {
    /// All families together when absent.
    pub family: Option<String>,
    pub tier: Tier,
    pub vcpu: u64,
}
