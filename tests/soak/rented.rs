//! Rented VMs: a spot pool that loses one after another, and guests of the example provider.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tidegate_tests::{StandInCloud, TestCluster, TestHome, hosts::TestMachines, wait};

/// Counts to 40, a step in half a second, and goes on from its checkpoint.
const TRAIN: &str = r#"cd $TIDEGATE_CHECKPOINT_DIR; step=$(cat step 2>/dev/null || echo 0); echo "from $step"
while [ $step -lt 40 ]; do step=$((step + 1)); echo $step >.step; mv .step step; sleep 0.5; done"#;

#[test]
fn a_hundred_spot_runs_complete_and_their_cost_matches_the_clouds_vm_time() -> Result<()> {
    let Some(cloud) = StandInCloud::start("a hundred runs on a spot pool", "ec2")? else { return Ok(()) };
    let home = TestHome::new()?;
    let cluster = TestCluster::options()
        .argument("--config")
        .argument(home.write("server.toml", cloud.account())?)
        .up()?;
    cluster.json(["size", "list", "--provider", "sky"])?;
    cluster.apply(
        "{name: spot, type: amlcompute, size: m5.xlarge, tier: low_priority, max_instances: 4, idle_time_before_scale_down: 2, \
         tidegate: {provider: sky}}",
    )?;
    let job =
        cluster.job(&json!({"command": TRAIN, "compute": "spot", "resources": {"cpus": 1}}).to_string())?;
    let names: Vec<String> = (0..100).map(|number| format!("train-{number}")).collect();
    names.iter().try_for_each(|name| cluster.json(["submit", &job, "--name", name]).map(drop))?;
    let mut evictions = 0;
    let mut last = Instant::now();
    wait::until_every(Duration::from_secs(1), Duration::from_secs(1800), "all runs to end", || {
        let nodes = cluster.json(["node", "list"])?;
        let busy = nodes["items"].as_array().into_iter().flatten().find(|node| node["state"] == "running");
        if let Some(node) = busy.filter(|_| last.elapsed() > Duration::from_secs(15)) {
            // Every third VM is evicted without notice.
            cloud.set(json!({"evict": node["vm"], "notice_s": if evictions % 3 == 2 { 0 } else { 10 }}))?;
            evictions += 1;
            last = Instant::now();
        }
        Ok((cluster.json(["pool", "show", "spot"])?["open_runs"] == 0 && nodes["items"] == json!([]))
            .then_some(()))
    })?;
    let mut resumed = 0;
    for name in &names {
        ensure!(cluster.state(name)? == "Completed", "{}", cluster.run(name)?);
        resumed +=
            usize::from(!cluster.tidegate(["run", "logs", name])?.stdout.trim_end().ends_with("from 0"));
    }
    ensure!(resumed >= evictions, "{evictions} evictions, but {resumed} runs went on from a checkpoint");

    let report = cloud.wait_until_clean()?;
    let ours: Vec<f64> = report.vms.iter().filter(|vm| vm.ours).map(|vm| vm.seconds).collect();
    let seen = ours.iter().sum::<f64>();
    let total = &cluster.json(["cost", "--period", "all"])?["total"];
    let [seconds, dollars] = ["vm_seconds", "total"].map(|key| total[key].as_f64().unwrap_or_default());
    println!(
        "{} VMs, {evictions} evictions, {resumed} runs resumed; the cloud saw {seen:.1} s; {total}",
        ours.len()
    );
    // The controller notices a terminated VM only when it next lists the VMs, so each VM gets a tolerance of 2 seconds.
    ensure!((seconds - seen).abs() <= 2.0 * ours.len() as f64, "the cloud saw {seen} s: {total}");
    ensure!((dollars - seconds / 3600.0 * 0.055027).abs() < 1e-5, "$0.036, 128 GB and an address: {total}");
    Ok(())
}

#[test]
fn the_example_provider_boots_user_mode_linux_vms() -> Result<()> {
    let test = "the_example_provider_boots_user_mode_linux_vms";
    if !tidegate_tests::has_programs(test, &["linux.uml", "pgrep"], "user-mode-linux and procps")? {
        return Ok(());
    }
    let Some(machines) = TestMachines::start_installed(test, &["host"])? else { return Ok(()) };
    let host = machines.get("host")?;
    let repository = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let page = std::fs::read_to_string(repository.join("docs/reference/clouds.md"))?;
    let block = |start: &str| {
        page.split_once(start).and_then(|(_, rest)| rest.split("```").next()).context("the page has changed")
    };
    std::fs::copy(repository.join("examples/uml_provider.py"), host.disk().join("root/uml_provider.py"))?;
    std::fs::write(host.disk().join("root/uml.toml"), block("# uml.toml\n")?.replace("examples/", ""))?;
    let commands =
        block("<!-- not run: `make soak` runs it; it needs root and User-Mode Linux -->\n```sh\n")?;
    let mut server = host
        .spawn(&format!("cd /root; exec >/var/log/server.log 2>&1; chmod +x uml_provider.py\n{commands}"))?;
    wait::until_value(
        "the provider",
        || host.tidegate::<Value>("provider list"),
        |all| all["items"][0].is_object(),
    )?;
    let output = host.run("tidegate provider check uml --vm small")?;
    ensure!(output.contains("it joined and ran a command"), "{output}");
    ensure!(host.processes("linux.uml")?.is_empty() && host.run("ls /var/lib/uml")?.is_empty());
    host.run("tidegate down")?;
    server.wait()?;
    machines.finish();
    Ok(())
}
