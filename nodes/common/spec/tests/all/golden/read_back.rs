//! Every request that the Azure ML client sent is read back into what its file says.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::{Value, json};
use tidegate_spec::{
    Document, PipelineDocument, RestKind, RestReference, ScheduleFile, read_file, read_keys, read_rest,
    write_rest,
};

use super::{rows, shared};

const WORKSPACE: &str =
    "/subscriptions/s/resourceGroups/g/providers/Microsoft.MachineLearningServices/workspaces/w";

/// The keys that the client adds to a file, with their values. An empty one stands for a value that it makes up.
const ADDED: &[(&str, &str)] = &[
    ("display_name", ""),
    ("experiment_name", ""),
    ("min_instances", "0"),
    ("max_instances", "4"),
    ("size", "standardds3v2"),
    ("idle_time_before_scale_down", "120"),
    ("tier", "dedicated"),
    ("max_nodes", "1"),
    ("identity.type", "managed"),
    ("identity.type", "useridentity"),
    ("is_deterministic", "true"),
    ("asks_for_reuse", "true"),
    ("log_verbosity", "info"),
    ("auth_mode", "key"),
    ("type", "command"),
    ("type", "urifolder"),
    ("type", "custommodel"),
];
/// The keys of a file that only repeat a default, or that stand in the URL.
const LEFT_OUT: &[(&str, &str)] = &[
    ("name", ""),
    ("version", ""),
    ("endpoint_name", ""),
    ("optional", "false"),
    ("protocol", "https"),
    ("auth_mode", "aadtoken"),
];

/// `None` for the requests that only upload.
fn detect_kind(path: &[&str]) -> Option<RestKind> {
    Some(match path[1..] {
        ["jobs", _] => RestKind::Job,
        ["computes", _] => RestKind::Compute,
        ["components", ..] => RestKind::Component,
        ["schedules", _] => RestKind::Schedule,
        ["environments", ..] => RestKind::Environment,
        ["data", ..] => RestKind::Data,
        ["models", ..] => RestKind::Model,
        ["datastores", _] => RestKind::Datastore,
        ["onlineEndpoints", _] => RestKind::OnlineEndpoint,
        ["onlineEndpoints", _, "deployments", _] => RestKind::OnlineDeployment,
        ["batchEndpoints", _] => RestKind::BatchEndpoint,
        ["codes", ..] | ["datastores", _, "listSecrets"] => return None,
        _ => panic!("{path:?}"),
    })
}

/// The keys of a file, with those of the files that it names.
fn keys_of_file(file: &Path) -> Value {
    let mut keys = match read_file(file) {
        Ok(Document::Pipeline(document) | Document::Component(document)) => document.json,
        Ok(Document::Command(job)) if !job.command.starts_with("spark-submit") => json!(job),
        _ => read_keys(file).unwrap().into(),
    };
    if let Ok(ScheduleFile { job: Some((Document::Pipeline(job), _)), .. }) = ScheduleFile::read(file) {
        keys["create_job"] = job.json;
        keys["create_job"]["experiment_name"].take();
    }
    keys
}

/// Rewrites the values that the client uploads or renames, so that a file and its request can be compared.
fn normalize(keys: &mut Value, folder: &Path) {
    let Some(map) = keys.as_object_mut() else { return };
    map.retain(|key, _| !["$schema", "additional_includes"].contains(&key.as_str()));
    for (key, value) in map {
        match (key.as_str(), value.as_str()) {
            ("code", Some(_)) => *value = json!("code"),
            ("mode", Some("mount")) => *value = json!("rw_mount"),
            // The Azure ML client renames components, and sends no type with a binding.
            ("component", None) => {
                value["name"] = Value::Null;
                value["version"] = Value::Null;
                normalize(value, folder);
            }
            _ if value["mode"].is_null() && value["path"].to_string().contains("${{parent.outputs.") => {
                *value = value["path"].take();
            }
            // This conda file is missing from the examples.
            ("conda_file", _) if value.to_string().contains("pydata") => *value = json!("pydata"),
            ("conda_file", Some(file)) => *value = read_keys(&folder.join(file)).unwrap().into(),
            ("sampling_algorithm", Some(kind)) => *value = json!({"type": kind}),
            ("path", Some(path)) if path.contains("/LocalUpload/") || !path.contains([':', '$']) => {
                *value = json!(folder.join(path).file_name().and_then(|name| name.to_str()));
            }
            _ => normalize(value, folder),
        }
    }
}

/// Each value by its dotted key. A body has numbers as text, and words in another case.
fn leaves(key: &str, value: &Value) -> BTreeMap<String, String> {
    let text = match value {
        Value::Null => return BTreeMap::new(),
        Value::Object(map) => {
            return map.iter().flat_map(|(name, inner)| leaves(&format!("{key}.{name}"), inner)).collect();
        }
        Value::String(text) if key.ends_with("AUTOML_SETTINGS") => {
            return leaves(key, &serde_json::from_str::<Value>(text).unwrap());
        }
        Value::String(text) => text.trim_start_matches("azureml:").to_owned(),
        other => other.to_string(),
    };
    let is_keyword = text.chars().all(|c| c.is_alphanumeric() || "_[]\",".contains(c));
    let text = match text.parse::<f64>() {
        Ok(number) => number.to_string(),
        _ if key.ends_with("start_time") => text.replace('T', " "),
        _ if is_keyword => text.to_lowercase().replace('_', ""),
        _ => text,
    };
    [(key.replace("Imputer", "imputer"), text)].into()
}

