//! A job's preparation runs on its node before the command.

use anyhow::Result;
use tidegate_tests::TestCluster;

use crate::runs::{POOL, job};

#[test]
fn a_command_sees_the_results_of_its_preparation() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    let prepare = "tidegate:\n  prepare: |\n    echo preparing ${{inputs.word}}\n    echo made > part\n    export LOST=1\n";
    let more = format!("inputs: {{word: it}}\nresources: {{instance_count: 2}}\n{prepare}");
    let file = cluster.job(&job("cat part; echo \"lost=$LOST\"", &more))?;
    for rank in ["0", "1"] {
        let ran = cluster.tidegate(["submit", &file, "--stream", "--rank", rank])?.succeeded()?;
        // The gang restarts if another test's server occupies its port, and the stream then shows both attempts.
        let last = cluster.tidegate(["run", "logs", "last", "--rank", rank])?.succeeded()?.stdout;
        assert_eq!(last, "preparing it\nmade\nlost=\n");
        assert!(ran.stdout.ends_with(&last), "{ran}");
    }
    Ok(())
}

#[test]
fn a_failed_preparation_fails_the_run_and_reports_the_line() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    let prepare = "tidegate:\n  prepare: |\n    echo first\n    ls /nonexistent\n    echo second\n";
    let file = cluster.job(&job("echo the command", prepare))?;
    let ended = cluster.tidegate(["submit", &file, "--stream", "--name", "broken"])?.ended_with(1)?;
    assert_eq!(ended.stdout, "first\n");
    assert!(ended.stderr.contains("failed at `ls /nonexistent`"), "{ended}");
    let run = cluster.run("broken")?;
    assert_eq!(run["exit_code"], 2, "{run}");
    assert!(run["notes"].to_string().contains("so the command was not started"), "{run}");

    let misspelt = cluster.job(&job("true", "tidegate: {prepare: 'echo ${{inputs.word}}'}\n"))?;
    let refused = cluster.tidegate(["submit", &misspelt])?.ended_with(2)?;
    assert!(refused.stderr.contains("tidegate.prepare"), "{refused}");
    Ok(())
}
