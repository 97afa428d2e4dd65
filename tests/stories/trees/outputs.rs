//! An output has the same files for a step, an address, a download and a model.

use std::process::Command;

use anyhow::Result;
use serde_json::{Value, json};
use tidegate_tests::{CommandResult, TestCluster, wait};

use super::submit;
use crate::data::{run_line, run_stdout, start_with_config};

/// Prints `PATH:CONTENT` for each file of the current directory, and nothing for a link.
const LIST: &str = "grep -r . | LC_ALL=C sort | xargs";

fn files(cluster: &TestCluster, directory: &str) -> Result<String> {
    let directory = cluster.home().path().join(directory);
    Ok(CommandResult::run(Command::new("sh").args(["-c", LIST]).current_dir(directory))?.stdout)
}

/// A job or step that lists its input.
fn reader(input: Value) -> Value {
    json!({"command": format!("cd ${{{{inputs.all}}}} && {LIST}"), "inputs": {"all": input}})
}

/// Runs a pipeline, and returns what its second step has found in the output `o` of the first.
fn run_handoff(cluster: &TestCluster, name: &str, write: &Value) -> Result<String> {
    submit(
        cluster,
        name,
        json!({"jobs": {"write": write, "read": reader("${{parent.jobs.write.outputs.o}}".into())}}),
    )?;
    assert_eq!(cluster.wait_for_end_of(name)?, "Completed", "{}", cluster.run(name)?);
    run_stdout(cluster, &format!("run logs {name}-read"))
}

fn at_address(cluster: &TestCluster, run: &str) -> Result<CommandResult> {
    let job = reader(json!({"path": format!("azureml://jobs/{run}/outputs/o")}));
    run_line(cluster, &format!("submit {} --stream", cluster.job(&job.to_string())?))
}

#[test]
fn all_ways_to_read_an_output_include_the_files_of_all_instances() -> Result<()> {
    let cluster = TestCluster::up()?;
    let write = json!({
        "command": "n=$AZUREML_CR_NODE_RANK; cd ${{outputs.o}}; echo $n | tee part$n rows ${{outputs.one}}; echo s > same",
        "resources": {"instance_count": 2},
        "outputs": {"o": {"type": "uri_folder"}, "one": {"type": "uri_file"}},
    });
    let whole = "part0:0 part1:1 rows.instance-1:1 rows:0 same:s\n";
    for name in ["fresh", "reused"] {
        assert_eq!(run_handoff(&cluster, name, &write)?, whole);
        let notes = cluster.run(name)?["notes"].to_string();
        assert!(
            notes.contains("`rows.instance-1`") && notes.contains("step write: output `one` is one file"),
            "{notes}"
        );
        run_stdout(&cluster, &format!("run download {name} --all"))?;
        assert_eq!(files(&cluster, &format!("{name}/steps/write/named/o"))?, whole);
        assert_eq!(files(&cluster, &format!("{name}/steps/write/named/one"))?, "one:0\n");
    }
    assert_eq!(files(&cluster, "fresh/steps/write/instance-1/named/o")?, "part1:1 rows:1 same:s\n");
    assert_eq!(at_address(&cluster, "fresh-write")?.succeeded()?.stdout, whole);
    let registered = run_line(&cluster, "model register m --run fresh-write --output-name o")?.succeeded()?;
    assert!(registered.stderr.contains("`rows.instance-1`"), "{registered}");
    for (line, directory) in [
        ("model download m --out model", "model"),
        ("data cp azureml://jobs/fresh-write/outputs/o copy", "copy"),
        ("run download fresh-write --attempt 1 --out attempt", "attempt/named/o"),
    ] {
        run_stdout(&cluster, line)?;
        assert_eq!(files(&cluster, directory)?, whole, "{line}");
    }
    let second = run_line(&cluster, "run download fresh-write --instance 1 --out second")?.succeeded()?;
    assert!(second.stderr.contains("`rows.instance-1`"), "{second}");
    assert_eq!(files(&cluster, "second/named")?, "o/part1:1 o/rows:1 o/same:s one/one:1\n");
    Ok(())
}

#[test]
fn the_output_of_an_array_has_a_directory_for_each_element() -> Result<()> {
    let cluster = TestCluster::up()?;
    let array = |indices: &str| {
        json!({
            "command": "echo $TIDEGATE_ARRAY_INDEX > ${{outputs.o}}; test $TIDEGATE_ARRAY_INDEX != 9",
            "tidegate": {"array": indices},
            "outputs": {"o": {"type": "uri_file"}},
        })
    };
    for name in ["fresh", "reused"] {
        assert_eq!(run_handoff(&cluster, name, &array("3,7"))?, "3/o:3 7/o:7\n");
        run_stdout(&cluster, &format!("run download {name}-write --out {name}"))?;
        assert_eq!(files(&cluster, name)?, "named/o/3/o:3 named/o/7/o:7\n");
        assert_eq!(at_address(&cluster, &format!("{name}-write"))?.succeeded()?.stdout, "3/o:3 7/o:7\n");
        assert_eq!(at_address(&cluster, &format!("{name}-write[7]"))?.succeeded()?.stdout, "o:7\n");
    }
    assert_eq!(cluster.run("reused")?["result"], "all steps were reused");
    assert_eq!(run_handoff(&cluster, "single", &array("5"))?, "5/o:5\n");
    assert!(at_address(&cluster, "fresh-write[1]")?.stderr.contains("its indices are 3,7"));

    run_stdout(&cluster, &format!("submit {} --name alone --wait", cluster.job(&array("5").to_string())?))?;
    assert_eq!(at_address(&cluster, "alone")?.succeeded()?.stdout, "o:5\n");

    run_line(&cluster, &format!("submit {} --name half --wait", cluster.job(&array("8-9").to_string())?))?
        .ended_with(1)?;
    let refused = at_address(&cluster, "half")?;
    assert!(refused.stderr.contains("only 1 of the 2 elements"), "{refused}");
    Ok(())
}

