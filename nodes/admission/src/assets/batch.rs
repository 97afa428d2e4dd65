//! Batch endpoints and their deployments, which keep the content of their jobs.

use super::kind::{CheckedDefinition, Definition};
use crate::error::{AdmissionError, AdmissionFault};
use crate::reference::references_of_any;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tidegate_api::{BatchDeploymentDefinition, BatchEndpointDefinition};
use tidegate_scheduler::asset::AssetKind;
use tidegate_spec::PipelineDocument;

fn typed<T: DeserializeOwned>(definition: &Value) -> Result<T, AdmissionError> {
    T::deserialize(definition)
        .map_err(|error| AdmissionError::new(AdmissionFault::Definition(error.to_string()), "definition"))
}

impl Definition for BatchEndpointDefinition {
    const KIND: AssetKind = AssetKind::BATCH_ENDPOINT;

    fn check(definition: &Value) -> Result<CheckedDefinition, AdmissionError> {
        CheckedDefinition::new(&typed::<Self>(definition)?, Vec::new())
    }
}

impl Definition for BatchDeploymentDefinition {
    const KIND: AssetKind = AssetKind::BATCH_DEPLOYMENT;

    fn check(definition: &Value) -> Result<CheckedDefinition, AdmissionError> {
        let deployment: Self = typed(definition)?;
        let wrong = |error| AdmissionFault::Spec { prefix: "definition.job.", errors: vec![error] };
        PipelineDocument::from_json(deployment.job.clone()).check_deployment().map_err(wrong)?;
        CheckedDefinition::new(&deployment, references_of_any(&deployment.job, "definition.job")?)
    }
}
