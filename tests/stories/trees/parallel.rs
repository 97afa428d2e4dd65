//! Parallel steps under faults, and batch endpoints.

use std::fs;

use anyhow::{Context, Result};
use serde_json::{Value, json};
use tidegate_tests::{Replicas, TestCluster, find_shared_folder, wait};

use crate::{azure::stand_ins, data::run_line};

/// Notes each file that it begins. It waits before the last quarter of them, until the file `go` exists.
const SQUARES: &str = "
import os, sys, time
def run(paths):
    name, tally = os.path.basename(paths[0]), os.environ['TALLY']
    with open(tally + '/begun', 'a') as begun:
        begun.write(name + '\\n')
    while name >= '150' and not os.path.exists(tally + '/go'):
        time.sleep(0.02)
    with open(sys.argv[1] + '/' + name, 'w') as note:
        note.write(name)
    return [int(line) ** 2 for line in open(paths[0])]
";

#[test]
fn the_parallel_example_runs_and_is_reused() -> Result<()> {
    let cluster = TestCluster::up()?;
    let file = crate::examples::files::folder().join("batch/score.yml").display().to_string();
    for (name, how) in [("a", "all steps completed"), ("b", "all steps were reused")] {
        cluster.tidegate(["submit", &file, "--name", name, "--reuse", "--wait"])?.succeeded()?;
        assert_eq!(cluster.run(name)?["result"], format!("{how}; 3 items read, 3 scored, 0 failed"));
    }
    let failed =
        cluster.tidegate(["submit", &file, "--set", "task.entry_script=lost.py", "--wait"])?.ended_with(1)?;
    assert!(failed.to_string().contains("shard 0: the code has no Python file lost.py"), "{failed}");
    Ok(())
}

/// Notes each file that it begins. Until the file `mended` exists, it fails for `b`, and returns no row for `c`.
const FRAGILE: &str = "
import os
def run(paths):
    name, tally = os.path.basename(paths[0]), os.environ['TALLY']
    with open(tally + '/begun', 'a') as begun:
        begun.write(name)
    if name in 'bc' and not os.path.exists(tally + '/mended'):
        return {'c': []}[name]
    return [name]
";

#[test]
fn a_job_with_failed_items_fails_with_its_rows_and_a_retry_scores_the_rest() -> Result<()> {
    let cluster = TestCluster::up()?;
    let home = cluster.home();
    home.write("src/score.py", FRAGILE)?;
    for name in ["a", "b", "c", "d", "e"] {
        home.write(&format!("in/{name}"), "")?;
    }
    let job = json!({
        "type": "parallel", "resources": {"instance_count": 3, "cpus": 1}, "mini_batch_size": 1,
        "inputs": {"files": {"path": "in"}}, "input_data": "${{inputs.files}}", "outputs": {"o": {}},
        "environment_variables": {"TALLY": home.path()}, "settings": {"continue_on_step_failure": false},
        "task": {"code": "src", "entry_script": "score.py", "append_row_to": "${{outputs.o}}/rows"},
    });
    home.write("job.yml", job.to_string())?;
    let read_rows = |folder: &str| {
        run_line(&cluster, &format!("run download p --out {folder}"))?.succeeded()?;
        anyhow::Ok(fs::read_to_string(home.path().join(folder).join("named/o/rows"))?)
    };

    let failed = run_line(&cluster, "submit job.yml --name p --wait")?.ended_with(1)?;
    assert!(failed.stderr.contains("5 items read, 3 scored, 2 failed"), "{failed}");
    assert_eq!(read_rows("partial")?, "a\nd\ne\n");
    run_line(&cluster, "submit job.yml --set error_threshold=2 --wait")?.succeeded()?;
    run_line(&cluster, "run retry p")?.succeeded()?;
    assert_eq!(cluster.wait_for_end_of("p")?, "Failed");

    home.write("mended", "")?;
    home.write("begun", "")?;
    run_line(&cluster, "run retry p")?.succeeded()?;
    assert_eq!(cluster.wait_for_end_of("p")?, "Completed");
    assert_eq!(read_rows("whole")?, "a\nb\nc\nd\ne\n");
    let begun = fs::read_to_string(home.path().join("begun"))?;
    assert!(begun == "bc" || begun == "cb", "{begun}");
    Ok(())
}

const PREFIXES: &str = "
import os
def run(paths):
    word = open(os.environ['AZUREML_MODEL_DIR'] + '/model/word').read()
    return [word + open(path).read() for path in paths]
";

