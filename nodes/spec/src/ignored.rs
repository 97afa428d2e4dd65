//! Names valid keys that are read and have no effect, so that a client can warn about them.

use crate::error::{SpecError, SpecProblem};
use crate::job::{CommandJob, CondaFile, EnvironmentRef};

/// The keys of a job that have no effect, each as an error at its key. Only an environment has such keys: nodes look it up
/// by its names, and never build it.
pub fn ignored(job: &CommandJob) -> Vec<SpecError> {
    let EnvironmentRef::Inline(environment) = &job.environment else { return Vec::new() };
    let is_windows = environment.os_type.as_deref() == Some("windows");
    let keys = [
        ("build", environment.build.is_some(), "no image is built"),
        (
            "conda_file",
            matches!(environment.conda_file, Some(CondaFile::Path(_))),
            "no environment is made from it",
        ),
        ("os_type", is_windows, "runs use the system of the node"),
        ("datastore", environment.datastore.is_some(), "no file of an environment is uploaded"),
        ("inference_config", environment.inference_config.is_some(), "only deployments serve requests"),
        ("auto_delete_setting", environment.auto_delete_setting.is_some(), "no environment is deleted"),
    ];
    let given = keys.into_iter().filter(|(_, is_given, _)| *is_given);
    given
        .map(|(key, _, why)| {
            job.source_map.error(&format!("environment.{key}"), SpecProblem::NoEffect { why })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Document, read_file, read_str};

    fn warnings(document: Result<Document, SpecError>) -> Vec<String> {
        match document.unwrap() {
            Document::Command(job) => ignored(&job).iter().map(ToString::to_string).collect(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn keys_without_effect_are_named_with_their_line() {
        let text = "command: x\nenvironment:\n  build: {path: .}\n  datastore: d\n  inference_config:\n    \
                    liveness_route: &r {port: 1, path: /}\n    scoring_route: *r\n    readiness_route: *r\n  \
                    auto_delete_setting: {condition: created_greater_than, value: 1d}\n";
        let found = warnings(read_str(text, "f.yml", "/"));
        assert_eq!(
            found,
            [
                "f.yml:3:3: environment.build: has no effect here: no image is built",
                "f.yml:4:3: environment.datastore: has no effect here: no file of an environment is uploaded",
                "f.yml:5:3: environment.inference_config: has no effect here: only deployments serve requests",
                "f.yml:9:3: environment.auto_delete_setting: has no effect here: no environment is deleted",
            ]
        );
        let text = "command: x\nenvironment: {image: i, os_type: linux, conda_file: {name: n}}\n";
        assert_eq!(warnings(read_str(text, "f.yml", "/")), Vec::<String>::new());
        assert_eq!(warnings(read_str("command: x\n", "f.yml", "/")), Vec::<String>::new());
    }

    #[test]
    fn a_key_in_another_file_has_the_line_of_the_reference() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("env.yml"), "image: i\nconda_file: conda.yml\n").unwrap();
        let job = folder.path().join("job.yml");
        std::fs::write(&job, "command: x\nenvironment: file:env.yml\n").unwrap();
        let found = warnings(read_file(&job));
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].contains("job.yml:2:1: environment.conda_file: has no effect"), "{found:?}");
    }
}
