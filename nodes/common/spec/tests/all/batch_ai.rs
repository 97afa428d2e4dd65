//! What the keys of Batch AI's files become. The stories run them.

use std::os::unix::fs::MetadataExt;

use serde_json::{Value, json};
use tidegate_spec::{BatchAiTranslation, CommandJob, Converted, read_str};

fn job(mut properties: Value) -> Value {
    properties["nodeCount"] = 2.into();
    properties["stdOutErrPathPrefix"] = "$AZ_BATCHAI_MOUNT_ROOT/logs".into();
    json!({"properties": properties})
}

#[test]
fn batch_ai_toolkits_translate_to_launch_commands() {
    for (toolkit, settings, line) in [
        (
            "cntk",
            json!({"configFilePath": "$A/n.cntk", "commandLineArgs": "a=1"}),
            r#"mpi 2 'cntk configFile="$A/n.cntk" a=1'"#,
        ),
        (
            "caffe",
            json!({"configFilePath": "s", "processCount": 1}),
            r#"task '' 0 'caffe train --solver="s"'"#,
        ),
        (
            "chainer",
            json!({"pythonScriptFilePath": "a b.py", "processCount": 8}),
            r#"mpi 8 'python "a b.py"'"#,
        ),
        (
            "pyTorch",
            json!({"pythonScriptFilePath": "t", "communicationBackend": "MPI"}),
            r#"mpi 2 'python "t"'"#,
        ),
        (
            "caffe2",
            json!({"pythonScriptFilePath": "t", "commandLineArgs": null}),
            r#"task -$RANK $RANK 'python "t"'"#,
        ),
        ("tensorFlow", json!({"pythonScriptFilePath": "t"}), "tensorflow 2 1 't'"),
    ] {
        let file = job(json!({format!("{toolkit}Settings"): settings})).to_string();
        let keys = Converted::from_text(&file, "job.json").unwrap().unwrap().keys;
        assert!(keys["command"].as_str().unwrap().ends_with(line), "{}", keys["command"]);
        assert!(read_str(&file, "job.json", "/").unwrap().findings().is_empty());
    }
}

#[test]
fn batch_ai_credentials_are_moved_out_of_the_job_into_secrets() {
    let blobs = json!({"accountName": "a", "containerName": "c", "relativeMountPath": "b", "credentials": {"accountKey": "sesame1"}});
    let registry = json!({"serverUrl": "https://lab.example", "image": "i:1", "credentials": {"username": "u", "password": "sesame2"}});
    let request = job(json!({
        "customMpiSettings": {"commandLine": "true"}, "constraints": {"maxWallClockTime": "1.02:00:00"},
        "mountVolumes": {"azureBlobFileSystems": [blobs]}, "containerSettings": {"imageSourceRegistry": registry, "shmSize": "2g"},
        "secrets": [{"name": "A", "value": "sesame3"}, {"name": "B", "valueSecretReference": {"secretUrl": "https://v/secrets/b/1"}}],
    }));
    let BatchAiTranslation { keys, shown, notes, needs, .. } =
        BatchAiTranslation::from_job(&request, "r", "s").unwrap();
    CommandJob::from_json(&keys).unwrap();
    assert!(!format!("{keys} {shown} {notes:?}").contains("sesame"));
    assert_eq!(
        keys["environment_variables"],
        json!({"A": "${{secrets.batchai.r.A}}", "B": "${{secrets.b}}"})
    );
    assert_eq!(
        (&keys["environment"]["image"], &keys["limits"]["timeout"]),
        (&json!("lab.example/i:1"), &json!(26 * 3600))
    );
    assert_eq!(needs.datastores[0].1["credentials"]["account_key"], "sesame1");
    assert_eq!(needs.login, Some(("registry.lab.example".into(), "u:sesame2".into())));
}

#[test]
fn unsupported_batch_ai_settings_are_refused_at_their_key() {
    let setup = |task| json!({"properties": {"nodeSetup": {"setupTask": task}}});
    for (file, expected) in [
        (job(json!({})), "properties: a job has exactly one of"),
        (job(json!({"pytorchSettings": {}})), "did you mean `pyTorchSettings`?"),
        (
            job(json!({"tensorFlowSettings": {"parameterServerCount": 3}})),
            "parameterServerCount: expected a whole number from 0 to 2",
        ),
        (
            setup(json!({"commandLine": "sh $AZ_BATCHAI_MOUNT_ROOT/a/b"})),
            "commandLine: not supported yet: mounts",
        ),
        (setup(json!({"commandLine": "true", "secrets": [{"name": "A"}]})), "secrets: not supported yet"),
        (
            json!({"properties": {"vmSize": "Standard_D2s_v5", "subnet": {"id": "/s"}}}),
            "subnet: not supported yet",
        ),
        (
            json!({"properties": {"vmSize": "Standard_D2s_v5", "virtualMachineConfiguration": {"imageReference": {}}}}),
            "`tidegate.image`",
        ),
    ] {
        let error = read_str(&file.to_string(), "f.json", "/").unwrap_err().to_string();
        assert!(error.starts_with("f.json:1:") && error.contains(expected), "{error}");
    }
}

#[test]
fn retired_vm_size_is_replaced_with_a_warning() {
    for (size, now) in [
        ("STANDARD_NC6", "Standard_NC6s_v3"),
        ("Standard_NC24rs_v2", "Standard_NC24s_v3"),
        ("Standard_NV12s_v3", "Standard_NV12s_v3"),
    ] {
        let pool = BatchAiTranslation::from_cluster(&json!({"properties": {"vmSize": size}}), "c").unwrap();
        assert_eq!((&pool.keys["size"], pool.notes.is_empty()), (&json!(now), size == now));
    }
}

#[test]
fn edited_file_does_not_overwrite_the_secret_of_a_queued_job() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let write = |value: &str| {
        let keys =
            json!({"customMpiSettings": {"commandLine": "true"}, "secrets": [{"name": "K", "value": value}]});
        std::fs::write(file.path(), job(keys).to_string()).unwrap();
        file.as_file().set_modified(std::time::UNIX_EPOCH).unwrap();
        file.as_file().metadata().map(|metadata| (metadata.ctime(), metadata.ctime_nsec())).unwrap()
    };
    let name = || tidegate_spec::BatchAiNeeds::from_file(file.path()).unwrap().secrets.remove(0).0;
    let written = write("ann");
    let first = name();
    assert_eq!(name(), first);
    // Rewrite the file until its timestamp changes, because two writes within one kernel clock tick get the same time.
    while write("bob") == written {}
    assert_ne!(name(), first);
}
