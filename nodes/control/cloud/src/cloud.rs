//! The `RentingCloud` trait that every cloud implements, and the types of its calls.

use crate::check::CheckFinding;
use crate::images::{CloudImage, ImageDriver};
use crate::offers::SizeOffer;
use crate::quota::QuotaUsage;
use data_encoding::HEXLOWER;
use ring::digest::{SHA256, digest};
use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::rental::{CallFailure, FailureKind, ListedVm, VmState};
use tidegate_scheduler::resources::{Tier, VmSize};
use tidegate_scheduler::time::Millis;

/// The key of the tag that names the owner of a VM, disk, network card or address.
pub(crate) const OWNER_TAG: &str = "tidegate-owner";
pub(crate) const NODE_TAG: &str = "tidegate-node";

pub(crate) type CloudResult<T> = Result<T, CallFailure>;

/// Returns the failure of a call that would fail in the same way if it were repeated.
pub(crate) fn refused(message: impl Into<String>) -> CallFailure {
    CallFailure { kind: FailureKind::Refused, message: message.into() }
}

/// Returns the failure of a call that may or may not have taken effect.
pub(crate) fn uncertain(message: impl Into<String>) -> CallFailure {
    CallFailure { kind: FailureKind::Uncertain, message: message.into() }
}

/// Returns the value of the owner tag for `account` of `cluster`.
pub fn owner_tag(cluster: &str, account: &str) -> String {
    format!("{cluster}-{account}")
}

/// The request for one VM.
#[derive(Clone, serde::Serialize)]
pub struct VmOrder {
    /// The value of the owner tag, as returned by [`owner_tag`].
    pub owner: String,
    pub node: NodeId,
    /// The pool as `WORKSPACE/POOL`, for the cloud's own cost reports.
    pub pool: String,
    pub size: String,
    pub has_gpus: bool,
    pub tier: Tier,
    /// The availability zone. Empty if the cloud chooses.
    pub zone: String,
    /// The image to boot. Empty for the default image.
    pub image: String,
    pub disk_gb: u32,
    pub public_ip: bool,
    /// Whether the VM joins the InfiniBand or EFA network of its pool. Custom providers have none.
    #[serde(skip)]
    pub fast_network: bool,
    /// A shell script, which holds the VM's join token.
    pub user_data: String,
    /// The custom tags of the account and the pool.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
}

impl VmOrder {
    /// Returns the VM's name, which is also its idempotency key. It is the same for repeats of a request, differs for
    /// all other requests, and has at most 64 characters.
    pub(crate) fn name(&self) -> String {
        let cluster = self.owner.split('-').next().unwrap_or_default();
        let zone: String =
            self.zone.chars().filter(|c| c.is_ascii_alphanumeric() || *c == '-').take(26).collect();
        format!("tg-{cluster}-{}-{zone}", self.node).trim_end_matches('-').to_owned()
    }

    /// Returns a name for what the VMs of the order's pool share. A hash distinguishes clusters, and pools whose names
    /// differ only in characters that a cloud does not allow.
    pub(crate) fn name_pool(&self) -> String {
        let hash = digest(&SHA256, format!("{}/{}", self.owner, self.pool).as_bytes());
        let plain = self.pool.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '-' });
        format!("{}-{}", plain.take(50).collect::<String>(), HEXLOWER.encode(&hash.as_ref()[..8]))
    }

    /// Returns the tags of the account and the pool, together with Tidegate's own.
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
    /// Creates a `TaggedVm` from the tags that `tag` looks up. Returns `None` unless both the owner tag and the node
    /// tag are present, because other resources do not belong to Tidegate.
    pub(crate) fn of<'a>(
        id: &str,
        state: VmState,
        tag: impl Fn(&str) -> Option<&'a str>,
    ) -> Option<TaggedVm> {
        if id.is_empty() {
            return None;
        }
        let vm = listed(id, NodeId(tag(NODE_TAG)?.parse().ok()?), state);
        Some(TaggedVm { owner: tag(OWNER_TAG)?.to_owned(), vm })
    }
}

