//! Endpoints and deployments as they are stored in the state: as assets, whose labels hold the values that change.

use crate::error::{ReconcileResult, internal};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tidegate_api::DeploymentFailure;
use tidegate_scheduler::asset::{AssetKey, AssetKind, ENDPOINT_KEY, LATEST};
use tidegate_scheduler::state::assets::{Asset, AssetVersion};
use tidegate_spec::{CommandJob, DeploymentSpec, EndpointSpec, TrafficShares};
use tidegate_store::Digest;

/// The label of an endpoint with its traffic shares. Of the endpoint's other labels below, `KEY` is a prefix that is
/// followed by a key's id; that label holds the key's digest.
pub const TRAFFIC: &str = "traffic";
pub const MIRROR: &str = "mirror_traffic";
pub const KEY: &str = ENDPOINT_KEY;

/// The label of a deployment with its ledger, which only the leader writes. Because its name has a dot, writing it does
/// not update the time of the asset's last change.
pub(crate) const LEDGER: &str = "instances.ledger";
/// The label of a deployment that any controller sets when a request finds no instance. Only the time of that change
/// matters.
pub const WOKEN: &str = "woken";
pub const DELETED: &str = "deleted";
/// The label of a deployment with the time of the last failure that a user has cleared by applying the deployment
/// again.
pub const CLEARED: &str = "cleared";

pub struct StoredEndpoint {
    pub key: AssetKey,
    pub asset: Asset,
    pub owner: String,
    pub spec: EndpointSpec,
    pub traffic: TrafficShares,
    pub mirror: TrafficShares,
}

impl StoredEndpoint {
    pub(super) fn read(key: &AssetKey, asset: &Asset) -> ReconcileResult<StoredEndpoint> {
        let keys =
            parse_definition(asset.version(LATEST).ok_or_else(|| internal("an endpoint has no version"))?)?;
        Ok(StoredEndpoint {
            key: key.clone(),
            asset: asset.clone(),
            owner: asset.owner(key.kind).unwrap_or_default().to_owned(),
            spec: EndpointSpec::from_json(&keys).map_err(internal)?,
            traffic: label(asset, TRAFFIC)?,
            mirror: label(asset, MIRROR)?,
        })
    }

    pub fn key_ids(&self) -> impl Iterator<Item = &str> {
        self.asset.labels().keys().filter_map(|label| label.strip_prefix(KEY))
    }

    pub fn deployment_key(&self, name: &str) -> AssetKey {
        AssetKey::new(&self.key.workspace, AssetKind::DEPLOYMENT, &format!("{}.{name}", self.key.name))
    }
}

/// The job and the owner of a deployment's instances, which the server adds to the deployment's definition.
#[derive(Serialize, Deserialize)]
pub struct PinnedInstance {
    pub job: CommandJob,
    /// The user who owns the runs of the instances. `owner_created` is the time at which that user was created.
    pub owner: String,
    pub owner_created: Option<u64>,
}

pub struct DeploymentVersion {
    pub version: String,
    /// An identifier of the job. Versions that differ only in scale have the same build, and so share their instances.
    pub build: u64,
    pub spec: DeploymentSpec,
    pub pinned: PinnedInstance,
}

impl DeploymentVersion {
    /// Returns the registered model as `NAME:VERSION`, if the version has one.
    pub fn model(&self) -> Option<String> {
        self.pinned.job.pins.models.get("model").map(ToString::to_string)
    }
}

/// The current instances of a deployment, and the successes and failures of earlier ones.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct InstanceLedger {
    /// The suffix of the run's name and the build, for each instance. A run is entered before it is submitted, so none
    /// is ever unknown.
    pub instances: Vec<(String, u64)>,
    pub proven: Option<u64>,
    pub rejected: Option<u64>,
    pub failures: u32,
    pub failure: Option<DeploymentFailure>,
    /// The time of the last failure, in microseconds of the wall clock.
    pub failed_at: u64,
    pub last_run: Option<String>,
}

pub struct StoredDeployment {
    pub key: AssetKey,
    pub asset: Asset,
    pub endpoint: AssetKey,
    pub name: String,
    /// The deployment's versions, latest first.
    pub versions: Vec<DeploymentVersion>,
    pub ledger: InstanceLedger,
}

