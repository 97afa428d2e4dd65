//! Types of the routes of online endpoints.

use crate::model::MODEL_PROPERTY;
use crate::times::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The header that selects a deployment in a request, and that names the deployment in each response.
pub const DEPLOYMENT_HEADER: &str = "azureml-model-deployment";
/// The header that names the model version that has answered. Only the users of the workspace get it, and no key does.
pub const MODEL_HEADER: &str = "tidegate-model";
/// The tag of a run that is an instance of a deployment.
pub const DEPLOYMENT_TAG: &str = "tidegate.deployment";

/// The status of an online endpoint and its deployments, as the responding controller sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EndpointStatus {
    /// The name of the endpoint.
    pub name: String,
    /// The workspace that owns the endpoint.
    pub workspace: String,
    /// The user who created the endpoint. Only this user and operators can change it.
    pub owner: String,
    /// The path to which callers send their requests, at any controller.
    pub scoring_path: String,
    /// Whether callers may authenticate with a key. The token of a contributor always works.
    pub takes_keys: bool,
    /// The IDs of the endpoint's keys. Each key starts with its ID.
    pub keys: Vec<String>,
    /// The percentage of requests that each deployment receives, by deployment name.
    pub traffic: BTreeMap<String, u32>,
    /// The percentage of requests that are copied to each deployment, by deployment name.
    pub mirror_traffic: BTreeMap<String, u32>,
    /// The endpoint's deployments, sorted by name.
    pub deployments: Vec<DeploymentStatus>,
    /// Warnings about deployments that this controller cannot read, and therefore neither lists nor serves.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The status of a deployment and its instances.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeploymentStatus {
    /// The name of the deployment within its endpoint.
    pub name: String,
    /// The deployment's current state.
    pub state: DeploymentState,
    /// The registered model that answers requests, as `NAME:VERSION`. During an update, it is the earlier one until an
    /// instance of the new one is ready. Absent if the deployment has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub model: Option<String>,
    /// The model that was applied last, if it is not the one that answers: it is starting, or has failed to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending_model: Option<String>,
    /// What a rollback would restore. Absent if no earlier version has worked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollback: Option<RollbackTarget>,
    /// The minimum number of instances.
    pub min_instances: u32,
    /// The maximum number of instances.
    pub max_instances: u32,
    /// The instances whose runs have not ended, the oldest first.
    pub instances: Vec<InstanceView>,
    /// The name of the run of the instance that ended most recently.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_run: Option<String>,
    /// The most recent failure since the deployment was applied. Absent if there was none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<DeploymentFailure>,
    /// The data asset that contains the deployment's collected requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub collected_data: Option<String>,
    /// The number of requests that this controller has responded to since it started.
    pub requests: u64,
    /// The number of `requests` whose status was 429, or 500 and above.
    pub errors: u64,
    /// The mean time until the response to a request started, in microseconds.
    pub mean_latency_micros: u64,
    /// The number of requests that are waiting at this controller.
    pub waiting: u32,
    /// Warnings that say why the server has been unable to start or stop instances for a minute or more, or that all
    /// instances share one node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The earlier version of a deployment to which it can roll back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RollbackTarget {
    /// The version of the deployment.
    pub version: String,
    /// Its registered model, as `NAME:VERSION`. Absent if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub model: Option<String>,
}

/// A request to change some settings of a deployment. All others stay as they are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DeploymentChange {
    /// Changes as for `tidegate deploy --set`, such as `model=azureml:pets:2`. The value `null` restores a default.
    pub changes: Vec<String>,
    /// Creates the deployment, with the settings of this other one of its endpoint. The traffic stays as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub like: Option<String>,
}

/// Returns the keys of a deployment's stored `definition`, with the model's pinned version in place of an alias.
pub fn extract_deployment_settings(definition: &Value) -> Value {
    let mut keys = definition.clone();
    let pinned = keys.as_object_mut().and_then(|keys| keys.shift_remove("pinned")).unwrap_or_default();
    if let Some(model) = pinned["job"]["properties"][format!("{MODEL_PROPERTY}model")].as_str() {
        let place = if keys["model"].is_object() { &mut keys["model"]["path"] } else { &mut keys["model"] };
        *place = format!("azureml:{model}").into();
    }
    keys
}

/// The state of a deployment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub enum DeploymentState {
    /// Fewer instances are ready than the deployment needs.
    Starting,
    /// The deployment serves the version that was applied last.
    Ready,
    /// Instances of an earlier version are being replaced.
    Updating,
    /// The deployment has no instances.
    Idle,
    /// The version that was applied last does not start. An earlier version keeps serving, if there is one.
    Failed,
    /// The deployment is being deleted, and its last instances are finishing their requests.
    Deleting,
}

/// An instance of a deployment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct InstanceView {
    /// The name of the instance's run.
    pub run: String,
    /// The instance's state: `Queued`, `Starting`, `Ready`, `NotResponding` or `Stopping`.
    pub state: String,
    /// Whether the instance runs the version that was applied last.
    pub latest: bool,
    /// The registered model of the instance, as `NAME:VERSION`. Absent if it has none, or its version is no longer kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub model: Option<String>,
    /// The number of requests that the instance is processing, or that are waiting for it.
    pub open_requests: u32,
}

/// The reason why an instance of a deployment failed or did not start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeploymentFailure {
    /// The name of the instance's run, whose log has the details. Absent if the run was refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<String>,
    /// A human-readable description of the failure.
    pub reason: String,
    /// The time of the failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<Timestamp>,
}

/// An example request for testing a deployment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ExampleRequest {
    /// The request's JSON body, as a string. Absent unless the deployment serves an MLflow model that has an input
    /// example or a signature.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<String>,
}

/// A request to change an endpoint's traffic. Absent fields are left unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TrafficChange {
    /// The percentage of requests that each deployment receives, by deployment name. The sum must be 100 or 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub traffic: Option<BTreeMap<String, u32>>,
    /// The percentage of requests that are copied to each deployment, by deployment name. Responses to the copies are
    /// discarded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror_traffic: Option<BTreeMap<String, u32>>,
}

/// A new key of an endpoint. The server keeps only its digest.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EndpointKey {
    /// The ID of the key, which is needed to revoke it.
    pub id: String,
    /// The secret key, which callers send as `Authorization: Bearer KEY`.
    pub key: String,
}
