//! A run that fails shows its cause, and a guess at a command leads to the one that works.

use anyhow::Result;
use tidegate_tests::TestCluster;

use super::{assert_contains, at_terminal, run_stdout, sh};

#[test]
fn a_failed_run_shows_the_tail_of_its_log() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.home().write("project/fail.sh", "seq -f line%g. 30 >&2; [ \"$TIDEGATE_ARRAY_INDEX\" = 5 ]")?;
    cluster
        .home()
        .write("project/steps.yml", "type: pipeline\njobs: {only: {command: echo on stdout; false}}")?;
    for (name, job, wanted) in [
        (
            "one",
            "-- sh fail.sh",
            ["stderr:\n  | line21.\n", "line30.\nfor the full log: `tidegate logs one`"],
        ),
        ("many", "--array 5-6 -- sh fail.sh", ["| line30.", "`tidegate logs many --element 6`"]),
        ("steps", "steps.yml", ["stdout:\n  | on stdout\n", "`tidegate logs steps-only`"]),
    ] {
        let submit = format!("tidegate submit --wait --tag a.b=c --name {name} {job}");
        assert_contains(&sh(&cluster, &submit)?.ended_with(1)?.stderr, &wanted);
        assert_contains(&sh(&cluster, &format!("tidegate wait {name}"))?.ended_with(1)?.stderr, &wanted);
        assert_contains(&run_stdout(&cluster, &format!("tidegate show {name}"))?, &wanted);
        assert_eq!(cluster.run(name)?["tags"]["a.b"], "c");
    }
    let again = sh(&cluster, "tidegate submit --wait --tag a.b=c --name one -- sh fail.sh")?.ended_with(1)?;
    assert_contains(again.stderr.lines().last().unwrap_or_default(), &["`tidegate retry one`"]);
    let streamed = sh(&cluster, "tidegate submit --stream -- sh fail.sh")?.ended_with(1)?;
    assert_eq!(streamed.stderr.matches("line30.").count(), 1, "{streamed}");
    Ok(())
}

#[test]
fn guessed_commands_work_or_suggest_the_correct_command() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.home().write("project/task.yaml", "resources: {accelerators: 'A100:1'}\nrun: python train.py")?;
    for (guess, wanted) in [
        ("submit true", "`tidegate submit -- true`"),
        ("run sh train.sh", "`tidegate submit -- sh train.sh`"),
        ("submit task.yaml", "a SkyPilot task"),
        ("launch -c dev task.yaml", "`tidegate submit --gpus A100:1 -- 'python train.py'`"),
        ("help squeue", "`tidegate list`"),
    ] {
        assert_contains(&sh(&cluster, &format!("tidegate {guess}"))?.ended_with(2)?.stderr, &[wanted]);
    }
    run_stdout(&cluster, "tidegate submit --hold -n held -- true; tidegate cancel -u nobody -y")?;
    assert_eq!(run_stdout(&cluster, "tidegate ls -q --state R,PENDING --since 1-00:00:00")?, "held\n");
    // Tools read the output of `sbatch`, so it prints hints only to a terminal.
    let submitted = sh(&cluster, "tidegate sbatch --hold -J nice --wrap true")?.succeeded()?;
    assert_eq!(submitted.stderr, "");
    assert_contains(
        &at_terminal(&cluster, "tidegate sbatch --hold --wrap true", "")?,
        &["`tidegate logs -f "],
    );
    for (line, wanted) in [
        ("logs held", "`tidegate explain held`"),
        ("list -u root", "you are logged in as admin"),
        ("show nice", "`nice` is run "),
    ] {
        assert_contains(&sh(&cluster, &format!("tidegate {line}"))?.succeeded()?.stderr, &[wanted]);
    }
    run_stdout(&cluster, "tidegate cancel --me -y")?;
    assert_eq!(cluster.state("held")?, "Canceled");
    Ok(())
}