impl StoredDeployment {
    pub(super) fn read(key: &AssetKey, asset: &Asset) -> ReconcileResult<StoredDeployment> {
        let version = |version: &AssetVersion| {
            let keys = parse_definition(version)?;
            let pinned = keys.get("pinned").ok_or_else(|| internal("a deployment has no pinned job"))?;
            let pinned = PinnedInstance::deserialize(pinned).map_err(internal)?;
            let build = identify_build(&keys)?;
            let spec = DeploymentSpec::from_json(&keys, None).map_err(internal)?;
            Ok(DeploymentVersion { version: version.version.clone(), build, spec, pinned })
        };
        let mut ledger: InstanceLedger = label(asset, LEDGER)?;
        if label::<u64>(asset, CLEARED)? == ledger.failed_at {
            ledger.rejected = None;
            ledger.failures = 0;
            ledger.failure = None;
        }
        let (endpoint, name) = key.name.split_once('.').unwrap_or_default();
        Ok(StoredDeployment {
            key: key.clone(),
            asset: asset.clone(),
            endpoint: AssetKey::new(&key.workspace, AssetKind::ENDPOINT, endpoint),
            name: name.to_owned(),
            versions: asset.versions().iter().rev().map(version).collect::<ReconcileResult<_>>()?,
            ledger,
        })
    }

    pub fn latest(&self) -> &DeploymentVersion {
        &self.versions[0]
    }

    pub fn version_of(&self, build: Option<u64>) -> Option<&DeploymentVersion> {
        self.versions.iter().find(|version| Some(version.build) == build)
    }

    /// Returns the last version before the latest that has worked, which is the only earlier version that is kept.
    /// Prefers a version of another build, because scaling a bad release must not prevent a rollback.
    pub fn previous(&self) -> Option<&DeploymentVersion> {
        let proven = self.ledger.proven?;
        let earlier = &self.versions[1..];
        // Once the latest version has worked too, the ledger no longer names the older version that was kept.
        let kept = earlier.last().filter(|kept| self.latest().build == proven && kept.build != proven);
        kept.or_else(|| earlier.iter().find(|version| version.build == proven))
    }

    /// Returns the group within which the instances of `build` are spread. Each build is spread separately, since its
    /// instances replace those of the other builds.
    pub(super) fn spread_group(&self, build: u64) -> u64 {
        short_digest(self.key.name.as_bytes()) ^ build
    }

    pub fn is_rejected(&self) -> bool {
        self.ledger.rejected == Some(self.latest().build)
    }

    /// Returns the version whose settings are in effect: the latest, unless it was rejected and another has worked.
    pub fn serving(&self) -> &DeploymentVersion {
        self.version_of(self.ledger.proven.filter(|_| self.is_rejected())).unwrap_or(self.latest())
    }

    /// Returns `true` if no instance has ever become ready, and one has failed.
    pub fn is_broken(&self) -> bool {
        self.is_rejected() && self.ledger.proven.is_none()
    }

    pub fn is_deleted(&self) -> bool {
        self.asset.labels().contains_key(DELETED)
    }

    pub fn run_name(&self, suffix: &str) -> String {
        format!("{}-{}-{suffix}", self.endpoint.name, self.name)
    }

    /// Returns the name of the data asset with the deployment's collected requests, or `None` if it collects none.
    pub fn collected_data(&self) -> Option<String> {
        let named = self.serving().spec.collector.as_ref()?.data.clone();
        Some(named.unwrap_or_else(|| self.run_name("requests")))
    }
}

/// Hashes the job as it was stored, so that a release that serializes jobs differently does not replace any instances.
fn identify_build(definition: &Value) -> ReconcileResult<u64> {
    Ok(short_digest(&serde_json::to_vec(&definition["pinned"]["job"]).map_err(internal)?))
}

/// Returns the ledger of `asset` for the time after a migration, which replaces the first of each pair of `definitions`
/// with the second. The instances keep serving.
pub(crate) fn renumber_builds(asset: &Asset, definitions: &[(Value, Value)]) -> ReconcileResult<String> {
    let mut ledger: InstanceLedger = label(asset, LEDGER)?;
    for (before, after) in definitions {
        let (before, after) = (identify_build(before)?, identify_build(after)?);
        let of_instances = ledger.instances.iter_mut().map(|(_, build)| build);
        for build in of_instances
            .chain(&mut ledger.proven)
            .chain(&mut ledger.rejected)
            .filter(|build| **build == before)
        {
            *build = after;
        }
    }
    serde_json::to_string(&ledger).map_err(internal)
}

fn short_digest(bytes: &[u8]) -> u64 {
    Digest::of(bytes).as_bytes()[..6].iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

fn parse_definition(version: &AssetVersion) -> ReconcileResult<Value> {
    serde_json::from_slice(&version.definition).map_err(internal)
}

fn label<T: DeserializeOwned + Default>(asset: &Asset, key: &str) -> ReconcileResult<T> {
    asset
        .labels()
        .get(key)
        .map_or_else(|| Ok(T::default()), |text| serde_json::from_str(text).map_err(internal))
}
