//! Suggested commands work as printed in another workspace than `default`.

use anyhow::Result;
use tidegate_tests::TestCluster;

use crate::runs::{POOL, job};

#[test]
fn suggested_commands_name_the_workspace() -> Result<()> {
    let cluster = TestCluster::up()?;
    let lab = |args: &[&str]| cluster.tidegate([args, &["--workspace", "lab"]].concat());
    let suggests = |args: &[&str], command: &str| -> Result<()> {
        let output = lab(args)?;
        let command = format!("`tidegate {command} --workspace lab`");
        assert!(output.stdout.contains(&command) || output.stderr.contains(&command), "{command}: {output}");
        Ok(())
    };
    lab(&["pool", "apply", &cluster.job(POOL)?])?.succeeded()?;
    lab(&["pool", "drain", "small"])?.succeeded()?;
    let file = cluster.job(&job("echo x", ""))?;
    suggests(&["submit", &file, "--dry-run"], "pool resume small")?;
    lab(&["submit", &file, "--name", "waits"])?.succeeded()?;
    suggests(&["run", "explain", "waits"], "pool resume small")?;
    suggests(&["pool", "show", "small"], "pool resume small")?;
    lab(&["run", "hold", "waits"])?.succeeded()?;
    suggests(&["run", "explain", "waits"], "run release waits")?;
    suggests(&["run", "show", "waits"], "run release waits")?;
    suggests(&["run", "delete", "waits"], "run cancel waits")?;
    suggests(&["run", "delete", "absent", "waits"], "run list")
}
