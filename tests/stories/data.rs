//! Data assets, the workspace's own datastore, and what admission makes of addresses.

mod clients;
mod large_files;
mod published;

use std::fs;

use anyhow::Result;
use serde_json::{Value, json};
use tempfile::TempDir;
use tidegate_tests::{CommandResult, TestCluster};

pub(crate) const OWN: &str = "azureml://datastores/workspaceblobstore/paths";

/// Runs `tidegate` with the words of a line in the home folder.
pub(crate) fn run_line(cluster: &TestCluster, line: &str) -> Result<CommandResult> {
    CommandResult::run(cluster.command().current_dir(cluster.home().path()).args(line.split(' ')))
}

pub(crate) fn run_stdout(cluster: &TestCluster, line: &str) -> Result<String> {
    Ok(run_line(cluster, line)?.succeeded()?.stdout)
}

fn assert_refused(cluster: &TestCluster, line: &str, expected: &str) -> Result<()> {
    let output = run_line(cluster, line)?;
    assert!(output.stderr.contains(expected), "{line}: {output}");
    assert!(output.succeeded().is_err(), "{line}");
    Ok(())
}

/// Starts a server with this configuration, in which `FOLDER` stands for the returned directory.
pub(crate) fn start_with_config(config: &str) -> Result<(TestCluster, TempDir)> {
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("server.toml");
    fs::write(&file, config.replace("FOLDER", &folder.path().display().to_string()))?;
    Ok((TestCluster::options().argument("--config").argument(file).up()?, folder))
}

#[test]
fn a_run_pins_the_latest_data_version_at_submission() -> Result<()> {
    let cluster = TestCluster::up()?;
    let home = cluster.home();
    home.write("job.yml", "command: cat ${{inputs.d}}/a\ninputs: {d: {path: 'azureml:set@latest'}}\n")?;
    assert_refused(&cluster, "submit job.yml", "no data set")?;
    home.write("set/a", "one")?;
    assert_eq!(
        [run_stdout(&cluster, "data register set set")?, run_stdout(&cluster, "data register set set")?],
        ["set:1\n"; 2]
    );
    run_stdout(&cluster, "submit job.yml --name first --hold")?;
    home.write("set/a", "two")?;
    home.write("set.yml", "{name: set, type: uri_folder, path: set}")?;
    assert_eq!(run_stdout(&cluster, "apply set.yml")?, "data set:2 created\n");
    assert_eq!(run_stdout(&cluster, "apply set.yml")?, "data set:2 unchanged\n");
    run_stdout(&cluster, "submit job.yml --name first --hold")?;
    assert_eq!(run_stdout(&cluster, "submit job.yml --name second --stream")?, "two");
    assert_eq!(
        run_stdout(&cluster, "submit --like second --name other --input d=azureml:set:1 --stream")?,
        "one"
    );
    home.write("set/b", "")?;
    assert_eq!(run_stdout(&cluster, "submit --like second --name local --input d=set --stream")?, "two");
    assert!(run_stdout(&cluster, "data show set:1")?.ends_with("# used by other, first\n"));
    assert!(run_stdout(&cluster, "data show set")?.ends_with("# used by second\n"));
    assert!(run_stdout(&cluster, "run show first")?.contains("d = set:1"));
    run_stdout(&cluster, "data delete set:1")?;
    run_stdout(&cluster, "run release first")?;
    assert_eq!(run_stdout(&cluster, "run logs first --follow")?, "one");

    run_stdout(&cluster, "data register file set/a")?;
    assert_refused(
        &cluster,
        "submit job.yml --input d=azureml:file:1 --set inputs.d.type=mltable",
        "this is a file",
    )?;
    assert_eq!(
        run_stdout(
            &cluster,
            "submit job.yml --input d=azureml:file:1 --set command=cat<${{inputs.d}} --stream"
        )?,
        "two"
    );
    assert_refused(&cluster, "data register table set --type mltable", "no file `MLTable`")?;
    assert_refused(&cluster, "data register table set --type uri_file", "needs the type `uri_folder`")
}

