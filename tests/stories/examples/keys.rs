//! Together the examples use every supported key.

use std::{collections::BTreeSet, fs};

use serde_json::Value;
use tidegate_spec::{POOL_SETTINGS, SpecProblem, read_str};

use crate::examples::{files, refused};

/// An unknown key: the error about it lists all valid keys.
const PROBE: &str = "no-such-key-anywhere";

/// The maps of a job whose keys are checked, each with a job that has the unknown key there.
const JOB_PLACES: [(&str, &str); 9] = [
    ("", "PROBE: 1"),
    ("resources", "resources: {PROBE: 1}"),
    ("limits", "limits: {PROBE: 1}"),
    ("queue_settings", "queue_settings: {PROBE: 1}"),
    ("tidegate", "tidegate: {PROBE: 1}"),
    ("distribution", "distribution: {type: pytorch, PROBE: 1}"),
    ("inputs", "inputs: {a: {path: x, PROBE: 1}}"),
    ("outputs", "outputs: {a: {PROBE: 1}}"),
    ("environment", "environment: {image: x, PROBE: 1}"),
];

/// All keys that are valid at the place of the unknown key.
fn known(text: &str) -> BTreeSet<String> {
    let text = text.replace("PROBE", PROBE);
    let error = read_str(&text, "f.yml", "/").expect_err("the key is unknown, so reading must fail");
    match error.problem() {
        SpecProblem::UnknownKey { known, .. } => known.iter().map(|key| (*key).to_owned()).collect(),
        other => panic!("{text}: {other}"),
    }
}

/// The client fills in these keys: from a `pyproject.toml` or a list of packages, from another run, and from the code's folder.
const FILLED_IN: [(&str, &str); 6] = [
    ("environment", "project"),
    ("environment", "files"),
    ("tidegate", "checkpoints"),
    ("tidegate", "code_times"),
    ("tidegate", "omit_paths"),
    ("tidegate", "whole_array"),
];

/// Keys of `tidegate` that need a datastore, which the cluster of the examples has not. docs/guides/data.md shows them.
const OF_DATASTORES: [&str; 4] = ["mounts", "data_timeout", "checkpoint_store", "checkpoint_shared"];

/// The translations of Batch AI's and Spark's files write these keys, and have their own examples.
const TRANSLATED: [(&str, &str); 2] = [("tidegate", "own_mpirun"), ("distribution", "conf")];

/// All keys of a job that can be read at one of `JOB_PLACES`, also those that are not supported yet.
pub(crate) fn of_jobs(place: &str) -> BTreeSet<String> {
    let probe = JOB_PLACES.iter().find(|(name, _)| *name == place).map_or("PROBE: 1", |(_, probe)| probe);
    let rest = if place == "environment" { "" } else { "environment: host\n" };
    known(&format!("command: x\n{rest}{probe}\n"))
}

/// All keys that the examples use at a place.
fn collect_keys(documents: &[Value], place: &str) -> BTreeSet<String> {
    let maps = documents.iter().filter_map(|document| match place {
        "" => Some(vec![document]),
        // The keys of these maps are names chosen by the user.
        "inputs" | "outputs" => Some(document[place].as_object()?.values().collect()),
        _ => Some(vec![&document[place]]),
    });
    let objects = maps.flatten().filter_map(Value::as_object);
    objects.flat_map(|map| map.keys().cloned()).collect()
}

/// All examples of pools, or all examples of jobs.
fn documents(pools: bool) -> Vec<Value> {
    let texts =
        files::all().into_iter().map(|path| fs::read_to_string(path).expect("the example can be read"));
    let all = texts.map(|text| serde_saphyr::from_str::<Value>(&text).expect("the example is valid YAML"));
    all.filter(|document| (document["type"] == "amlcompute") == pools).collect()
}

#[test]
fn the_examples_use_every_job_key() {
    let documents = documents(false);
    let mut missing = Vec::new();
    for (place, _) in JOB_PLACES {
        let used = collect_keys(&documents, place);
        for key in of_jobs(place) {
            if !refused::is_refused(place, &key)
                && !used.contains(&key)
                && !OF_DATASTORES.contains(&key.as_str())
                && !TRANSLATED.contains(&(place, key.as_str()))
                && !FILLED_IN.contains(&(place, key.as_str()))
            {
                missing.push(format!("{place}.{key}"));
            }
        }
    }
    assert!(missing.is_empty(), "no job file in examples/ uses {}", missing.join(", "));
}

#[test]
fn the_examples_use_every_pool_key() {
    let used = collect_keys(&documents(true), "");
    let known = known("type: amlcompute\nname: p\nPROBE: 1\n");
    let missing: Vec<&String> = known
        .iter()
        .filter(|key| !refused::POOL.iter().any(|(name, _)| name == key) && !used.contains(*key))
        .collect();
    assert!(missing.is_empty(), "no pool file in examples/ uses {missing:?}");
    // Under `tidegate`, only the pool's own keys are checked. The remaining keys belong to the provider.
    let used = collect_keys(&documents(true), "tidegate");
    let missing: Vec<&str> = POOL_SETTINGS
        .into_iter()
        .filter(|key| !used.contains(*key) && !OF_DATASTORES.contains(key))
        .collect();
    assert!(missing.is_empty(), "no pool file in examples/ uses tidegate.{missing:?}");
}