#[test]
fn symlinks_into_inputs_are_stored_as_files_and_other_symlinks_are_reported() -> Result<()> {
    let (cluster, shared) = start_with_config("[[datastores.allow]]\nfolders = ['FOLDER']")?;
    std::fs::create_dir(shared.path().join("set"))?;
    std::fs::write(shared.path().join("set/b"), "2")?;
    cluster.apply_datastore(&json!({"name": "lab", "type": "folder", "path": shared.path()}).to_string())?;
    let local = cluster.home().write("a", "1")?;
    let mut write = json!({
        "command": "cd ${{outputs.o}}; ln -s ${{inputs.a}} a; ln -s $TMPDIR elsewhere",
        "inputs": {"a": {"type": "uri_file", "path": local}},
        "outputs": {"o": {"type": "uri_folder"}},
    });
    assert_eq!(run_handoff(&cluster, "uploaded", &write)?, "a:1\n");
    let notes = cluster.run("uploaded")?["notes"].to_string();
    assert!(notes.contains("step write: `o/elsewhere` was not kept"), "{notes}");

    write["inputs"]["a"] = json!({"type": "uri_folder", "path": "azureml://datastores/lab/paths/set"});
    assert_eq!(run_handoff(&cluster, "mounted", &write)?, "a/b:2\n");
    write["outputs"]["o"] = json!({"mode": "upload", "path": "azureml://datastores/lab/paths/split"});
    assert_eq!(run_handoff(&cluster, "sent", &write)?, "a/b:2\n");
    Ok(())
}

#[test]
fn symlinks_to_other_files_of_the_run_are_stored_as_files() -> Result<()> {
    let cluster = TestCluster::up()?;
    let write = json!({
        "command": "mkdir saved; echo 1 > saved/a; echo 2 > $TMPDIR/b; echo 3 > $TIDEGATE_CHECKPOINT_DIR/c; \
                    ln -s $PWD/saved $TMPDIR/b $TIDEGATE_CHECKPOINT_DIR/c ${{outputs.o}}",
        "outputs": {"o": {"type": "uri_folder"}},
    });
    assert_eq!(run_handoff(&cluster, "p", &write)?, "b:2 c:3 saved/a:1\n");
    Ok(())
}

#[test]
fn a_pipeline_fails_if_its_output_file_was_not_written() -> Result<()> {
    let cluster = TestCluster::up()?;
    let mut last = json!({"command": "true", "outputs": {"o": {"type": "uri_file", "path": "${{parent.outputs.report}}"}}});
    submit(&cluster, "p", json!({"jobs": {"last": last}, "outputs": {"report": {"type": "uri_file"}}}))?;
    last["tidegate"] = json!({"array": "4"});
    submit(&cluster, "q", json!({"jobs": {"last": last}, "outputs": {"report": {"type": "uri_folder"}}}))?;
    for (name, why) in [
        ("p", "`report` is missing: step last did not write"),
        ("q", "element 4 of run q-last did not write"),
    ] {
        assert_eq!(cluster.wait_for_end_of(name)?, "Failed");
        let result = cluster.run(name)?["result"].to_string();
        assert!(result.contains(why), "{result}");
    }
    Ok(())
}

#[test]
fn an_incomplete_output_does_not_block_publishing_other_outputs() -> Result<()> {
    let cluster = TestCluster::up()?;
    // Each instance's symlink stays inside its own part of the output `broken`, but in the merged output they escape
    // it.
    let job = json!({
        "command": "echo 1 > ${{outputs.whole}}/a; cd ${{outputs.broken}}; \
            case $AZUREML_CR_NODE_RANK in 0) ln -s . a;; *) mkdir a; ln -s a/.. b;; esac",
        "outputs": {"broken": {"type": "uri_folder"}, "whole": {"type": "uri_folder", "name": "rows"}},
        "resources": {"instance_count": 2},
    });
    run_stdout(&cluster, &format!("submit {} --wait", cluster.job(&job.to_string())?))?;
    let store = || run_stdout(&cluster, "datastore show workspaceblobstore -o json");
    wait::until_value("the incomplete output to be noted", store, |shown| shown.contains("be combined"))?;
    run_stdout(&cluster, "data show rows:1").map(drop)
}
