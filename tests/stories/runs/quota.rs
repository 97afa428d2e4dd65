//! A run that waits for quota explains this, and starts once the quota is raised.

use anyhow::Result;
use tidegate_tests::{TestCluster, wait};

use crate::runs::job;

#[test]
fn a_run_over_quota_is_explained_and_starts_once_the_quota_is_raised() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply("{name: small, type: amlcompute, size: Standard_D2s_v3, max_instances: 4}")?;
    let family = cluster.json(["pool", "show", "small"])?["family"].as_str().unwrap_or_default().to_owned();
    cluster.tidegate(["quota", "set", &family, "2"])?.succeeded()?;
    let gate = cluster.home().path().join("gate");
    let file = cluster.job(&job(&format!("while [ ! -e {} ]; do sleep 0.05; done", gate.display()), ""))?;
    cluster.tidegate(["submit", &file, "--name", "within"])?.succeeded()?;
    cluster.wait_for_state("within", "Running")?;
    cluster.tidegate(["submit", &file, "--name", "beyond"])?.succeeded()?;

    let explain = || cluster.tidegate(["run", "explain", "beyond"])?.succeeded();
    let explained =
        wait::until_value("the quota to be named", explain, |text| text.stdout.contains("quota"))?;
    assert!(
        explained.stdout.contains(&family) && explained.stdout.contains("tidegate quota set"),
        "{explained}"
    );
    let json = cluster.json(["run", "explain", "beyond"])?;
    assert!(json["reasons"][0]["details"]["reason"].is_string(), "{json}");
    let quotas = cluster.json(["quota", "list"])?;
    let ours = quotas["items"].as_array().into_iter().flatten().find(|quota| quota["limit"] == 2);
    assert_eq!(ours.map(|quota| &quota["used"]), Some(&2.into()), "{quotas}");
    assert_eq!(cluster.nodes("small", None)?.len(), 1, "no node may exceed the quota");

    cluster.tidegate(["quota", "set", &family, "4"])?.succeeded()?;
    cluster.wait_for_state("beyond", "Running")?;
    // The quota may be set below its current use, which stops no run.
    cluster.tidegate(["quota", "set", &family, "1"])?.succeeded()?;
    assert_eq!(cluster.state("within")?, "Running");
    std::fs::write(gate, "")?;
    for name in ["within", "beyond"] {
        assert_eq!(cluster.wait_for_end_of(name)?, "Completed");
    }
    let unknown = cluster.tidegate(["quota", "set", "standardNoSuchFamily", "4"])?;
    assert!(unknown.code == Some(3) || unknown.code == Some(0), "{unknown}");
    Ok(())
}
