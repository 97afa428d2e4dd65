//! Types of the routes of online endpoints.

use crate::times::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The header of a request that chooses a deployment, and of each answer that names it.
pub const DEPLOYMENT_HEADER: &str = "azureml-model-deployment";
/// The tag of a run that is an instance of a deployment.
pub const DEPLOYMENT_TAG: &str = "tidegate.deployment";

/// An endpoint with its deployments, as the controller that answers sees them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EndpointStatus {
    /// The name of the endpoint.
    pub name: String,
    /// The workspace that has it.
    pub workspace: String,
    /// The user who made it. Only this user and operators change it.
    pub owner: String,
    /// The path to which callers send their requests, at any controller.
    pub scoring_path: String,
    /// Whether callers may have a key. The token of a contributor always works.
    pub takes_keys: bool,
    /// The ids of its keys. A key begins with its id.
    pub keys: Vec<String>,
    /// Percent of the requests by deployment.
    pub traffic: BTreeMap<String, u32>,
    /// Percent of the requests of which a deployment gets a copy.
    pub mirror_traffic: BTreeMap<String, u32>,
    /// Its deployments, by name.
    pub deployments: Vec<DeploymentStatus>,
    /// Names the deployments that this controller cannot read, and therefore neither lists nor serves.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// A deployment with its instances.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeploymentStatus {
    /// Its name within the endpoint.
    pub name: String,
    /// What it does now.
    pub state: DeploymentState,
    /// The registered model as `NAME:VERSION`, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub model: Option<String>,
    /// The fewest instances.
    pub min_instances: u32,
    /// The most instances.
    pub max_instances: u32,
    /// The instances whose runs have not ended, the oldest first.
    pub instances: Vec<InstanceView>,
    /// The run of the instance that ended last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_run: Option<String>,
    /// The last failure since it was applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<DeploymentFailure>,
    /// The data asset with its collected requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub collected_data: Option<String>,
    /// The requests that this controller has answered since its start.
    pub requests: u64,
    /// Those of them with a status of 429, or from 500.
    pub errors: u64,
    /// Their mean time until the answer began, in microseconds.
    pub mean_latency_micros: u64,
    /// The requests that wait at this controller.
    pub waiting: u32,
    /// Why the server has not been able to start or stop its instances for a minute or more, and whether all share a node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// What a deployment does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub enum DeploymentState {
    /// Fewer instances are ready than it needs.
    Starting,
    /// It serves what was applied last.
    Ready,
    /// Instances of an earlier version are being replaced.
    Updating,
    /// It has no instance.
    Idle,
    /// What was applied last does not start. An earlier version serves on, if there is one.
    Failed,
    /// Its last instances finish their requests.
    Deleting,
}

/// An instance of a deployment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct InstanceView {
    /// The run that it is.
    pub run: String,
    /// `Queued`, `Starting`, `Ready`, `NotResponding` or `Stopping`.
    pub state: String,
    /// Whether it executes what was applied last.
    pub latest: bool,
    /// The requests that it computes, or that wait for it.
    pub open_requests: u32,
}

/// Why an instance has not started, or has failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeploymentFailure {
    /// The run, whose log says more. Absent if it was refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<String>,
    /// What happened, as text for people.
    pub reason: String,
    /// When it happened.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<Timestamp>,
}

/// A request with which to try a deployment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ExampleRequest {
    /// The JSON as text. Absent unless the deployment serves an MLflow model that has an input example or a signature.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<String>,
}

/// A change of an endpoint's traffic. What is absent stays as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TrafficChange {
    /// Percent by deployment; together 100, or 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub traffic: Option<BTreeMap<String, u32>>,
    /// Percent of the requests of which a deployment gets a copy. Its answers are dropped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror_traffic: Option<BTreeMap<String, u32>>,
}

/// A new key of an endpoint. The server keeps only its digest.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EndpointKey {
    /// Names the key, to revoke it.
    pub id: String,
    /// Callers send it as `Authorization: Bearer KEY`.
    pub key: String,
}
