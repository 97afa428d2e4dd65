//! Finds valid keys that are read and have no effect, so that a client can warn about them.

use crate::diagnostics::error::{SpecError, SpecProblem};
use crate::job::{CommandJob, EnvironmentRef, JobIdentityKind};
use crate::pool::{PoolIdentityKind, PoolSpec};

pub(crate) const NO_IDENTITY: &str = "data is read with the credentials of its datastore; a program gets others as \
                                      `${{secrets.NAME}}`, or on a rented VM from the account's `vm_identity`";
pub(crate) const NO_LOGIN: &str = "`tidegate run exec` and `tidegate ssh-config` enter a run without a key; a rented VM gets the account's `ssh_key`";

/// Returns an error for each key of `job` that has no effect.
pub fn ignored(job: &CommandJob) -> Vec<SpecError> {
    [find_ignored_environment(job), find_ignored_access(job), job.find_ignored_range_keys()].concat()
}

/// Returns an error for each key of `pool` that has no effect.
pub fn find_ignored_in_pool(pool: &PoolSpec) -> Vec<SpecError> {
    let keys = [
        (
            "identity",
            pool.identity.as_ref().is_some_and(|identity| identity.kind != PoolIdentityKind::None),
            NO_IDENTITY,
        ),
        ("ssh_settings", pool.ssh_settings.is_some(), NO_LOGIN),
        ("ssh_public_access_enabled", pool.ssh_public_access_enabled == Some(true), NO_LOGIN),
    ];
    let given = keys.into_iter().filter_map(|(key, is_given, why)| is_given.then_some((key, why)));
    let all = given.chain(pool.unused.iter().copied());
    let durations = pool.source_map.bare_durations.clone();
    all.map(|(key, why)| pool.source_map.error(key, SpecProblem::NoEffect { why })).chain(durations).collect()
}

/// Returns an error for each key that was dropped when `job` was read, because only earlier releases had it.
pub fn find_removed_keys(job: &CommandJob) -> Vec<SpecError> {
    let why = "every run behaves as if it were `true`; remove this key";
    let describe = |key| job.source_map.error(&format!("tidegate.{key}"), SpecProblem::NoEffect { why });
    job.source_map.removed.iter().map(describe).collect()
}

/// Returns an error for each identity and SSH key of `job`, which have no effect. The identity `aml_token` is not
/// reported: every run has a token with which it logs to its workspace.
pub(crate) fn find_ignored_access(job: &CommandJob) -> Vec<SpecError> {
    let identity = job.identity.iter().filter(|identity| identity.kind != JobIdentityKind::AmlToken);
    let services = job.services.iter().flatten().filter(|(_, service)| service.ssh_public_keys.is_some());
    let keys = services.map(|(name, _)| (format!("services.{name}.ssh_public_keys"), NO_LOGIN));
    let all = identity.map(|_| ("identity".to_owned(), NO_IDENTITY)).chain(keys);
    all.map(|(key, why)| job.source_map.error(&key, SpecProblem::NoEffect { why })).collect()
}

/// Returns an error for each key of an inline environment that has no effect.
fn find_ignored_environment(job: &CommandJob) -> Vec<SpecError> {
    let EnvironmentRef::Inline(environment) = &job.environment else { return Vec::new() };
    let keys = [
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

    fn collect_warnings(document: Result<Document, SpecError>) -> Vec<String> {
        match document.unwrap() {
            Document::Command(job) => ignored(&job).iter().map(ToString::to_string).collect(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn ignored_keys_are_reported_with_their_line() {
        let text = "command: x\nenvironment:\n  build: {path: .}\n  datastore: d\n  inference_config:\n    \
                    liveness_route: &r {port: 1, path: /}\n    scoring_route: *r\n    readiness_route: *r\n  \
                    auto_delete_setting: {condition: created_greater_than, value: 1d}\n";
        let found = collect_warnings(read_str(text, "f.yml", "/"));
        assert_eq!(
            found,
            [
                "f.yml:4:3: environment.datastore: has no effect here: no file of an environment is uploaded",
                "f.yml:5:3: environment.inference_config: has no effect here: only deployments serve requests",
                "f.yml:9:3: environment.auto_delete_setting: has no effect here: no environment is deleted",
            ]
        );
        let text = "command: x\nenvironment: {image: i, os_type: linux, conda_file: {name: n}}\n";
        assert_eq!(collect_warnings(read_str(text, "f.yml", "/")), Vec::<String>::new());
        assert_eq!(collect_warnings(read_str("command: x\n", "f.yml", "/")), Vec::<String>::new());
    }

    fn keys(warnings: &[SpecError]) -> Vec<String> {
        warnings
            .iter()
            .map(|warning| warning.to_string().split(": has no effect").next().unwrap().to_owned())
            .collect()
    }

    #[test]
    fn identities_of_pipelines_and_steps_get_a_warning() {
        let text = "identity: {type: managed}\njobs:\n  a: {command: x, identity: {type: user_identity}}\n  \
                    b: {command: x, identity: {type: aml_token}}\n";
        let Ok(Document::Pipeline(pipeline)) = read_str(text, "f", "/") else { panic!("no pipeline") };
        assert_eq!(keys(&pipeline.check_alone().unwrap()), ["f:1:1: identity", "f:3:19: jobs.a.identity"]);
    }

    #[test]
    fn compute_instance_becomes_a_single_node_pool() {
        let text = "type: computeinstance\nname: c\nidle_time_before_shutdown_minutes: 30\nenable_sso: no\n\
                    ssh_settings: {ssh_key_value: k}\n";
        let Ok(Document::Pool(pool)) = read_str(text, "f", "/") else { panic!("no pool") };
        assert_eq!(
            (pool.min_instances(), pool.max_instances(), pool.idle_time_before_scale_down()),
            (0, 1, 1800)
        );
        assert_eq!(keys(&find_ignored_in_pool(&pool)), ["f:5:1: ssh_settings", "f:4:1: enable_sso"]);
        assert!(read_str(&format!("{text}setup_scripts: {{}}"), "f", "/").unwrap_err().is_unsupported());
    }

    #[test]
    fn warning_in_an_included_file_points_at_the_referencing_line() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("env.yml"), "image: i\ndatastore: d\n").unwrap();
        let job = folder.path().join("job.yml");
        std::fs::write(&job, "command: x\nenvironment: file:env.yml\n").unwrap();
        let found = collect_warnings(read_file(&job));
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].contains("job.yml:2:1: environment.datastore: has no effect"), "{found:?}");
    }
}
