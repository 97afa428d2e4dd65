//! Types for the versions of a model: their definition, their lineage, and the changes that can be made to them.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// A job has a property of this name for each input that is a registered model. The input's name follows, and the value is
/// `NAME:VERSION`.
pub const MODEL_PROPERTY: &str = "tidegate.model.";

/// A version of a model, with the keys of Azure ML's model files. `description`, `tags` and `stage` can change later, and are
/// shown beside the definition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ModelDefinition {
    /// `custom_model`, `mlflow_model` or `triton_model`. By default the first, or the second for a run's directory with `MLmodel`.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// The address of an uploaded directory, `azureml://jobs/RUN/outputs/OUTPUT/paths/PATH`, `runs:/RUN/PATH`, or a logged model as
    /// `models:/m-ID`. Answers have the address of the version's own copy, or none if MLflow's API has registered files that
    /// are stored elsewhere.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The model is the only file of that directory, and jobs get the path of the file.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_file: bool,
    /// What it is for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Tags to set. Others stay.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = Object)]
    pub tags: BTreeMap<String, Value>,
    /// Such as `Production`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stage: Option<String>,
    /// Like tags, but they never change.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = Object)]
    pub properties: BTreeMap<String, Value>,
    /// How libraries load it. Tidegate does not read this.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = Object)]
    pub flavors: BTreeMap<String, Value>,
    /// Only in answers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lineage: Option<ModelLineage>,
}

/// Where a version comes from. It outlasts the run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ModelLineage {
    /// The path that was registered.
    pub source: String,
    /// Where the files are, if Tidegate has none and the source is another version or a logged model.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    /// The name of the run that made the files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run: Option<String>,
    /// That run's command.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// The address of its code, which the version keeps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// Its inputs, as values or addresses. The version does not keep their content.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = Object)]
    pub inputs: BTreeMap<String, Value>,
    /// Its properties, with the git commit and the models among its inputs.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = Object)]
    pub properties: BTreeMap<String, Value>,
    /// The id of the run in MLflow's API.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run_id: Option<String>,
    /// A link to the run, as an MLflow client gave it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run_link: Option<String>,
    /// The id of the logged model in MLflow's API.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub model_id: Option<String>,
}

/// Changes of a version of a model. What is absent stays as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ModelChange {
    /// Aliases that mean this version from now on.
    pub aliases: Vec<String>,
    /// Aliases that it loses.
    pub remove_aliases: Vec<String>,
    /// `None`, `Staging`, `Production` or `Archived`.
    pub stage: Option<String>,
    /// Tags to set. One without a value is removed.
    pub tags: BTreeMap<String, Option<String>>,
    /// What it is for.
    pub description: Option<String>,
}
