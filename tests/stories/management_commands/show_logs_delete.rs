//! `tidegate run show`, `logs` and `delete`.

use anyhow::Result;
use tidegate_tests::TestCluster;

use super::{list_runs, submit};
use crate::runs::job;

pub(super) fn show_and_logs_select_elements_and_attempts(cluster: &TestCluster) -> Result<()> {
    let command = "seq -f \"rate ${{inputs.rate}}, try $TIDEGATE_ATTEMPT.%g\" 3; test $TIDEGATE_ATTEMPT = 2";
    let file = cluster.job(&job(command, "inputs: {rate: 0.5}\ntidegate: {retries: 1}\n"))?;
    cluster.tidegate(["submit", &file, "--name", "twice", "--wait"])?.succeeded()?;
    let shown = cluster.tidegate(["run", "show", "twice"])?.succeeded()?;
    assert!(shown.stdout.contains("rate 0.5, try"), "the command has the value of its input: {shown}");

    let command = "echo element $TIDEGATE_ARRAY_INDEX; echo warning >&2";
    submit(cluster, "three", command, &["--count", "3", "--wait"])?;
    let shown = cluster.tidegate(["run", "show", "three", "--element", "2"])?.succeeded()?;
    assert!(shown.stdout.contains("attempts of element 2"), "{shown}");

    let logs: [(&[&str], &str, &str); 5] = [
        (&["twice", "--attempt", "1", "--tail", "2"], "rate 0.5, try 1.2\nrate 0.5, try 1.3\n", ""),
        (&["twice", "--attempt", "2", "--tail", "1"], "rate 0.5, try 2.3\n", ""),
        (&["three", "--element", "2"], "element 2\n", "warning\n"),
        (&["three", "--element", "1", "--only", "stderr"], "", "warning\n"),
        (&["three", "--element", "1", "--only", "stdout", "--follow"], "element 1\n", ""),
    ];
    for (arguments, stdout, stderr) in logs {
        let log = cluster.tidegate([&["run", "logs"][..], arguments].concat())?.succeeded()?;
        assert_eq!((log.stdout.as_str(), log.stderr.as_str()), (stdout, stderr), "{log}");
    }
    Ok(())
}

pub(super) fn deleted_runs_are_gone(cluster: &TestCluster) -> Result<()> {
    let mut expected = list_runs(cluster, &[])?;
    cluster.tidegate(["run", "delete", "twice", "three"])?.succeeded()?;
    for name in ["twice", "three"] {
        cluster.tidegate(["run", "show", name])?.ended_with(3)?;
        assert!(expected.remove(name).is_some());
    }
    assert_eq!(list_runs(cluster, &[])?, expected);
    Ok(())
}
