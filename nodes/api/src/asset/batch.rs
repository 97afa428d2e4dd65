//! Batch endpoints, their deployments, and their invocations.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;

/// A name under which data is scored by one of its deployments.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BatchEndpointDefinition {
    /// What it is for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Tags of the endpoint, not of its runs.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    #[schema(value_type = Object)]
    pub tags: Map<String, Value>,
    /// Properties of the endpoint, not of its runs.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    #[schema(value_type = Object)]
    pub properties: Map<String, Value>,
    /// What an invocation gets unless it asks for something else.
    #[serde(default)]
    pub defaults: BatchDefaults,
}

/// The defaults of a batch endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BatchDefaults {
    /// Without it, the endpoint keeps the one that it has. The first deployment becomes the default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deployment_name: Option<String>,
}

/// A job that lacks only its data. The asset's name is `ENDPOINT.DEPLOYMENT`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BatchDeploymentDefinition {
    /// What it is for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Tags of the deployment, not of its runs.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    #[schema(value_type = Object)]
    pub tags: Map<String, Value>,
    /// Properties of the deployment, not of its runs.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    #[schema(value_type = Object)]
    pub properties: Map<String, Value>,
    /// A parallel job without its input `data`, or a pipeline with a `component` and without inputs.
    #[schema(value_type = Object)]
    pub job: Value,
}

/// A request to score data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BatchInvocation {
    /// The name of the run. The same invocation under the same name is accepted once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Defaults to that of the endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deployment: Option<String>,
    /// As in a job. The deployment of a model has the input `data`.
    #[schema(value_type = Object)]
    pub inputs: Map<String, Value>,
}
