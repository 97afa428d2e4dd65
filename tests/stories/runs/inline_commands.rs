//! Submitting without a job file: a typed command, or a job from standard input.

use std::fs::File;

use anyhow::Result;
use tidegate_tests::{CommandResult, TestCluster};

/// Runs `tidegate` in the folder `project`, which has a script.
fn in_project(cluster: &TestCluster, arguments: &[&str]) -> Result<CommandResult> {
    let script = "for word in \"$@\"; do echo \"<$word>\"; done\n";
    let script = cluster.home().write("project/words.sh", script)?;
    let mut command = cluster.command();
    CommandResult::run(command.current_dir(script.parent().unwrap_or(&script)).args(arguments))
}

#[test]
fn an_inline_command_gets_its_arguments_unchanged_in_a_copy_of_the_folder() -> Result<()> {
    let cluster = TestCluster::up()?;
    let args = ["two  words", "it's", "$HOME", "", "*", "--wait"];
    let arguments = [&["submit", "--name", "typed", "--stream", "--", "sh", "words.sh"][..], &args].concat();
    let printed = in_project(&cluster, &arguments)?.succeeded()?;
    assert_eq!(printed.stdout, "<two  words>\n<it's>\n<$HOME>\n<>\n<*>\n<--wait>\n");

    let index = "seed=$TIDEGATE_ARRAY_INDEX";
    let arguments =
        ["submit", "--name", "seeds", "--count", "3", "--cpus", "1", "--memory", "64Mi", "--wait"];
    in_project(&cluster, &[&arguments[..], &["--", "sh", "words.sh", index]].concat())?.succeeded()?;
    let log = cluster.tidegate(["run", "logs", "seeds", "--element", "2"])?.succeeded()?;
    assert_eq!(log.stdout, "<seed=2>\n");
    let resources = &cluster.run("seeds")?["job"]["resources"];
    assert_eq!((&resources["cpus"], &resources["memory"]), (&1.into(), &"64Mi".into()), "{resources}");
    Ok(())
}

#[test]
fn a_job_can_come_from_standard_input_but_not_after_two_dashes() -> Result<()> {
    let cluster = TestCluster::up()?;
    let job = cluster.job("command: echo read\n")?;
    let input = cluster.command().args(["submit", "-", "--stream"]).stdin(File::open(&job)?).output()?;
    assert_eq!(String::from_utf8_lossy(&input.stdout), "read\n", "{input:?}");
    let file = cluster.tidegate(["submit", "--stream", "--", &job])?.ended_with(2)?;
    assert!(file.stderr.contains("leave out the `--`"), "{file}");
    Ok(())
}
