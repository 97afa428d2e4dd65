//! Refuses environments that the nodes of a run would have to make, and cannot.

use crate::error::{AdmissionError, UnusableEnvironment};
use crate::submissions::SubmitPurpose;
use tidegate_spec::{CondaFile, DataPath, EnvironmentRef, ImageName, azure_environment, nearest};

/// Checks an environment that neither the server's table nor the workspace has under a name. `mapped` are the
/// names in that table.
pub(crate) fn check(
    environment: &EnvironmentRef,
    workspace: &str,
    mapped: &[String],
    purpose: SubmitPurpose,
) -> Result<(), AdmissionError> {
    let refuse = |key: &str, error: UnusableEnvironment| {
        Err(AdmissionError::new(error, format!("job.environment.{key}")))
    };
    let inline = match environment {
        EnvironmentRef::Inline(inline) => inline,
        known if azure_environment(known).is_some() => return Ok(()),
        unknown => {
            let name = unknown.lookup_keys().pop().unwrap_or_default();
            let similar = unknown.similar(mapped).map(str::to_owned);
            let error = UnusableEnvironment::Unknown { workspace: workspace.to_owned(), name, similar };
            return Err(AdmissionError::new(error, "job.environment"));
        }
    };
    let missing = |path: &DataPath| UnusableEnvironment::NotSent(path.as_str().to_owned());
    match &inline.conda_file {
        Some(CondaFile::Path(path)) => return refuse("conda_file", missing(path)),
        Some(CondaFile::Inline(content)) if !content.contains_key("dependencies") => {
            let misspelt = content.keys().find(|key| nearest(key, ["dependencies"]).is_some()).cloned();
            return refuse("conda_file", UnusableEnvironment::NoDependencies { misspelt });
        }
        _ => {}
    }
    match (inline.build.as_ref().and_then(|build| build.path.as_ref()), &inline.image) {
        // A local build path is fine in a dry run, which happens before the upload.
        (Some(path @ DataPath::Local(_)), _) if purpose == SubmitPurpose::Run => {
            refuse("build.path", missing(path))
        }
        (_, Some(image)) if !ImageName::parse(image).is_valid() => {
            refuse("image", UnusableEnvironment::ImageName(image.clone()))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use tidegate_spec::CommandJob;

    #[test]
    fn unbuildable_environments_are_refused_with_a_remedy() {
        for (environment, expected) in [
            (json!("azureml:trian"), "no environment trian"),
            (json!({"image": "i", "conda_file": "nope.yml"}), "`nope.yml` was not sent"),
            (json!({"conda_file": {"dependancies": ["x"]}}), "in place of `dependancies`"),
            (json!({"build": {"path": "nope"}}), "`nope` was not sent"),
            (json!({"image": "BB 1"}), "no name of an image"),
            (json!("azureml:AzureML-sklearn-1.5@latest"), "accepted"),
            (json!({"image": "r.io:1/a/b_c:V1.2", "conda_file": {"dependencies": []}}), "accepted"),
        ] {
            let job = CommandJob::from_json(&json!({"command": "x", "environment": environment})).unwrap();
            let message = check(&job.environment, "lab", &[], SubmitPurpose::Run)
                .map_or_else(|error| error.to_string(), |()| "accepted".to_owned());
            assert!(message.contains(expected), "{environment}: {message}");
        }
    }
}