/// The client rearranges steps, so a pipeline is compared by the jobs that it compiles to.
fn comparable_leaves(mut keys: Value, folder: &Path) -> BTreeMap<String, String> {
    normalize(&mut keys, folder);
    let job = if keys["create_job"].is_object() { &mut keys["create_job"] } else { &mut keys };
    if job["jobs"].is_object()
        && let Ok(compiled) = PipelineDocument::from_json(job.clone()).compile(&mut |_, _| None)
    {
        job["jobs"] = compiled.plan.steps.iter().map(|step| (step.name.clone(), json!(step))).collect();
    }
    leaves("", &keys)
}

fn differences(file: &BTreeMap<String, String>, read: &BTreeMap<String, String>) -> Vec<String> {
    let is_among = |defaults: &[(&str, &str)], key: &str, value: &str| {
        defaults.iter().any(|(name, default)| {
            key.ends_with(&format!(".{name}")) && (default.is_empty() || *default == value)
        })
    };
    let keys: std::collections::BTreeSet<&String> = file.keys().chain(read.keys()).collect();
    let difference = |key: &String| match (file.get(key), read.get(key)) {
        (None, Some(value)) if is_among(ADDED, key, value) => None,
        (Some(value), None) if is_among(LEFT_OUT, key, value) => None,
        (wanted, got) => (wanted != got).then(|| format!("{key}: {wanted:?}, not {got:?}")),
    };
    keys.into_iter().filter_map(difference).collect()
}

/// What differs after a client has got a resource and put it back.
fn diff_round_trip(kind: RestKind, keys: &Value) -> Vec<String> {
    let again = read_rest(kind, &write_rest(kind, keys, WORKSPACE), &mut |_| None).unwrap().keys;
    let mut wanted = leaves("", keys);
    wanted.retain(|key, _| {
        !["account_key", "sas_token", "admin_password"].iter().any(|secret| key.ends_with(secret))
    });
    differences(&wanted, &leaves("", &again))
        .iter()
        .map(|difference| format!("answer: {difference}"))
        .collect()
}

#[test]
fn recorded_azure_ml_requests_convert_back_to_their_source_files() {
    let Some(azureml) = shared() else { return };
    let mut read = 0;
    let mut compared = 0;
    let mut refused = BTreeMap::new();
    let mut wrong = Vec::new();
    for row in rows(&azureml) {
        let recorded = std::fs::read(azureml.join(format!("golden/{}.json", row.path))).unwrap();
        let recorded: Value = serde_json::from_slice(&recorded).unwrap();
        let mut made = BTreeMap::<String, Value>::new();
        let mut last = None;
        let mut found = Vec::new();
        for request in recorded["requests"].as_array().unwrap() {
            let path: Vec<&str> = request["path"].as_str().unwrap().split('/').collect();
            let Some(kind) = detect_kind(&path) else { continue };
            let reading = read_rest(kind, &request["body"], &mut |reference| match reference {
                RestReference::Environment { name, version } | RestReference::Component { name, version } => {
                    made.get(&format!("azureml:{name}:{version}")).cloned()
                }
                RestReference::Address(address) => made.get(address).cloned(),
                RestReference::Code { .. } => None,
            });
            last = None;
            match reading {
                Ok(reading) => {
                    read += 1;
                    found.extend(reading.warnings.iter().map(ToString::to_string));
                    found.extend(diff_round_trip(kind, &reading.keys));
                    made.insert(
                        format!("azureml:{}:{}", path[2], path[path.len() - 1]),
                        reading.keys.clone(),
                    );
                    // Compare only if the file's own request was recorded. For some files the Azure ML client failed
                    // before that request, and for deployments after it.
                    last = (row.accepted || kind == RestKind::OnlineDeployment).then_some(reading.keys);
                }
                Err(error) => {
                    let message = error.to_string();
                    *refused.entry(message.split('`').nth(1).unwrap_or(&message).to_owned()).or_insert(0) +=
                        1;
                }
            }
        }
        if let Some(keys) = last {
            let file = azureml.join("examples").join(&row.path);
            let [file, keys] = [keys_of_file(&file), keys]
                .map(|document| comparable_leaves(document, file.parent().unwrap()));
            found.extend(differences(&file, &keys));
            compared += 1;
        }
        wrong.extend(found.iter().map(|difference| format!("{}: {difference}", row.path)));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    let by_name = json!({"FineTuning": 6, "ImportData": 1, "SynapseSpark": 2, "TextClassification": 1, 
        "TextClassificationMultilabel": 1, "TextNER": 1});
    assert_eq!((read, compared, json!(refused)), (312, 171, by_name));
}
