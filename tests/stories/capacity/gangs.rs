//! Runs on several nodes, whose members find each other.

use std::path::Path;

use anyhow::Result;
use tidegate_tests::TestCluster;

const POOL: &str = "{name: small, type: amlcompute, size: Standard_D2s_v3, max_instances: 3}";
const JOB: &str = "
command: python3 average.py
compute: small
code: CODE
distribution: {type: pytorch}
resources: {instance_count: 3}
";

#[test]
fn the_members_of_a_gang_can_communicate() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    let code = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/gang").canonicalize()?;
    let job = cluster.job(&JOB.replace("CODE", &code.display().to_string()))?;
    cluster.tidegate(["submit", &job, "--name", "three", "--wait"])?.succeeded()?;
    for rank in 0..3 {
        let number = rank.to_string();
        let log = cluster.tidegate(["run", "logs", "three", "--rank", &number])?.succeeded()?;
        let expected = format!("member {rank} of 3 had {}, and all have 10.0\n", rank * 10);
        assert_eq!(log.stdout, expected, "{log}");
    }
    Ok(())
}
