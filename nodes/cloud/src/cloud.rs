//! What every cloud can do.

use crate::check::CheckFinding;
use crate::images::{CloudImage, ImageDriver};
use crate::offers::SizeOffer;
use std::collections::BTreeMap;
use tidegate_scheduler::command::CloudLimit;
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::rental::{CallFailure, FailureKind, ListedVm, VmState};
use tidegate_scheduler::resources::{Tier, VmSize};

/// The tag that says whose a VM, disk, network card or address is.
pub(crate) const OWNER_TAG: &str = "tidegate-owner";
pub(crate) const NODE_TAG: &str = "tidegate-node";

pub(crate) type CloudResult<T> = Result<T, CallFailure>;

/// A call that would fail again in the same way.
pub(crate) fn refused(message: impl Into<String>) -> CallFailure {
    CallFailure { kind: FailureKind::Refused, message: message.into() }
}

/// A call of which it is unknown whether it took effect.
pub(crate) fn uncertain(message: impl Into<String>) -> CallFailure {
    CallFailure { kind: FailureKind::Uncertain, message: message.into() }
}

/// The value of the owner's tag for an account of a cluster.
pub fn owner_tag(cluster: &str, account: &str) -> String {
    format!("{cluster}-{account}")
}

/// The request for one VM.
#[derive(Clone, serde::Serialize)]
pub struct VmOrder {
    /// As [`owner_tag`] gives it.
    pub owner: String,
    pub node: NodeId,
    /// `WORKSPACE/POOL`, for the cloud's own cost reports.
    pub pool: String,
    pub size: String,
    pub has_gpus: bool,
    pub tier: Tier,
    /// Empty if the cloud chooses.
    pub zone: String,
    /// Empty for the default.
    pub image: String,
    pub disk_gb: u32,
    pub public_ip: bool,
    /// Whether the VM joins the InfiniBand or EFA network of its pool. Custom providers have none.
    #[serde(skip)]
    pub fast_network: bool,
    /// A shell script, which holds the VM's join token.
    pub user_data: String,
    /// Those of the account and the pool.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
}

impl VmOrder {
    /// Equal for repeats of a request, and for no other: the VM's name, and its idempotency key. At most 64 characters.
    pub(crate) fn name(&self) -> String {
        let cluster = self.owner.split('-').next().unwrap_or_default();
        let zone: String =
            self.zone.chars().filter(|c| c.is_ascii_alphanumeric() || *c == '-').take(26).collect();
        format!("tg-{cluster}-{}-{zone}", self.node).trim_end_matches('-').to_owned()
    }

    /// The tags of the account, the pool and Tidegate.
    pub(crate) fn all_tags(&self) -> BTreeMap<String, String> {
        let mut all = self.tags.clone();
        all.extend(self.own_tags().map(|(key, value)| (key.to_owned(), value)));
        all
    }

    fn own_tags(&self) -> [(&'static str, String); 3] {
        [
            (OWNER_TAG, self.owner.clone()),
            (NODE_TAG, self.node.0.to_string()),
            ("tidegate-pool", self.pool.clone()),
        ]
    }
}

/// A VM or leftover of any cluster.
#[derive(Clone, Debug)]
pub struct TaggedVm {
    pub owner: String,
    pub vm: ListedVm,
}

impl TaggedVm {
    /// `None` unless both tags are there: anything else is a stranger's.
    pub(crate) fn of<'a>(
        id: &str,
        state: VmState,
        tag: impl Fn(&str) -> Option<&'a str>,
    ) -> Option<TaggedVm> {
        let vm = listed(id, NodeId(tag(NODE_TAG)?.parse().ok()?), state);
        Some(TaggedVm { owner: tag(OWNER_TAG)?.to_owned(), vm }).filter(|_| !id.is_empty())
    }
}

pub(crate) fn listed(id: &str, node: NodeId, state: VmState) -> ListedVm {
    let id = id.to_owned();
    ListedVm { id, node, state, zone: String::new(), address: String::new(), notice: None, overuse: None }
}

/// What became of a dry run that the cloud has not refused.
pub(crate) enum CloudDryRun {
    Passed,
    /// It could not be made, for this reason.
    Skipped(String),
    Unsupported,
}

/// A cloud. The first three calls are all that the reconciler needs.
pub(crate) trait RentingCloud: Send + Sync {
    /// What has the owner's tag: with this value, or with any.
    fn list(&self, owner: Option<&str>, with_leftovers: bool) -> CloudResult<Vec<TaggedVm>>;
    /// Tags are part of the request. Disk, network card and address go with the VM.
    fn create(&self, order: &VmOrder) -> CloudResult<ListedVm>;
    /// Returns whether the cloud says that it is gone.
    fn delete(&self, id: &str) -> CloudResult<bool>;
    fn boot_log(&self, id: &str) -> CloudResult<String>;
    /// The sizes on which this program runs.
    fn sizes(&self) -> CloudResult<Vec<SizeOffer>>;
    /// Fills in the prices of the cloud's price list.
    fn price(&self, sizes: &mut [SizeOffer]) -> CloudResult<()>;
    /// Offers a size of the configuration, if its name is one of this cloud.
    fn configured_size(&self, _: &VmSize) -> Option<SizeOffer> {
        None
    }
    /// The driver for a size that has GPUs.
    fn driver(&self, _size: &str) -> ImageDriver {
        ImageDriver::Nvidia
    }
    /// The named image, or the default one with this driver. Unless a cloud can look it up, it is taken as it is named.
    fn image(&self, named: &str, _: ImageDriver) -> CloudResult<CloudImage> {
        Ok(CloudImage::opaque(named))
    }
    /// Has the cloud check the request of `create`, and creates nothing.
    fn dry_run(&self, _: &VmOrder) -> CloudResult<CloudDryRun> {
        Ok(CloudDryRun::Unsupported)
    }
    fn limits(&self) -> CloudResult<Vec<CloudLimit>>;
    /// Tries what all pools need, such as the network, and creates nothing.
    fn probe(&self, order: &VmOrder) -> Vec<CheckFinding>;
    /// Checks what the fast network of a pool needs and a dry run does not show.
    fn probe_fast_network(&self, _: &VmOrder) -> CloudResult<String> {
        Err(refused("only EC2 and Azure have one; remove `fast_network`"))
    }
}