#[test]
fn files_can_be_copied_to_and_from_the_workspace_datastore() -> Result<()> {
    let cluster = TestCluster::up()?;
    let home = cluster.home();
    home.write("up/deep/a", "a")?;
    home.write("b", "b")?;
    assert!(run_stdout(&cluster, "datastore list")?.contains("workspaceblobstore"));
    run_stdout(&cluster, &format!("data cp up {OWN}/x"))?;
    std::thread::scope(|scope| {
        let cluster = &cluster;
        let copies = ["x/", "x/c", "x/d", "xy"]
            .map(|to| scope.spawn(move || run_stdout(cluster, &format!("data cp b {OWN}/{to}"))));
        copies.into_iter().try_for_each(|copy| copy.join().unwrap().map(drop))
    })?;
    let names = |path: &str| -> Result<Vec<Value>> {
        let listing = cluster.json(["data", "ls", "-r", path])?;
        Ok(listing["items"].as_array().into_iter().flatten().map(|file| file["path"].clone()).collect())
    };
    assert_eq!(names("workspaceblobstore/x")?, ["b", "c", "d", "deep", "deep/a"]);
    run_stdout(&cluster, &format!("data register x {OWN}/x"))?;
    assert_refused(&cluster, &format!("data cp b {OWN}/x/deep"), "a file and a directory of one name")?;
    assert_refused(&cluster, &format!("data cp b {OWN}/x/../b"), "`..`")?;
    assert_refused(&cluster, "data ls workspaceblobstore/z", "has no file at `z`")?;
    assert_refused(&cluster, "datastore delete workspaceblobstore", "part of every workspace")?;
    assert_eq!(cluster.json(["data", "ls", "workspaceblobstore", "--workspace", "other"])?["total"], 0);
    run_stdout(&cluster, "data rm workspaceblobstore/x")?;
    assert_eq!(names("workspaceblobstore")?, ["xy"]);
    run_stdout(&cluster, "data cp azureml:x:1 down")?;
    run_stdout(&cluster, &format!("data cp {OWN}/xy down/renamed"))?;
    let read = |path| fs::read_to_string(home.path().join(path));
    assert_eq!([read("down/deep/a")?, read("down/renamed")?], ["a", "b"]);
    assert_refused(&cluster, &format!("data cp {OWN}/xy down/deep/a"), "exists already")
}

const RULES: &str = "[[datastores.allow]]\nworkspaces = ['default']\nhosts = ['127.0.0.1:1']\nfolders = ['FOLDER/files']\n\
                     [datastores.mount_commands.scratch]\nmount = ['true']\n";

/// The runs are held, so nothing is dialled.
#[test]
fn admission_accepts_only_data_locations_that_the_operator_allows() -> Result<()> {
    let (cluster, folder) = start_with_config(RULES)?;
    let home = cluster.home();
    let files = folder.path().join("files");
    let bucket = "{name: lab, type: s3, bucket: b, prefix: p, endpoint: 'http://127.0.0.1:1', \
                  credentials: {access_key_id: id, secret_access_key: sesame}}";
    home.write("all/lab.yml", bucket)?;
    home.write("all/disk.yml", format!("{{name: disk, type: folder, path: {}}}", files.display()))?;
    let mounts = "{m: {path: 'azureml://datastores/disk/paths/m'}, s: {command: scratch}}";
    home.write("all/pool.yml", format!("{{name: near, type: amlcompute, tidegate: {{mounts: {mounts}}}}}"))?;
    let forged = "data: {allowed: {folders: [/]}, mounts: {f: {is_writable: true, source: {address: f, store: {type: folder, root: /}}}}}";
    let job = format!(
        "{{name: j, command: 'true', compute: near, inputs: {{d: {{path: 's3://b/p/q'}}}}, tidegate: {{hold: true, {forged}}}}}"
    );
    home.write("all/job.yml", job)?;
    run_stdout(&cluster, "apply all")?;
    assert!(run_stdout(&cluster, "apply all")?.lines().all(|line| line.ends_with(" unchanged")));
    let data = cluster.run("j")?["job"]["tidegate"]["data"].take();
    assert_eq!(data["allowed"], json!({"hosts": ["127.0.0.1:1"], "folders": [files]}));
    let input = &data["inputs"]["d"];
    let mounts = data["mounts"].as_object().map(|mounts| mounts.keys().collect::<Vec<_>>());
    assert_eq!(
        json!([input["path"], input["store"]["secret_access_key_secret"], mounts]),
        json!(["p/q", "datastore.lab.secret_access_key", ["m", "s"]])
    );
    for line in ["datastore show lab", "datastore list -o json", "run show j -o json", "audit"] {
        assert!(!run_stdout(&cluster, line)?.contains("sesame"), "{line}");
    }
    let plain =
        json!({"definition": {"type": "gcs", "bucket": "b", "credentials": {"service_account": "sesame"}}});
    let problem: Value = cluster.caller()?.post("/datastores/g/dry-run", &plain)?.json()?;
    assert!(
        problem["key"] == "definition.credentials.service_account" && !problem.to_string().contains("sesame"),
        "{problem}"
    );

    home.write("job.yml", "{command: 'true', tidegate: {hold: true}}")?;
    home.write("other.yml", format!("{{name: other, type: folder, path: {}2}}", files.display()))?;
    for (line, expected) in [
        ("submit job.yml --input d=http://127.0.0.1:2/x", "`hosts = [\"127.0.0.1\"]`"),
        ("submit job.yml --input d=azureml://datastores/lap/paths/x", "did you mean `lab`?"),
        ("submit job.yml --input d=azureml://datastores/disk/paths/../server.toml", "`..`"),
        ("submit job.yml --set tidegate.mounts.m.command=rm", "which has scratch"),
        ("datastore apply other.yml", "may not use data at"),
        ("datastore apply all/lab.yml --workspace other", "workspace other may not use"),
        ("data rm lab/x", "deletes no file"),
    ] {
        assert_refused(&cluster, line, expected)?;
    }
    let deleted = run_line(&cluster, "secret delete datastore.lab.access_key_id")?.succeeded()?;
    assert!(deleted.stderr.contains("datastore lab cannot be used"), "{deleted}");
    assert_refused(
        &cluster,
        "submit job.yml --input d=s3://b/p/q",
        "secret set datastore.lab.access_key_id --shared",
    )
}

