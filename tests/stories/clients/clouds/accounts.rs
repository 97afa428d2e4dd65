//! An account's credentials, quota and limits, and its VMs when their cluster is gone.

use std::fs;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tidegate_tests::{StandInCloud, TestCluster, TestHome, wait};

pub(super) fn up(home: &TestHome, name: &str, tables: &str) -> Result<TestCluster> {
    let cluster = TestCluster::options()
        .variable("HOME", home.path())
        .argument("--config")
        .argument(home.write(name, tables)?)
        .up()?;
    wait::until_value(
        "a provider",
        || cluster.json(["provider", "list"]),
        |all| all["items"][0].is_object(),
    )?;
    Ok(cluster)
}

/// Waits until a run that may need a new VM is in `state`.
pub(super) fn wait_for_run(cluster: &TestCluster, name: &str, state: &str) -> Result<()> {
    let what = format!("run {name} to be {state}");
    wait::until_value_within(StandInCloud::DEADLINE, &what, || cluster.state(name), |seen| seen == state)
        .map(drop)
}

#[test]
fn each_kind_of_credential_works_and_invalid_ones_are_reported() -> Result<()> {
    let Some(cloud) = StandInCloud::start("credentials", "ec2")? else { return Ok(()) };
    let home = TestHome::new()?;
    home.write(
        ".aws/credentials",
        "[lab]\naws_access_key_id = AKIAMADEUP\naws_secret_access_key = made-up-secret\n",
    )?;
    let kinds = [
        ("profile", ".profile = 'lab'".to_owned()),
        ("program", format!(".command = ['cat', '{}']", cloud.keys())),
        ("identity", " = 'machine'".to_owned()),
        (
            "wrong",
            r#".command = ['echo', '{"AccessKeyId": "AKIAMADEUP", "SecretAccessKey": "hunter2"}']"#
                .to_owned(),
        ),
    ];
    let table = |(name, how): &(&str, String)| {
        format!(
            "[providers.{name}]\nkind = 'ec2'\nregion = 'us-east-1'\ncredentials{how}\n{}",
            cloud.addresses()
        )
    };
    let cluster = up(&home, "server.toml", &kinds.iter().map(table).collect::<String>())?;
    for name in ["profile", "program", "identity"] {
        cluster.tidegate(["quota", "import", "--provider", name, "--dry-run"])?.succeeded()?;
    }
    let output = cluster.tidegate(["provider", "check", "wrong"])?.ended_with(1)?.stdout;
    ensure!(output.starts_with("failed   credentials  AuthFailure"), "{output}");
    wait::until_value(
        "a warning",
        || Ok(cluster.tidegate(["status"])?.stderr),
        |output| output.contains("cannot be listed"),
    )?;
    ensure!(!cluster.log().contains("hunter2") && !cluster.log().contains("made-up-secret"));
    Ok(())
}

#[test]
fn quota_is_read_from_the_cloud_and_serverless_runs_get_the_cheapest_size() -> Result<()> {
    let Some(cloud) = StandInCloud::start("serverless", "azure")? else { return Ok(()) };
    let home = TestHome::new()?;
    home.write("prices.csv", "Standard_D4s_v5,0.1\n")?;
    let cheap = cloud.account().replace("providers.sky", "providers.cheap")
        + "prices = 'prices.csv'\nmax_monthly_cost = 100\n";
    let cluster = up(&home, "server.toml", &(cloud.account() + &cheap))?;
    cluster.json(["quota", "import", "--provider", "sky"])?;
    cloud.set(json!({"quota": 1}))?;
    cluster.apply("{name: d2, type: amlcompute, size: Standard_D2s_v5, tidegate: {provider: sky}}")?;
    let output = cluster.tidegate(["provider", "check", "sky"])?.ended_with(1)?.stdout;
    ensure!(output.contains("pool d2 can have 0 of its 4 VMs"), "{output}");
    let refused =
        cluster.apply("{name: f2, type: amlcompute, size: Standard_F2s_v2, tidegate: {provider: cheap}}");
    ensure!(format!("{:#}", refused.err().context("it has no price")?).contains("has no dedicated price"));

    let job = cluster.job("command: 'true'\ncompute: serverless\n")?;
    let spot = &cluster.json(["submit", &job, "--spot", "--dry-run"])?["price"];
    ensure!(
        spot["hourly"] == 0.067027 && spot["is_dedicated_price"] != true,
        "$0.048, 128 GB and an address: {spot}"
    );
    cluster.tidegate(["submit", &job, "--name", "any"])?.succeeded()?;
    wait_for_run(&cluster, "any", "Completed")?;
    ensure!(cluster.run("any")?["pool"] == "serverless-cheap-Standard_D4s_v5");
    let node = &cluster.json(["node", "list"])?["items"][0];
    ensure!(node["hourly_price"] == 0.119027, "the size, 128 GB and an address: {node}");
    let has_followed = |all: &serde_json::Value| {
        all["items"].as_array().is_some_and(|all| all.iter().any(|quota| quota["limit"] == 1))
    };
    wait::until_value("the new quota", || cluster.json(["quota", "list"]), has_followed)?;
    cluster.tidegate(["down"])?.succeeded()?;
    cloud.wait_until_clean().map(drop)
}

