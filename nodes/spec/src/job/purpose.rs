//! What a run is for, as its submitter declares it.
//!
//! The purpose is stored as a property, and not under a key of its own: controllers and nodes of earlier releases reject
//! unknown keys, but accept any property. A job that declares none keeps its stored form, and so its digest.

use serde::{Deserialize, Serialize};

use super::CommandJob;

const PURPOSE_PROPERTY: &str = "tidegate.purpose";

/// Decides whether a run is expected to advance by itself. Agents store the names of the variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunPurpose {
    /// A command that should advance without outside input.
    Batch,
    /// A notebook or a similar session. It never stalls, but its GPUs may idle.
    Interactive,
    /// An instance of a deployment, which is not watched at all.
    Endpoint,
}

impl RunPurpose {
    const ALL: [Self; 3] = [Self::Batch, Self::Interactive, Self::Endpoint];

    const fn name(self) -> &'static str {
        match self {
            Self::Batch => "batch",
            Self::Interactive => "interactive",
            Self::Endpoint => "endpoint",
        }
    }
}

/// The property has a value that names no purpose. Earlier releases accepted any value, so the job remains valid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the property `{PURPOSE_PROPERTY}` is ignored, because {0:?} is not `batch`, `interactive` or `endpoint`"
)]
pub struct UnknownPurpose(String);

impl CommandJob {
    /// Returns the purpose that the submitter has declared, if any.
    ///
    /// # Errors
    /// When the declared value names no purpose.
    pub fn purpose(&self) -> Result<Option<RunPurpose>, UnknownPurpose> {
        let Some(Some(name)) = self.properties.get(PURPOSE_PROPERTY) else { return Ok(None) };
        let purpose = RunPurpose::ALL.into_iter().find(|purpose| purpose.name() == name);
        purpose.map(Some).ok_or_else(|| UnknownPurpose(name.chars().take(80).collect()))
    }

    pub fn set_purpose(&mut self, purpose: RunPurpose) {
        self.set_property(PURPOSE_PROPERTY, purpose.name());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_purpose_adds_only_a_property_to_the_stored_job() {
        let plain = CommandJob::from_json(&json!({"command": "true"})).unwrap();
        assert_eq!(plain.purpose(), Ok(None));
        for (purpose, name) in RunPurpose::ALL.into_iter().zip(["batch", "interactive", "endpoint"]) {
            let mut job = plain.clone();
            job.set_purpose(purpose);
            let mut expected = json!(plain);
            expected["properties"] = json!({"tidegate.purpose": name});
            assert_eq!(json!(job), expected);
            assert_eq!(CommandJob::from_json(&expected).unwrap().purpose(), Ok(Some(purpose)));
        }
    }
}
