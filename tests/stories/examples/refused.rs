//! Keys that can be read but are refused or have no effect, so the examples cannot use them. The test fails as soon as one of
//! them is supported, and then an example must be added.

use tidegate_spec::{
    Document, find_ignored_in_pool, find_unsupported, find_unsupported_in_pool, ignored, read_str,
};

/// Place, key, and a part of a job that is refused or warned of only because of this key.
pub(crate) const JOB: [(&str, &str, &str); 7] = [
    ("services", "ssh_public_keys", "services: {a: {type: ssh, ssh_public_keys: k}}"),
    ("", "identity", "identity: {type: user_identity}"),
    ("resources", "locations", "resources: {locations: [westus]}"),
    ("resources", "properties", "resources: {properties: {a: {b: 1}}}"),
    ("inputs", "path_on_compute", "inputs: {a: {path: x, path_on_compute: /mnt}}"),
    ("inputs", "datastore", "inputs: {a: {path: x, datastore: d}}"),
    ("distribution", "address", "distribution: {type: ray, address: a}"),
];

/// Key, and a part of a pool that is refused or warned of only because of it.
pub(crate) const POOL: [(&str, &str); 6] = [
    ("identity", "identity: {type: system_assigned}"),
    ("ssh_settings", "ssh_settings: {admin_username: u}"),
    ("ssh_public_access_enabled", "ssh_public_access_enabled: true"),
    ("network_settings", "network_settings: {subnet: s}"),
    ("enable_node_public_ip", "enable_node_public_ip: false"),
    ("resource_id", "resource_id: r"),
];

/// Keys of an environment that are accepted but have no effect.
pub(crate) const ENVIRONMENT_WITHOUT_EFFECT: [&str; 4] =
    ["$schema", "datastore", "inference_config", "auto_delete_setting"];

/// Whether a job's key is refused or has no effect.
pub(crate) fn is_refused(place: &str, key: &str) -> bool {
    JOB.iter().any(|(of, name, _)| *of == place && *name == key)
        || (place == "environment" && ENVIRONMENT_WITHOUT_EFFECT.contains(&key))
}

fn findings(text: &str) -> Vec<String> {
    match read_str(text, "f.yml", "/").unwrap_or_else(|error| panic!("{text}: {error}")) {
        Document::Command(job) => {
            [find_unsupported(&job), ignored(&job)].concat().iter().map(ToString::to_string).collect()
        }
        Document::Pool(pool) => [find_unsupported_in_pool(&pool), find_ignored_in_pool(&pool)]
            .concat()
            .iter()
            .map(ToString::to_string)
            .collect(),
        other => other.findings().iter().map(ToString::to_string).collect(),
    }
}

#[test]
fn keys_missing_from_the_examples_are_refused() {
    for (place, key, part) in JOB {
        let found = findings(&format!("command: x\nenvironment: host\n{part}\n"));
        assert_eq!(
            found.len(),
            1,
            "{place}.{key} is supported now: add an example and remove it from this list. {part}"
        );
    }
    for (key, part) in POOL {
        let found = findings(&format!("type: amlcompute\nname: p\n{part}\n"));
        assert_eq!(
            found.len(),
            1,
            "{key} is supported now: add an example and remove it from this list. {part}"
        );
    }
}
