//! What a kind of asset must implement. All else is written once for all kinds.

use crate::error::AdmissionError;
use crate::reference::ContentReference;
use serde::Serialize;
use serde_json::Value;
use tidegate_scheduler::asset::AssetKind;
use utoipa::ToSchema;
use utoipa::openapi::{RefOr, Schema};

/// The definition of one kind of asset. Its schema describes it in OpenAPI.
pub(crate) trait Definition: ToSchema {
    /// The kind's row in the core's table.
    const KIND: AssetKind;

    /// Checks a definition as a client sent it. It must be complete, because nodes have no files of the client's machine.
    /// The keys of errors begin with `definition`.
    fn check(definition: &Value) -> Result<CheckedDefinition, AdmissionError>;
}

/// A definition as it is stored.
pub(crate) struct CheckedDefinition {
    /// JSON without name and version. Equal definitions must have equal bytes, or each repetition would add a version.
    pub(crate) text: Vec<u8>,
    /// The content that it names. The store keeps it, and the workspace may read it.
    pub(crate) references: Vec<ContentReference>,
}

impl CheckedDefinition {
    pub(crate) fn new(
        definition: &impl Serialize,
        references: Vec<ContentReference>,
    ) -> Result<Self, AdmissionError> {
        Ok(CheckedDefinition {
            text: serde_json::to_vec(definition).map_err(AdmissionError::internal)?,
            references,
        })
    }
}

/// A kind of asset that the server accepts.
#[derive(Clone, Copy)]
pub struct AdmittedKind {
    /// Its name, role and limits.
    pub rules: AssetKind,
    /// The schema of its definitions.
    pub schema: fn() -> RefOr<Schema>,
    /// Adds the schemas that `schema` refers to.
    pub schemas: fn(&mut Vec<(String, RefOr<Schema>)>),
    pub(crate) check: fn(&Value) -> Result<CheckedDefinition, AdmissionError>,
}

impl AdmittedKind {
    /// MLflow's routes add versions of this kind too.
    pub const MODEL: AdmittedKind = AdmittedKind::of::<tidegate_api::ModelDefinition>();

    /// The leader adds versions of this kind for the outputs of runs.
    pub const DATA: AdmittedKind = AdmittedKind::of::<tidegate_api::DataDefinition>();

    pub(crate) const fn of<D: Definition>() -> AdmittedKind {
        AdmittedKind { rules: D::KIND, schema: D::schema, schemas: D::schemas, check: D::check }
    }
}