#[test]
fn a_batch_endpoint_uses_the_versions_pinned_when_its_deployment_was_applied() -> Result<()> {
    let cluster = TestCluster::up()?;
    let home = cluster.home();
    let run_stdout = |line: &str| anyhow::Ok(run_line(&cluster, line)?.succeeded()?.stdout);
    let refused = |line: &str, expected: &str| {
        let ended = run_line(&cluster, line)?;
        assert!(ended.stderr.contains(expected) && ended.clone().succeeded().is_err(), "{ended}");
        anyhow::Ok(())
    };
    let deployment = "{endpoint_name: e, name: one, type: model, model: 'azureml:m@latest',
        code_configuration: {code: ../src, scoring_script: s.py}, settings: {output_file_name: out.txt}}";
    for (path, text) in [
        ("src/s.py", PREFIXES),
        ("lab/e.yml", "{$schema: batchEndpoint.schema.json, name: e}"),
        ("lab/d.yml", deployment),
        ("lab/m.yml", "{type: custom_model, name: m, path: ../m}"),
        ("m/word", "old "),
        ("in/a", "a"),
        ("p.yml", "{endpoint_name: e, name: steps, type: pipeline, component: c.yml}"),
        ("c.yml", "{type: pipeline, inputs: {d: {type: uri_file}, n: {type: integer}}, outputs: {o: {type: uri_folder}}, jobs: {a: {
            command: 'echo ${{inputs.n}} | cat ${{inputs.d}} - >${{outputs.o}}/f', outputs: {o: '${{parent.outputs.o}}'},
            inputs: {d: '${{parent.inputs.d}}', n: '${{parent.inputs.n}}'}}}}"),
        ("bad.yml", "endpoint_name: e\nname: bad\nmodel: m\nsettings:\n  mini_batch_size: lots\n"),
    ] {
        home.write(path, text)?;
    }
    refused("batch-deployment apply lab/d.yml", "there is no batch endpoint e")?;
    assert_eq!(
        run_stdout("apply lab")?,
        "model m:1 created\nbatch-endpoint e created\nbatch-deployment e.one created\n"
    );
    assert_eq!(run_stdout("apply lab")?.matches("unchanged").count(), 3);
    refused("batch-deployment apply bad.yml", "bad.yml:5:3")?;
    home.write("m/word", "new ")?;
    run_stdout("model apply lab/m.yml")?;
    run_stdout("batch-deployment apply lab/d.yml --name two")?;
    run_stdout("batch-deployment apply p.yml")?;
    run_stdout("endpoint invoke e --input in --run-name first")?;
    run_stdout("batch-endpoint invoke e --deployment steps --input in/a --input n=7 --run-name third")?;
    refused("batch-endpoint invoke e --deployment steps --input in/a --input m=7", "it has: d, n")?;
    refused("endpoint show e", "e is a batch endpoint")?;
    refused("batch-endpoint default e none", "it has: one, steps, two")?;
    refused("batch-deployment delete e.one", "is the default")?;
    run_stdout("batch-endpoint default e two")?;
    let data = cluster.run("first")?["job"]["inputs"]["data"].take();
    let invocation = json!({"name": "second", "inputs": {"data": data}});
    for known in [false, true] {
        let response: Value = cluster.caller()?.post("/batch-endpoints/e/invoke", &invocation)?.json()?;
        assert_eq!(response["known"], known, "{response}");
    }
    run_stdout("batch-endpoint delete e")?;
    assert_eq!(cluster.json(["batch-deployment", "list"])?["items"], json!([]));
    for (run, file, text) in [
        ("first", "score/out.txt", "old a\n"),
        ("second", "score/out.txt", "new a\n"),
        ("third", "o/f", "a7\n"),
    ] {
        run_stdout(&format!("run wait {run}"))?;
        run_stdout(&format!("run download {run}"))?;
        assert_eq!(fs::read_to_string(home.path().join(run).join("named").join(file))?, text);
    }
    Ok(())
}

