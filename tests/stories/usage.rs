//! What runs and nodes use: while they run, at their end, and on every controller.

use std::{env, fs, os::unix::fs::PermissionsExt};

use anyhow::Result;
use serde_json::{Value, json};
use tempfile::TempDir;
use tidegate_tests::{Replicas, TestCluster, wait};
use tidegate_wire::{artifacts::Artifacts, usage::AttemptUsage};

/// Three GPUs: a busy one, an idle one, and one that reports no load. The file `pid` names a process on the last, and
/// `used` has the memory of the first, which would make it foreign while no run holds it.
const NVIDIA_SMI: &str = r#"#!/bin/sh
here=$(dirname "$0")
case $1 in
  --query-gpu=index,uuid,utilization*)
    [ ! -e "$here/broken" ] || { echo 'Driver/library version mismatch'; exit 18; }
    printf '0, GPU-0, 90, %s, 40960\n1, GPU-1, 2, 512, 40960\n2, GPU-2, [N/A], 3000, 40960\n' "$(cat "$here/used" || echo 0)" ;;
  --query-compute-apps=*) echo "GPU-2, $(cat "$here/pid"), 700"; echo 'GPU-2, 1, 2300' ;;
  *) for n in 0 1 2; do echo "GPU $n: Stand-in (UUID: GPU-$n)"; done ;;
esac
"#;

fn number(value: &Value) -> f64 {
    value.as_f64().unwrap_or(-1.0)
}

/// The folder has the stand-in for `nvidia-smi`, and must outlive the server.
pub(crate) fn with_three_gpus() -> Result<(TestCluster, TempDir)> {
    let folder = tempfile::tempdir()?;
    let file = |name| folder.path().join(name);
    fs::write(file("nvidia-smi"), NVIDIA_SMI)?;
    fs::set_permissions(file("nvidia-smi"), fs::Permissions::from_mode(0o755))?;
    fs::write(file("server.toml"), "[workers]\nusage_notes_after = 1\n")?;
    let path = format!("{}:{}", folder.path().display(), env::var("PATH")?);
    let options = TestCluster::options().variable("PATH", path);
    Ok((options.argument("--config").argument(file("server.toml")).up()?, folder))
}

pub(crate) fn prints(cluster: &TestCluster, command: &[&str], texts: &[&str]) -> Result<()> {
    let printed = cluster.tidegate(command)?.succeeded()?;
    let all = format!("{}{}", printed.stdout, printed.stderr);
    assert!(texts.iter().all(|text| all.contains(text)), "{texts:?}: {printed}");
    Ok(())
}

#[test]
fn runs_report_resource_usage_and_unused_allocations() -> Result<()> {
    let (cluster, folder) = with_three_gpus()?;
    let here = folder.path().display();
    let file = |name| folder.path().join(name);
    let submit = |name: &str, command: &str, resources: &str| {
        let job = cluster.job(&format!("command: |\n  {command}\n{resources}"))?;
        cluster.tidegate(["submit", &job, "--name", name])?.succeeded()
    };
    let hold = format!("until test -e {here}/go; do sleep 0.05; done");
    let large = "resources: {gpus: 2, memory: 2Gi}\n";
    submit("short", "true", large)?;
    assert_eq!(cluster.wait_for_end_of("short")?, "Completed");
    submit(
        "train",
        &format!(
            "echo 8192 > {here}/used; python3 -c 'import os; kept = b\"x\" * (64 << 20); os.system(\"{hold}\")'"
        ),
        large,
    )?;
    submit("plain", &format!("echo $$ > {here}/pid; {hold}"), "")?;

    let usage = |name| Ok(cluster.run(name)?["attempts"][0]["usage"].clone());
    let is_measured =
        |usage: &Value| number(&usage["memory_mib"]["now"]) >= 64.0 && usage["gpus"][1].is_object();
    let train = wait::until_value("the readings of train", || usage("train"), is_measured)?;
    assert!(number(&train["vcpu"]["peak"]) > 0.0, "{train}");
    assert_eq!(train["gpus"][0]["load_percent"], json!({"now": 90.0, "mean": 90.0, "peak": 90.0}));
    let plain =
        wait::until_value("the GPU of plain", || usage("plain"), |usage| usage["gpus"][0].is_object())?;
    let own = json!({"now": 700.0, "mean": 700.0, "peak": 700.0});
    assert_eq!(
        plain["gpus"],
        json!([{"index": 2, "shared": true, "memory_mib": own, "total_memory_mib": 40960}])
    );
    prints(&cluster, &["run", "show", "train"], &["GPU 1 load: now 2%, mean 2%", "8.0 GiB, of 40.0 GiB"])?;
    prints(&cluster, &["top"], &["train", "/2 GiB", "90% 2%  ", "8.5/80 GiB", "plain", "700 MiB/40 GiB"])?;
    let version = cluster.tidegate(["--version"])?.succeeded()?.stdout;
    // A process outside any run uses the third GPU, so it is not free.
    let table = || Ok(cluster.tidegate(["node", "list"])?.stdout);
    wait::until_value("the foreign GPU", table, |table| table.contains("0/3 (1 foreign)"))?;
    prints(
        &cluster,
        &["node", "list"],
        &["90% 2% -", "11.4/120 GiB", version.trim().trim_start_matches("tidegate ")],
    )?;
    cluster.tidegate(["top", "nothing"])?.ended_with(3)?;

    fs::write(file("go"), "")?;
    let notes = ["held 2 GPUs and hardly used 1 of them", "asked for 2048 MiB of memory and used at most"];
    prints(&cluster, &["run", "wait", "train"], &notes)?;
    prints(&cluster, &["run", "show", "train"], &[notes[0], notes[1], "GPU 0 load: mean 90%, peak 90%"])?;
    assert!(number(&usage("train")?["memory_mib"]["peak"]) >= 64.0);
    assert_eq!(cluster.wait_for_end_of("plain")?, "Completed");

    // GPUs whose load could not be measured must not be reported as idle.
    fs::remove_file(file("go"))?;
    fs::write(file("broken"), "")?;
    submit("blind", &hold, "resources: {gpus: 3}\n")?;
    let nodes = || Ok(cluster.json(["node", "list"])?.to_string());
    wait::until_value("the driver's error", nodes, |nodes| nodes.contains("version mismatch"))?;
    wait::until_value("the readings of blind", || usage("blind"), Value::is_object)?;
    fs::write(file("go"), "")?;
    assert_eq!(cluster.wait_for_end_of("blind")?, "Completed");
    for name in ["short", "plain", "blind"] {
        assert!(!cluster.run(name)?["notes"].to_string().contains("the run"), "{name}");
    }
    check_waste(&cluster)
}

