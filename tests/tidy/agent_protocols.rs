//! Checks that each job key which the agents of the last release would refuse says so. The scheduler then keeps such jobs
//! off them.

use std::collections::BTreeSet;

use tidegate_spec::{JOB_KEYS, JobKey, KeyMap};
use tidegate_transport::config::PROTOCOL;

use crate::{refuse, tree};

/// The keys of 0.4.0 that no record has, because the OpenAPI document leaves them out. A later key of this kind stays
/// out of this list until it is released.
const UNRECORDED: &str = "inputs.path_on_compute inputs.datastore environment.$schema environment.datastore \
    environment.inference_config environment.auto_delete_setting resources.locations resources.properties \
    distribution.address services.type services.port services.nodes services.properties services.log_dir \
    tidegate.slurm.ntasks tidegate.slurm.ntasks_per_node tidegate.slurm.cpus_per_task tidegate.slurm.gpus_per_task \
    tidegate.slurm.output tidegate.slurm.error tidegate.slurm.append tidegate.slurm.chdir tidegate.slurm.arguments \
    tidegate.slurm.exclusive tidegate.slurm.signal tidegate.slurm.constraint tidegate.slurm.verbatim \
    tidegate.slurm.script_input tidegate.mounts.shell tidegate.data \
    environment.inference_config.liveness_route environment.inference_config.readiness_route \
    environment.inference_config.scoring_route environment.inference_config.liveness_route.port \
    environment.inference_config.liveness_route.path environment.inference_config.readiness_route.port \
    environment.inference_config.readiness_route.path environment.inference_config.scoring_route.port \
    environment.inference_config.scoring_route.path";

/// Returns the keys in the schemas of the last release, each as `SCHEMA.KEY`.
fn read_released_keys() -> BTreeSet<String> {
    let read = |path: &str| std::fs::read_to_string(tree::root().join(path)).unwrap();
    let releases = read("RELEASES");
    let routes = read(&format!("tests/releases/records/{}/routes.txt", releases.lines().last().unwrap()));
    let (mut keys, mut schema) = (BTreeSet::new(), "");
    for line in routes.lines() {
        if let Some((key, _)) = line.strip_prefix("  $.").and_then(|rest| rest.split_once(' ')) {
            keys.insert(format!("{schema}.{key}"));
        } else if !line.starts_with(' ') {
            schema = line.strip_prefix("schema ").unwrap_or_default();
        }
    }
    keys
}

/// Lists the keys that nodes see, each with its path and with whether the last release knows it.
fn list_keys(map: &KeyMap, above: &str, released: &BTreeSet<String>) -> Vec<(String, &'static JobKey, bool)> {
    let mut keys = Vec::new();
    for key in map.keys().filter(|key| key.effect.is_stored()) {
        let path = format!("{above}{}", key.name);
        let is_known = map.schema.is_some_and(|schema| released.contains(&format!("{schema}.{}", key.name)))
            || UNRECORDED.split_whitespace().any(|known| known == path);
        if let Some(inner) = key.shape.inner_keys().filter(|_| is_known) {
            keys.extend(list_keys(inner, &format!("{path}."), released));
        }
        keys.push((path, key, is_known));
    }
    keys
}

#[test]
fn each_new_job_key_names_the_protocol_of_the_agents_that_know_it() {
    let keys = list_keys(JOB_KEYS, "", &read_released_keys());
    let is_released = keys.iter().any(|(_, key, is_known)| *is_known && key.protocol == PROTOCOL);
    let wrong =
        keys.into_iter().filter(|(_, key, is_known)| !is_known && (is_released || key.protocol != PROTOCOL));
    refuse(
        "a job with a key that the last release does not know starts only on agents that know it",
        "Give the key `protocol = N`, where N is PROTOCOL in transport/src/config.rs. First increase that if it is released.",
        &wrong.map(|(path, ..)| path).collect::<Vec<_>>(),
    );
}
