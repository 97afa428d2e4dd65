//! Commands about VMs that are rented from a cloud.

use super::PoolSettings;
use crate::ids::{ContentId, NodeId, PoolId};
use crate::machine::Labels;
use crate::resources::Tier;
use crate::time::Millis;
use crate::version;
use serde::{Deserialize, Serialize};

/// A change to a provider account, to one of its pools, or to one of its VMs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum RentalCommand {
    /// Creates or changes an account to match the leader's configuration file.
    SetAccount {
        account: String,
        terms: AccountTerms,
        /// A random cluster id with which all VMs are tagged. Only the first id received is stored.
        cluster: String,
        /// The encrypted key that protects all secrets, from which join tokens are derived. Only the first key received
        /// is stored.
        #[serde(with = "serde_bytes")]
        key: Vec<u8>,
    },
    /// Records why the leader cannot list or delete the account's VMs, or that it can again.
    SetProblem { account: String, problem: Option<String> },
    /// Sets the account's quota to the cloud's limits.
    ImportQuota {
        account: String,
        limits: Vec<CloudLimit>,
        /// Whether to skip the limits that have not changed since the last import, so that an operator's changes are
        /// preserved.
        is_refresh: bool,
    },
    /// Creates or changes a pool whose `region` is the name of an account.
    ApplyPool { settings: PoolSettings, terms: RentalTerms },
    /// Sets the price of the pool's next VMs, and of its low-priority VMs, in millionths of a US dollar an hour.
    SetPrice { pool: PoolId, price: u64 },
    /// Records that a VM has joined the cluster. The controller has already verified the VM's token.
    Join {
        node: NodeId,
        /// Digest of the VM's public key.
        key: ContentId,
        labels: Labels,
    },
    /// Replaces an image that the cloud has withdrawn, unless the pool no longer has it.
    RenewImage { pool: PoolId, withdrawn: String, image: String },
    /// Removes a released node, although its cloud has not confirmed that its VM is gone.
    Forget { node: NodeId },
    /// Sets what a VM of a low-priority pool would cost as a dedicated one, in millionths of a US dollar an hour.
    SetDedicatedPrice { pool: PoolId, price: u64 },
}

impl RentalCommand {
    /// Returns the machine version that a cluster needs for this command.
    pub(super) fn since(&self) -> u32 {
        match self {
            RentalCommand::RenewImage { .. } | RentalCommand::Forget { .. } => version::VM_LIFECYCLE,
            RentalCommand::ApplyPool { terms, .. } if terms.image_source.is_some() => version::VM_LIFECYCLE,
            RentalCommand::SetAccount { terms, .. } if !terms.serverless.is_empty() => version::OFFERS,
            RentalCommand::SetAccount { terms, .. } if terms.image_hash != 0 => version::OFFERS,
            RentalCommand::SetDedicatedPrice { .. } => version::FIRM_LIMITS,
            RentalCommand::SetAccount { .. }
            | RentalCommand::SetProblem { .. }
            | RentalCommand::ImportQuota { .. }
            | RentalCommand::ApplyPool { .. }
            | RentalCommand::SetPrice { .. }
            | RentalCommand::Join { .. } => version::OLDEST,
        }
    }
}

/// The settings of a provider account that the scheduler uses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct AccountTerms {
    /// The location of the VMs, such as `ec2 us-east-1`. It cannot change while the account has VMs, because they could
    /// no longer be listed.
    pub location: String,
    pub limits: SpendingLimits,
    pub max_vms: u32,
    #[serde(default)]
    pub serverless: ServerlessTerms,
    /// A hash of the image and the setup script of serverless VMs, or 0 if they have neither. When it changes, pools
    /// forget which tools their VMs lacked.
    #[serde(default)]
    pub image_hash: u64,
}

/// The settings of all VMs that an account rents for serverless runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerlessTerms {
    /// How long an idle VM is kept, or `None` for two minutes.
    pub idle_time: Option<Millis>,
    /// The number of idle VMs that are kept beyond that time. They are those that were used last.
    pub warm_vms: u32,
    /// The highest price of one VM, in millionths of a US dollar an hour.
    pub max_price: Option<u64>,
}

impl ServerlessTerms {
    pub(crate) fn is_empty(&self) -> bool {
        *self == ServerlessTerms::default()
    }
}

/// Spending limits, in millionths of a US dollar. A limit that is `None` does not apply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpendingLimits {
    /// The limit on the sum of the hourly prices of all VMs.
    pub hourly: Option<u64>,
    /// The limit on the cost of a calendar month in UTC.
    pub monthly: Option<u64>,
    /// Whether `monthly` stops runs before machine version 8, from which it always does.
    #[doc(hidden)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_cap: bool,
}

impl SpendingLimits {
    /// Returns `true` if an hourly or a monthly limit is set.
    pub fn any(&self) -> bool {
        self.hourly.is_some() || self.monthly.is_some()
    }
}

/// The rental settings of a pool of rented VMs, which supplement its `PoolSettings`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RentalTerms {
    pub limits: SpendingLimits,
    /// The time within which a VM must join the cluster, counted from the request for it.
    pub boot_timeout: Millis,
    /// The cloud's id of the image; empty for the provider's default.
    pub image: String,
    /// The name from which `image` was resolved, which is empty for the default image. `None` if the pool pins its image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_source: Option<String>,
}

impl Default for RentalTerms {
    fn default() -> RentalTerms {
        RentalTerms {
            limits: SpendingLimits::default(),
            boot_timeout: Millis::seconds(900),
            image: String::new(),
            image_source: None,
        }
    }
}

/// A vCPU limit that the cloud imposes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CloudLimit {
    /// The VM family that the limit applies to, or `None` for all families together.
    pub family: Option<String>,
    pub tier: Tier,
    pub vcpu: u64,
}
