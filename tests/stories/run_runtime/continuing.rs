//! Continuing a run with a change. Each test pastes the advice that it gets, as a user would.

use anyhow::{Context, Result};
use serde_json::{Value, json};
use tidegate_tests::{CommandResult, TestCluster, wait};

use crate::runs::{POOL, job};

/// Prints the state that it resumes from, if there is one. `save TEXT` makes a declared save.
const PRELUDE: &str = r#"cd $TIDEGATE_CHECKPOINT_DIR
if [ -e state ]; then echo "$(cat state)$CHANGE"; exit; fi
save() { echo "$1" > .state; mv .state state; tidegate checkpoint; }
"#;
const DIVERGES: &str = r#"tidegate metric --step 1 loss 0.5; save good; sleep 1
for step in 2 3 4; do tidegate metric --step $step loss nan; save bad; done
"#;

fn start() -> Result<TestCluster> {
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    Ok(cluster)
}

fn run(cluster: &TestCluster, line: &str) -> Result<CommandResult> {
    cluster.tidegate(line.split(' '))
}

fn submit(cluster: &TestCluster, script: &str, options: &str) -> Result<CommandResult> {
    let file = cluster.job(&job(&format!("{PRELUDE}{script}"), "resources: {cpus: 1}\n"))?;
    run(cluster, &format!("submit {file} {options}"))
}

/// Runs the first command in `text` that begins with `start`.
fn paste(cluster: &TestCluster, text: &str, start: &str) -> Result<CommandResult> {
    let command = text.split('`').find(|part| part.starts_with(start));
    let command = command.with_context(|| format!("no `{start}` in: {text}"))?;
    run(cluster, command.trim_start_matches("tidegate "))?.succeeded()
}

fn read_final_log(cluster: &TestCluster, name: &str) -> Result<String> {
    assert_eq!(cluster.wait_for_end_of(name)?, "Completed");
    Ok(run(cluster, &format!("logs {name}"))?.succeeded()?.stdout)
}

fn list_saves(cluster: &TestCluster, name: &str) -> Result<Value> {
    let saves = cluster.json(["run", "saves", name])?;
    let saves = saves["items"].as_array().context("a list")?.iter();
    Ok(saves.map(|save| json!([save["number"], save["metrics"]["loss"]])).collect())
}

#[test]
fn a_run_that_completes_with_a_diverged_loss_goes_back_to_its_sound_save() -> Result<()> {
    let cluster = start()?;
    let ended = submit(&cluster, DIVERGES, "--name train --wait")?.succeeded()?;
    assert!(ended.stderr.contains("`loss` became NaN at step 2"), "{ended}");
    assert_eq!(list_saves(&cluster, "train")?, json!([[4, "NaN"], [1, 0.5]]));

    let refused = run(&cluster, "continue train")?.ended_with(2)?;
    assert!(refused.stderr.contains("`--save 1`"), "{refused}");
    paste(&cluster, &ended.stderr, "tidegate run continue")?;
    assert_eq!(read_final_log(&cluster, "train-2")?, "good\n");
    assert!(run(&cluster, "show train-2")?.stdout.contains("run train, from its save 1"));
    Ok(())
}

#[test]
fn a_running_run_is_stopped_only_for_a_change_that_is_accepted() -> Result<()> {
    let cluster = start()?;
    let script = "trap 'save stopped; exit' TERM; save one; save two; echo ready; sleep 1000 & wait";
    for name in ["latest", "chosen", "retried"] {
        submit(&cluster, script, &format!("--name {name}"))?.succeeded()?;
    }
    for name in ["latest", "chosen", "retried"] {
        wait::until_value("the saves", || list_saves(&cluster, name), |saves| saves[0][0] == 2)?;
    }
    for wrong in [
        "continue latest --memory 900Gi",
        "continue chosen@1 --pool none",
        "continue chosen@7",
        "retry retried@7 --stop",
        "retry retried@1",
    ] {
        run(&cluster, wrong)?.ended_with(3)?;
    }
    run(&cluster, "continue latest --dry-run")?.succeeded()?;
    for name in ["latest", "chosen", "retried"] {
        assert_eq!(cluster.state(name)?, "Running");
    }

    run(&cluster, "continue latest --env CHANGE=+changed")?.succeeded()?;
    run(&cluster, "continue chosen@1")?.succeeded()?;
    run(&cluster, "retry retried@1 --stop")?.succeeded()?;
    assert_eq!(read_final_log(&cluster, "latest-2")?, "stopped+changed\n");
    assert_eq!(read_final_log(&cluster, "chosen-2")?, "one\n");
    assert_eq!(read_final_log(&cluster, "retried")?, "one\n");
    assert_eq!(cluster.state("chosen")?, "Canceled");
    assert_eq!(list_saves(&cluster, "latest")?, json!([[3, null], [2, null], [1, null]]));
    Ok(())
}