#[test]
fn an_account_sets_its_serverless_vms_and_must_state_a_limit() -> Result<()> {
    let Some(cloud) = StandInCloud::start("serverless table", "azure")? else { return Ok(()) };
    let home = TestHome::new()?;
    let image = "Canonical:ubuntu-24_04-lts:server:24.04.202609090";
    let table = format!(
        "serverless = {{idle_time = 0, image = '{image}', disk_gb = 64, max_price = 0.15, sizes = ['Standard_D4s_v5']}}\n"
    );
    let account = cloud.account().replace("max_hourly_cost = 'none'\n", &table);
    let cluster = up(&home, "server.toml", &account)?;
    for command in [&["provider", "check", "sky"][..], &["doctor"]] {
        let output = cluster.tidegate(command)?.ended_with(1)?.stdout;
        ensure!(output.contains("has no spending limit"), "{output}");
    }

    let job = cluster.job("command: sleep 2\ncompute: serverless\nresources: {cpus: 1}\n")?;
    let refusal = cluster.tidegate(["submit", &job])?;
    ensure!(refusal.stderr.contains("up to $0.15 an hour (`serverless.max_price`)"), "{refusal}");
    cluster.tidegate(["submit", &job, "--spot", "--name", "cheap"])?.succeeded()?;
    wait_for_run(&cluster, "cheap", "Completed")?;
    let vm = cloud.wait_until_clean()?.vms.into_iter().find(|vm| vm.ours).context("a VM")?;
    let storage = &vm.request["storageProfile"];
    ensure!(vm.size == "Standard_D4s_v5" && storage["osDisk"]["diskSizeGB"] == 64, "{vm:?}");
    ensure!(storage["imageReference"]["version"] == "24.04.202609090", "{vm:?}");

    ensure!(cluster.run("cheap")?["cost"]["spot_saving"].as_f64() > Some(0.0));
    let report = cluster.tidegate(["cost"])?.succeeded()?.stdout;
    ensure!(report.contains("without work: $") && report.contains("on spot VMs."), "{report}");
    cluster.tidegate(["down"])?.succeeded().map(drop)
}

#[test]
fn orphaned_vms_power_off_and_are_found_by_the_next_cluster() -> Result<()> {
    let Some(cloud) = StandInCloud::start("power off", "azure")? else { return Ok(()) };
    let home = TestHome::new()?;
    let mut first = up(&home, "server.toml", &(cloud.account() + "idle_power_off_after = 5\n"))?;
    first.apply("{name: two, type: amlcompute, size: Standard_D2s_v5, min_instances: 2, tidegate: {provider: sky, power_off_after: 8s}}")?;
    first
        .tidegate(["submit", &first.job("command: sleep 600\ncompute: two\n")?, "--name", "nap"])?
        .succeeded()?;
    wait_for_run(&first, "nap", "Running")?;
    wait::until_value("an idle node", || first.nodes("two", Some("idle")), |idle| idle.len() == 1)?;
    let owner =
        first.json(["provider", "list"])?["items"][0]["owner"].as_str().context("an owner")?.to_owned();
    let own = first.tidegate(["provider", "delete-vms", "sky", "--owner", &owner])?.ended_with(3)?;
    ensure!(own.stderr.contains("another cluster"), "{own}");
    first.tidegate(["provider", "delete-vms", "sky", "--owner", &owner[..12]])?.ended_with(3)?;
    first.kill_controller()?;
    fs::remove_dir_all(first.data())?;
    cloud.wait_until("both VMs to power off", |now| now.billed().filter(|vm| !vm.on).count() == 2)?;

    let second = up(&home, "server.toml", &cloud.account())?;
    let output =
        second.tidegate(["provider", "check", "sky", "--vm", "Standard_D2s_v5"])?.succeeded()?.stdout;
    ensure!(
        output.contains(&format!("2 belong to {owner}")) && output.contains("it joined and ran a command"),
        "{output}"
    );
    ensure!(cloud.set(json!({}))?.billed().count() == 2, "they are not this cluster's");
    second.tidegate(["provider", "delete-vms", "sky", "--owner", &owner])?.succeeded()?;
    cloud.wait_until_clean().map(drop)
}