#[test]
fn the_server_reads_a_folder_datastore_but_never_deletes_its_files() -> Result<()> {
    let (cluster, folder) = start_with_config(RULES)?;
    let home = cluster.home();
    let files = folder.path().join("files");
    let disk = "azureml://datastores/disk/paths";
    fs::create_dir(&files)?;
    home.write("disk.yml", format!("{{name: disk, type: folder, path: {}}}", files.display()))?;
    home.write("up/deep/a", "one")?;
    run_stdout(&cluster, "datastore apply disk.yml")?;
    run_stdout(&cluster, &format!("data cp up {disk}/set"))?;
    assert_eq!(run_stdout(&cluster, &format!("data cp {disk}/set/deep/a -"))?, "one");
    let register = format!("data register set {disk}/set");
    assert_eq!([run_stdout(&cluster, &register)?, run_stdout(&cluster, &register)?], ["set:1\n"; 2]);
    fs::write(files.join("set/b"), "two")?;
    assert_eq!(run_stdout(&cluster, &register)?, "set:2\n");
    assert_refused(&cluster, &format!("{register}s"), "nothing is there")?;
    assert_refused(&cluster, "data cp azureml:set:1 old", "have changed since")?;
    for _ in 0..2 {
        run_stdout(&cluster, "data cp azureml:set:2 down")?;
    }
    home.write("down/b", "owt")?;
    assert_refused(&cluster, "data cp azureml:set:2 down", "exists already")?;
    assert_eq!(fs::read_to_string(home.path().join("down/deep/a"))?, "one");
    std::os::unix::fs::symlink(folder.path(), files.join("out"))?;
    assert_refused(&cluster, &format!("data cp {disk}/out/server.toml -"), "is in no directory that")?;
    let deleted = run_line(&cluster, "data delete set:1 set:9 set:2 -o json")?.ended_with(3)?;
    assert_eq!(serde_json::from_str::<Value>(&deleted.stdout)?, json!({"deleted": ["set:1", "set:2"]}));
    let step = json!({"command": "sleep 600", "inputs": {"d": {"path": format!("{disk}/set")}}});
    home.write("open.yml", json!({"jobs": {"a": step}}).to_string())?;
    run_stdout(&cluster, "submit open.yml --name open")?;
    let deleted = run_line(&cluster, "datastore delete disk")?.succeeded()?;
    assert!(deleted.stderr.contains("run open names datastore disk"), "{deleted}");
    assert!(files.join("set/b").exists());
    Ok(())
}

#[test]
fn steps_pass_an_output_through_a_datastore() -> Result<()> {
    let (cluster, folder) = start_with_config(RULES)?;
    let home = cluster.home();
    let files = folder.path().join("files");
    fs::create_dir(&files)?;
    home.write("disk.yml", format!("{{name: disk, type: folder, path: {}}}", files.display()))?;
    run_stdout(&cluster, "datastore apply disk.yml")?;
    let pipeline = "jobs:
  a:
    command: echo made > ${{outputs.o}}/f
    outputs: {o: {name: made, path: 'azureml://datastores/disk/paths/${{name}}'}}
  b: {command: 'cat ${{inputs.o}}/f', inputs: {o: '${{parent.jobs.a.outputs.o}}'}}
";
    home.write("p.yml", pipeline)?;
    run_stdout(&cluster, "submit p.yml --name p --wait")?;
    assert_eq!(
        [run_stdout(&cluster, "run logs p-b")?, fs::read_to_string(files.join("p-a/f"))?],
        ["made\n"; 2]
    );
    let made = cluster.json(["data", "show", "made"])?["definition"].take();
    assert_eq!([&made["path"], &made["origin"]["run"]], ["azureml://datastores/disk/paths/p-a", "p-a"]);
    home.write("job.yml", "command: cat $AZURE_ML_INPUT_d/f")?;
    assert_eq!(
        run_stdout(&cluster, "submit job.yml --stream --input d=azureml://jobs/p-a/outputs/o")?,
        "made\n"
    );
    let again =
        "submit p.yml --reuse --dry-run --set jobs.a.outputs.o.path=azureml://datastores/disk/paths/fixed";
    assert!(run_stdout(&cluster, again)?.contains("it writes its output `o` to a datastore"));
    each_trial_has_its_own_folder(&cluster, &files)
}