#[test]
fn the_failed_elements_of_an_array_keep_their_index_value_and_count() -> Result<()> {
    let cluster = start()?;
    let script = r#"case $TIDEGATE_ARRAY_VALUE in b) save of-b; exit 3;; d) exit 3;; esac"#;
    submit(&cluster, script, "--name letters --each a,b,c,d --wait")?.ended_with(1)?;
    let command = "echo $TIDEGATE_ARRAY_INDEX $TIDEGATE_ARRAY_VALUE $TIDEGATE_ARRAY_COUNT $(cat $TIDEGATE_CHECKPOINT_DIR/*)";
    cluster.tidegate(["continue", "letters", "--wait", "--", command])?.succeeded()?;
    assert_eq!(run(&cluster, "logs letters-2 --all")?.stdout, "1 b 4 of-b\n3 d 4\n");
    Ok(())
}

#[test]
fn a_continued_batch_script_finds_its_working_directory() -> Result<()> {
    let cluster = start()?;
    let script = "#!/bin/sh\nif [ -e last.pt ]; then cat last.pt; exit; fi\necho fifteen > last.pt; exit 3\n";
    cluster.home().write("project/job.sbatch", script)?;
    super::submit_in_project(&cluster, &["job.sbatch", "--name", "script", "--wait"])?.ended_with(1)?;
    run(&cluster, "continue script --name again")?.succeeded()?;
    assert_eq!(read_final_log(&cluster, "again")?, "fifteen\n");
    Ok(())
}

#[test]
fn the_advice_after_a_time_limit_gives_more_time() -> Result<()> {
    let cluster = start()?;
    submit(&cluster, "save one; sleep 1000", "--name slow")?.succeeded()?;
    wait::until_value("the save", || list_saves(&cluster, "slow"), |saves| saves[0][0] == 1)?;
    run(&cluster, "run set slow time=2s")?.succeeded()?;
    let ended = run(&cluster, "wait slow")?.ended_with(1)?;
    paste(&cluster, &ended.stderr, "tidegate run retry")?;
    assert_eq!(read_final_log(&cluster, "slow")?, "one\n");
    assert_eq!(cluster.run("slow")?["timeout"], 4);
    Ok(())
}

#[test]
fn the_advice_after_running_out_of_memory_gives_more_memory() -> Result<()> {
    let cluster = start()?;
    let script = r#"cd $TIDEGATE_CHECKPOINT_DIR; cat state || echo saved > state; python3 -c 'b = b"x" * (150 << 20)'"#;
    let file = cluster.job(&job(script, "resources: {memory: 128Mi}\n"))?;
    let ended = run(&cluster, &format!("submit {file} --name hungry --wait"))?;
    if !run(&cluster, "show hungry")?.stdout.contains("memory are enforced") {
        tidegate_skip::report_skipped(
            "the_advice_after_running_out_of_memory_gives_more_memory",
            "memory is not limited here",
        );
        return Ok(());
    }
    assert!(ended.stderr.contains("it may use 128 MiB)") && !ended.stderr.contains("more time"), "{ended}");
    paste(&cluster, &ended.stderr, "tidegate run continue")?;
    assert_eq!(read_final_log(&cluster, "hungry-2")?, "saved\n");

    let refused = run(&cluster, "run set hungry memory=512Mi")?.ended_with(2)?;
    paste(&cluster, &refused.stderr, "tidegate run continue")?;
    assert_eq!(read_final_log(&cluster, "hungry-3")?, "saved\n");
    Ok(())
}
