//! Admits versions of assets, and lists their kinds.

mod batch;
mod component;
pub(crate) mod data;
mod endpoint;
pub(crate) mod environment;
pub(crate) mod kind;
pub mod model;
mod schedule;
mod webhook;

pub use kind::AdmittedKind;

use crate::admission::Admission;
use crate::error::AdmissionError;
use crate::passwords::check_passwords;
use crate::reference::ContentReference;
use crate::submissions::SubmitPurpose;
use tidegate_api::{AssetPut, WebhookDefinition};
use tidegate_scheduler::asset::KeptBlob;
use tidegate_scheduler::command::AssetChange;

/// Every kind that has routes.
pub const KINDS: &[AdmittedKind] = &[
    AdmittedKind::of::<environment::Environment>(),
    AdmittedKind::of::<WebhookDefinition>(),
    AdmittedKind::of::<data::Datastore>(),
    AdmittedKind::DATA,
    AdmittedKind::MODEL,
    AdmittedKind::of::<component::Component>(),
    AdmittedKind::of::<endpoint::OnlineEndpoint>(),
    AdmittedKind::of::<endpoint::OnlineDeployment>(),
    AdmittedKind::of::<tidegate_api::ScheduleDefinition>(),
    AdmittedKind::of::<tidegate_api::BatchEndpointDefinition>(),
    AdmittedKind::of::<tidegate_api::BatchDeploymentDefinition>(),
];

impl Admission {
    /// Checks a new version, and protects its content until the change is made. Only the core can still refuse the result. A
    /// dry run comes before the upload, so it does not look for the content.
    pub async fn admit_asset(
        &self,
        user: &str,
        kind: &AdmittedKind,
        wanted: AssetPut,
        purpose: SubmitPurpose,
    ) -> Result<AssetChange, AdmissionError> {
        check_passwords(&wanted.definition, "definition")?;
        let checked = (kind.check)(&wanted.definition)?;
        if purpose == SubmitPurpose::Run {
            for reference in &checked.references {
                self.check_content(user, reference).await?;
            }
        }
        let blobs = checked.references.iter().map(kept_blob).collect();
        Ok(AssetChange::Put { version: wanted.version, definition: checked.text, blobs })
    }
}

fn kept_blob(reference: &ContentReference) -> KeptBlob {
    let content = reference.digest.into();
    if reference.tree { KeptBlob::Folder(content) } else { KeptBlob::File(content) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_scheduler::asset::AssetKind;

    #[test]
    fn every_kind_of_the_core_is_admitted() {
        assert_eq!(KINDS.iter().map(|kind| kind.rules).collect::<Vec<_>>(), AssetKind::ALL);
    }
}
