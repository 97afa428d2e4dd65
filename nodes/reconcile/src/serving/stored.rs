//! Endpoints and deployments as the state has them: assets, whose labels hold what changes.

use crate::error::{ReconcileResult, internal};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tidegate_api::DeploymentFailure;
use tidegate_scheduler::asset::{AssetKey, AssetKind, LATEST};
use tidegate_scheduler::state::assets::{Asset, AssetVersion};
use tidegate_spec::{CommandJob, DeploymentSpec, EndpointSpec, TrafficShares};
use tidegate_store::Digest;

/// Labels of an endpoint. That of a key goes on with its id, and holds its digest.
pub const TRAFFIC: &str = "traffic";
pub const MIRROR: &str = "mirror_traffic";
pub const KEY: &str = "key.";

/// Labels of a deployment. Only the leader writes its ledger, whose dot leaves the time of the last change as it is.
pub(super) const LEDGER: &str = "instances.ledger";
/// Any controller sets it when a request finds no instance. Only the time of that change counts.
pub const WOKEN: &str = "woken";
pub const DELETED: &str = "deleted";
/// The time of the last failure that a user has answered by applying the deployment again.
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

/// What the server adds to the definition of a deployment.
#[derive(Serialize, Deserialize)]
pub struct PinnedInstance {
    pub job: CommandJob,
    /// The user whose runs the instances are, and when that user was created.
    pub owner: String,
    pub owner_created: Option<u64>,
}

pub struct DeploymentVersion {
    pub version: String,
    /// Identifies the job. Versions that differ only in scale have the same, and so the same instances.
    pub build: u64,
    pub spec: DeploymentSpec,
    pub pinned: PinnedInstance,
}

/// The instances of a deployment, and what has become of earlier ones.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct InstanceLedger {
    /// The end of each run's name, and its build. A run is entered before it is submitted, so none is ever unknown.
    pub instances: Vec<(String, u64)>,
    pub proven: Option<u64>,
    pub rejected: Option<u64>,
    pub failures: u32,
    pub failure: Option<DeploymentFailure>,
    /// In microseconds of the wall clock.
    pub failed_at: u64,
    pub last_run: Option<String>,
}

pub struct StoredDeployment {
    pub key: AssetKey,
    pub asset: Asset,
    pub endpoint: AssetKey,
    pub name: String,
    /// The latest first.
    pub versions: Vec<DeploymentVersion>,
    pub ledger: InstanceLedger,
}

impl StoredDeployment {
    pub(super) fn read(key: &AssetKey, asset: &Asset) -> ReconcileResult<StoredDeployment> {
        let version = |version: &AssetVersion| {
            let keys = parse_definition(version)?;
            let pinned = keys.get("pinned").ok_or_else(|| internal("a deployment has no pinned job"))?;
            // This is the job as it was stored, so a release that writes jobs in another way replaces no instance.
            let stored_job = serde_json::to_vec(&pinned.get("job")).map_err(internal)?;
            let pinned = PinnedInstance::deserialize(pinned).map_err(internal)?;
            let build = short_digest(&stored_job);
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

    /// The last version before the latest that has worked, of another build if there is one: scaling a bad release must not cost
    /// the way back. It is the only earlier version that is kept.
    pub fn previous(&self) -> Option<&DeploymentVersion> {
        let proven = self.ledger.proven?;
        let earlier = &self.versions[1..];
        // Once the latest has worked too, the ledger no longer names the one that was kept.
        let kept = earlier.last().filter(|kept| self.latest().build == proven && kept.build != proven);
        kept.or_else(|| earlier.iter().find(|version| version.build == proven))
    }

    /// Each build spreads by itself, since its instances replace those of the others.
    pub(super) fn spread_group(&self, build: u64) -> u64 {
        short_digest(self.key.name.as_bytes()) ^ build
    }

    pub fn is_rejected(&self) -> bool {
        self.ledger.rejected == Some(self.latest().build)
    }

    /// The version whose settings hold: the latest, unless it was rejected and another has worked.
    pub fn serving(&self) -> &DeploymentVersion {
        self.version_of(self.ledger.proven.filter(|_| self.is_rejected())).unwrap_or(self.latest())
    }

    /// Whether no instance has ever become ready, and one has failed.
    pub fn is_broken(&self) -> bool {
        self.is_rejected() && self.ledger.proven.is_none()
    }

    pub fn is_deleted(&self) -> bool {
        self.asset.labels().contains_key(DELETED)
    }

    pub fn run_name(&self, suffix: &str) -> String {
        format!("{}-{}-{suffix}", self.endpoint.name, self.name)
    }

    /// The data asset with its collected requests, if it collects any.
    pub fn collected_data(&self) -> Option<String> {
        let named = self.serving().spec.collector.as_ref()?.data.clone();
        Some(named.unwrap_or_else(|| self.run_name("requests")))
    }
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