#[test]
fn public_batch_endpoints_and_deployments_are_accepted() -> Result<()> {
    let Some(shared) = find_shared_folder("public_batch_endpoints_and_deployments_are_accepted", "azureml")
    else {
        return Ok(());
    };
    let cluster = TestCluster::up()?;
    stand_ins::map_environments(&cluster)?;
    let home = cluster.home();
    let table = fs::read_to_string(shared.join("dev.tsv"))?;
    let copied = std::process::Command::new("cp")
        .args(["-r", "--no-preserve=mode"])
        .arg(shared.join("examples/cli"))
        .arg(home.path())
        .status()?;
    assert!(copied.success());
    for pool in ["cpu-cluster", "gpu-cluster", "batch-cluster-lp"] {
        cluster
            .apply(&format!("{{name: {pool}, type: amlcompute, size: Standard_D2s_v3, max_instances: 1}}"))?;
    }
    home.write("model/MLmodel", "flavors: {}")?;
    home.write("model/conda.yaml", "dependencies: [python]")?;
    for model in ["bart-text-summarization", "imagenet-classifier", "text-embedding-ada-002"] {
        run_line(&cluster, &format!("model register {model} model"))?.succeeded()?;
    }
    let files = |kind: &'static str| {
        table.lines().filter(move |row| row.contains(kind)).filter_map(|row| row.split('\t').next())
    };
    for file in files("\tendpoint.batch") {
        run_line(&cluster, &format!("batch-endpoint apply {file}"))?.succeeded()?;
    }
    run_line(&cluster, "batch-endpoint apply --name e")?.succeeded()?;
    let steps = "cli/endpoints/batch/deploy-pipelines/batch-scoring-with-preprocessing";
    stand_ins::make(&home.path().join(steps).join("components/score/score.yml"), home.path())?;
    for file in files("\tdeployment.batch") {
        let folder = file.rsplit_once('/').context("no directory")?.0;
        for code in ["code", "code/score-by-batch", "code/score-by-file"] {
            home.write(&format!("{folder}/{code}/batch_driver.py"), "")?;
        }
        let apply = format!("batch-deployment apply {file} --endpoint e --name d");
        // In Azure's examples, accompanying scripts give these deployments a model from Azure's catalogue.
        if file.contains("foundation-models") {
            let ended = run_line(
                &cluster,
                &format!("{apply} --model azureml://registries/azureml/models/m/versions/1"),
            )?;
            assert!(ended.stderr.contains("Azure's catalogue"), "{ended}");
            run_line(&cluster, &format!("{apply} --model azureml:imagenet-classifier:1"))?.succeeded()?;
        } else {
            run_line(&cluster, &apply)?.succeeded()?;
        }
    }
    assert_eq!(files("\tdeployment.batch").count(), 16);
    let job = &cluster.json(["batch-deployment", "show", "e.d"])?["definition"]["job"];
    assert_eq!(job["task"]["environment"]["conda_file"]["dependencies"], json!(["python"]), "{job}");
    Ok(())
}

mod soak {
    use super::*;

    #[test]
    fn output_rows_are_complete_and_ordered_after_an_eviction_and_a_failover() -> Result<()> {
        let mut replicas = Replicas::create(3)?;
        replicas.start_all()?;
        replicas.caller(0).apply_pool(
            "three",
            &json!({"type": "amlcompute", "size": "Standard_D2s_v3", "max_instances": 3}),
        )?;
        let home = replicas.home().path().to_owned();
        for file in 0..200_u64 {
            let rows: String = (file * 500..(file + 1) * 500).map(|row| format!("{row}\n")).collect();
            replicas.home().write(&format!("rows/{file:03}"), rows)?;
        }
        replicas.home().write("src/squares.py", SQUARES)?;
        let job = json!({
            "type": "parallel", "compute": "three", "resources": {"instance_count": 3}, "mini_batch_size": 1,
            "inputs": {"rows": {"path": "rows"}}, "input_data": "${{inputs.rows}}", "environment_variables": {"TALLY": home},
            "outputs": {"squares": {"type": "uri_file"}, "notes": {}},
            "task": {"code": "src", "entry_script": "squares.py", "program_arguments": "${{outputs.notes}}",
                "append_row_to": "${{outputs.squares}}"},
        });
        let file = replicas.home().write("job.yml", job.to_string())?.display().to_string();
        replicas.tidegate(0, &["submit", &file, "--name", "p"])?.succeeded()?;
        let started = || fs::read_to_string(home.join("begun")).unwrap_or_default();
        wait::until("all shards to wait", || Ok((started().lines().count() == 153).then_some(())))?;
        let node =
            replicas.caller(0).attempts("p-shards", 1)?[0]["node"].as_str().context("no node")?.to_owned();
        assert_eq!(
            replicas.caller(0).post(&format!("/nodes/{node}/evict"), &json!({"notice_s": 20}))?.status,
            202
        );
        wait::until("the shard to begin again", || Ok((started().lines().count() > 153).then_some(())))?;
        let leader = replicas.leader()?.at;
        replicas.kill(leader)?;
        fs::write(home.join("go"), "")?;
        replicas.start(leader)?;
        replicas.wait_for_all()?;

        let ended = replicas.tidegate(0, &["run", "wait", "p"])?.succeeded()?;
        assert!(ended.to_string().contains("200 items read, 200 scored, 0 failed"), "{ended}");
        replicas
            .tidegate(0, &["run", "download", "p", "--path", &home.join("got").display().to_string()])?
            .succeeded()?;
        let squares: String = (0..100_000_u64).map(|row| format!("{}\n", row * row)).collect();
        assert!(fs::read_to_string(home.join("got/named/squares/squares"))? == squares);
        assert_eq!(fs::read_dir(home.join("got/named/notes"))?.count(), 200);
        // Only the mini-batch that the eviction interrupted was started twice.
        assert_eq!((started().lines().count(), started().matches("151").count()), (201, 2));
        replicas.finish()
    }
}