/// `train` had one GPU at 90% and one at 2%. The GPUs of the other runs were not measured.
fn check_waste(cluster: &TestCluster) -> Result<()> {
    let report = cluster.json(["usage", "--waste"])?;
    let (worst, user) = (&report["runs"][0], &report["users"][0]["gpu_hours"]);
    let [reserved, used, idle, unknown] =
        ["reserved", "used", "idle", "unknown"].map(|part| number(&user[part]));
    assert!(worst["run"] == "train" && (used / (used + idle) - 0.46).abs() < 1e-6, "{report}");
    assert!(
        unknown > number(&worst["gpu_hours"]["unknown"]) && (used + idle + unknown - reserved).abs() < 1e-9,
        "{report}"
    );
    assert_eq!(cluster.json(["usage", "--waste", "--team", "other"])?["users"], json!([]));
    prints(cluster, &["usage", "--waste", "--csv"], &["gpu_hours_idle", "run,default,,admin,train,"])
}

#[test]
fn every_controller_shows_the_usage_of_each_instance_of_a_distributed_run() -> Result<()> {
    let mut replicas = Replicas::create(3)?;
    replicas.start_all()?;
    let caller = replicas.caller(0);
    caller
        .apply_pool("two", &json!({"type": "amlcompute", "size": "Standard_D2s_v3", "max_instances": 2}))?;
    let job = json!({
        "command": "python3 -c 'import os, signal; kept = b\"x\" * ((1 + 99 * int(os.environ[\"RANK\"])) << 20); signal.pause()'",
        "compute": "two", "resources": {"instance_count": 2}, "distribution": {"type": "pytorch"},
    });
    assert_eq!(caller.post("/runs", &json!({"name": "gang", "job": job}))?.status, 201);
    for caller in replicas.callers() {
        let memory = || {
            let items = caller.list("/top?run=gang")?;
            let of = |element: u32| items.iter().find(|item| item["element"] == element);
            Ok([0, 1]
                .map(|element| of(element).map_or(-1.0, |item| number(&item["usage"]["memory_mib"]["now"]))))
        };
        wait::until_value("both instances", memory, |[first, second]| {
            *first > 0.0 && *second > first + 50.0
        })?;
        assert!(caller.list("/top?workspace=other")?.is_empty());
    }
    let first: Value = caller.get("/top?limit=1")?.json()?;
    let rest = caller.list(&format!("/top?cursor={}", first["next_cursor"].as_str().unwrap_or_default()))?;
    assert!(rest.len() == 1 && rest[0]["element"] != first["items"][0]["element"], "{first} {rest:?}");
    replicas.tidegate(0, &["run", "cancel", "gang"])?.succeeded()?;
    let ended = || Ok(replicas.caller(2).attempts("gang", 1)?[0].clone());
    let ended = wait::until_value("the end", ended, |attempt| attempt["ended_at"].is_string())?;
    assert!(number(&ended["usage"]["memory_mib"]["peak"]) >= 100.0, "{ended}");
    replicas.finish()
}

#[test]
fn earlier_releases_can_decode_artifacts_that_include_usage() -> Result<()> {
    let plain = Artifacts { environment: "conda".to_owned(), ..Artifacts::default() };
    let mut usage = AttemptUsage::default();
    usage.memory_mib.add(Some(7), 1000);
    let measured = Artifacts { usage: Some(usage), ..plain.clone() };
    // Earlier releases decode the artifacts with plain `rmp_serde`.
    assert_eq!(rmp_serde::from_slice::<Artifacts>(&measured.encode())?, plain);
    assert_eq!(Artifacts::decode(&measured.encode())?, measured);
    Ok(())
}
