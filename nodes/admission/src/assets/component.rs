//! Components that pipelines can name.

use super::kind::{CheckedDefinition, Definition};
use crate::error::{AdmissionError, AdmissionFault};
use crate::reference::references_of_any;
use serde_json::Value;
use tidegate_scheduler::asset::AssetKind;
use tidegate_spec::PipelineDocument;
use utoipa::ToSchema;

/// The keys of Azure ML's file of a command component or a pipeline component, with content addresses in place of local paths.
/// A step names it as `component: azureml:NAME:VERSION` or `azureml:NAME@latest`.
#[derive(ToSchema)]
#[schema(value_type = Object)]
#[expect(dead_code, reason = "only its schema is used; the reader of pipelines checks the keys")]
pub(crate) struct Component(Value);

impl Definition for Component {
    const KIND: AssetKind = AssetKind::COMPONENT;

    fn check(definition: &Value) -> Result<CheckedDefinition, AdmissionError> {
        let Some(mut keys) = definition.as_object().cloned() else {
            return Err(AdmissionError::new(
                AdmissionFault::NoDefinition("`command` or `jobs`"),
                "definition",
            ));
        };
        keys.retain(|key, _| !["$schema", "name", "version"].contains(&key.as_str()));
        let document = PipelineDocument::from_json(keys.into());
        let wrong = |error| AdmissionFault::Spec { prefix: "definition.", errors: vec![error] };
        document.check_component().map_err(wrong)?;
        CheckedDefinition::new(&document.json, references_of_any(&document.json, "definition")?)
    }
}