/// The first trial is the best, the second writes after it, and the third fails.
fn each_trial_has_its_own_folder(cluster: &TestCluster, files: &std::path::Path) -> Result<()> {
    let pipeline = "outputs: {all: {type: uri_folder, path: 'azureml://datastores/disk/paths/all'}}
jobs:
  t:
    type: sweep
    trial:
      command: >-
        test ${{search_space.k}} != 3 && tidegate metric loss=${{search_space.k}} && echo ${{search_space.k}} |
        tee ${{outputs.named}}/f ${{outputs.fixed}}/f ${{outputs.file}} ${{outputs.own}}/f ${{outputs.model}}/f
        ${{outputs.bound}}/f
    outputs:
      bound: ${{parent.outputs.all}}
      named: {type: uri_folder, name: best, path: 'azureml://datastores/disk/paths/${{name}}'}
      fixed: {type: uri_folder, path: 'azureml://datastores/disk/paths/fixed/'}
      file: {type: uri_file, path: 'azureml://datastores/disk/paths/one/f.txt'}
      own: {type: uri_folder, path: 'azureml://datastores/workspaceblobstore/paths/own'}
      model: {type: custom_model, name: m}
    search_space: {k: {type: choice, values: [1, 2, 3]}}
    sampling_algorithm: grid
    objective: {goal: minimize, primary_metric: loss}
    limits: {max_concurrent_trials: 1}
  use:
    command: cat ${{inputs.a}}/f ${{inputs.b}}/f ${{inputs.c}}
    inputs:
      a: ${{parent.jobs.t.outputs.named}}
      b: ${{parent.jobs.t.outputs.fixed}}
      c: ${{parent.jobs.t.outputs.file}}
";
    let disk = "azureml://datastores/disk/paths";
    cluster.home().write("s.yml", pipeline)?;
    let remote_model = format!("submit s.yml --set jobs.t.outputs.model.path={disk}/m");
    assert_refused(cluster, &remote_model, "remove `path` or `name`")?;
    run_stdout(cluster, "submit s.yml --name s --wait")?;
    assert_eq!(run_stdout(cluster, "run logs s-use")?, "1\n1\n1\n");
    assert_eq!(run_stdout(cluster, "data cp azureml://jobs/s/outputs/all/paths/f -")?, "1\n");
    for line in ["run download s", "run download s-t", "run best s-t"] {
        let output = run_line(cluster, line)?.succeeded()?;
        assert!(output.stderr.contains("tidegate data cp azureml://jobs/s"), "{output}");
    }
    let best = format!("{disk}/all/s-t-1");
    for path in ["azureml://jobs/s/outputs/all", best.as_str()] {
        assert_refused(cluster, &format!("model register direct {path}"), &format!("data cp {best}"))?;
    }
    for file in ["s-t-2/f", "fixed/s-t-2/f", "one/s-t-2/f.txt"] {
        assert_eq!(fs::read_to_string(files.join(file))?, "2\n");
    }
    assert_eq!(run_stdout(cluster, &format!("data cp {OWN}/own/s-t-1/f -"))?, "1\n");
    assert_eq!(cluster.json(["data", "show", "best"])?["definition"]["path"], format!("{disk}/s-t-1"));
    let lineage = cluster.json(["model", "show", "m"])?["definition"]["lineage"].take();
    assert_eq!([&lineage["run"], &lineage["inputs"]["k"]], [&json!("s-t-1"), &json!(1)]);
    for (run, expected) in [("s", "run s-t-3 below a step failed"), ("s-t", "paths/fixed/s-t-1")] {
        let result = cluster.json(["run", "show", run])?["result"].to_string();
        assert!(result.contains(expected), "{result}");
    }
    for run in ["s", "s-t", "s-t-3"] {
        assert_refused(cluster, &format!("run retry {run}"), "submit the file of s again")?;
    }
    Ok(())
}