pub(crate) fn listed(id: &str, node: NodeId, state: VmState) -> ListedVm {
    let id = id.to_owned();
    ListedVm {
        id,
        node,
        state,
        zone: String::new(),
        address: String::new(),
        notice: None,
        end: None,
        unbilled_for: None,
    }
}

/// Returns the time since the Unix time `seconds`, or `None` if that is still to come.
pub(crate) fn find_time_since(seconds: f64) -> Option<Millis> {
    let since = UNIX_EPOCH.elapsed().ok()?.as_secs_f64() - seconds;
    (since >= 0.0).then_some(Millis((since * 1000.0) as u64))
}

/// The zones in which a region has a size.
#[derive(Clone, Debug)]
pub(crate) struct OfferedZones {
    /// Those in which the account can rent it.
    pub(crate) open: Vec<String>,
    /// Those in which the account may not.
    pub(crate) barred: Vec<String>,
}

/// The outcome of a dry run that the cloud did not refuse.
pub(crate) enum CloudDryRun {
    Passed,
    /// The dry run could not be performed, for this reason.
    Skipped(String),
    Unsupported,
}

/// A cloud from which VMs are rented. The reconciler needs only `list`, `describe`, `create` and `delete`.
pub(crate) trait RentingCloud: Send + Sync {
    /// Lists the resources whose owner tag has the value `owner`, or any value if it is `None`.
    fn list(&self, owner: Option<&str>, with_leftovers: bool) -> CloudResult<Vec<TaggedVm>>;
    /// Looks up the VM `id`, and returns `None` if the cloud does not know it.
    fn describe(&self, id: &str) -> CloudResult<Option<ListedVm>>;
    /// Creates a VM. The tags are set in the same request, and the disk, network card and address are deleted with the
    /// VM.
    fn create(&self, order: &VmOrder) -> CloudResult<ListedVm>;
    /// Deletes the resource `id`, and returns `true` if the cloud reports that it is gone.
    fn delete(&self, id: &str) -> CloudResult<bool>;
    fn boot_log(&self, id: &str) -> CloudResult<String>;
    /// Lists the VM sizes on which this program can run.
    fn sizes(&self) -> CloudResult<Vec<SizeOffer>>;
    /// Fills in the prices of `sizes` from the cloud's price list.
    fn price(&self, sizes: &mut [SizeOffer]) -> CloudResult<()>;
    /// Returns the offer for a size from the configuration, or `None` if its name does not belong to this cloud.
    fn configured_size(&self, _: &VmSize) -> Option<SizeOffer> {
        None
    }
    /// Returns the zones in which the region offers `size`, as of the last call of `sizes`, or `None` if that is unknown.
    fn find_offered_zones(&self, _size: &str) -> Option<OfferedZones> {
        None
    }
    /// Returns the driver that the GPUs of a size need.
    fn driver(&self, _size: &str) -> ImageDriver {
        ImageDriver::Nvidia
    }
    /// Resolves the image `named`, or the default image for the driver if the name is empty. A cloud that cannot look
    /// images up takes the name as it is.
    fn image(&self, named: &str, _: ImageDriver) -> CloudResult<CloudImage> {
        Ok(CloudImage::opaque(named))
    }
    /// Makes the cloud validate the request that `create` would send, without creating anything.
    fn dry_run(&self, _: &VmOrder) -> CloudResult<CloudDryRun> {
        Ok(CloudDryRun::Unsupported)
    }
    fn quotas(&self) -> CloudResult<Vec<QuotaUsage>>;
    /// Checks what all pools need, such as the network, without creating anything.
    fn probe(&self, order: &VmOrder) -> Vec<CheckFinding>;
    /// Checks the requirements of a pool's fast network that a dry run does not cover.
    fn probe_fast_network(&self, _: &VmOrder) -> Vec<CheckFinding> {
        vec![CheckFinding::of(
            "fast network",
            Err(refused("only EC2 and Azure have one; remove `fast_network`")),
        )]
    }
}
