//! The options of `submit` that `sbatch` has, arrays, and what `submit` says about the machine and about teams.

use anyhow::Result;
use serde_json::json;
use tidegate_tests::TestCluster;

use super::{printed, says, sh};

const GPUS: &str = "{name: gpus, type: amlcompute, size: Standard_NC6s_v3, max_instances: 2}";

#[test]
fn options_set_the_keys_of_a_job_and_lists_show_them() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(GPUS)?;
    printed(
        &cluster,
        "tidegate submit -n held -p gpus -N 2 --gpus 1 -t 1-02:03:04 --retries 2 --priority 80 --hold -- python3 train.py
         tidegate submit -n next --after held --set limits.timeout=1h --priority high --spot -- true",
    )?;
    let (held, next) = (cluster.run("held")?, cluster.run("next")?);
    let keys = ["pool", "count", "retries", "priority", "held", "attempts"].map(|key| &held[key]);
    assert_eq!(json!(keys), json!(["gpus", 2, 2, 80, true, []]));
    assert_eq!([&held["job"]["limits"]["timeout"], &next["job"]["limits"]["timeout"]], [93_784, 3600]);
    assert_eq!((&next["priority"], &next["job"]["queue_settings"]["job_tier"]), (&json!(75), &json!("spot")));
    let list = printed(&cluster, "tidegate list | tr -s ' '")?;
    says(&list, &["OWNER GPUS WAITS FOR COMMAND\n", " 1 held python3 train.py\n", " - dependency"]);
    says(&printed(&cluster, "tidegate show next")?, &["it waits:\n  - ", "held"]);
    printed(&cluster, "tidegate submit --hold -p gpus --gpus V100:1 -- true")?;
    says(&printed(&cluster, "tidegate submit --dry-run --spot --gpus T4:1 -- true")?, &["_T4_"]);
    says(&sh(&cluster, "tidegate submit -p gpus --gpus A100:1 -- true")?.stderr, &["it requires labels"]);

    printed(&cluster, "tidegate quota set all 16 --for-workspace default --for-team nlp")?;
    let submit = "tidegate submit --hold --team nlp -p gpus -- true";
    says(&sh(&cluster, submit)?.stderr, &["the quota of team nlp does not count this run"]);
    cluster.apply("{name: own, type: amlcompute, size: Standard_D2s_v3, tidegate: {team: nlp}}")?;
    assert!(!sh(&cluster, &submit.replace("gpus", "own"))?.succeeded()?.stderr.contains("warning"));
    Ok(())
}

#[test]
fn an_array_takes_ranges_or_values() -> Result<()> {
    let cluster = TestCluster::up()?;
    printed(&cluster, r"printf 'two words\r\n\n1e-05\n' > ../lines")?;
    for (option, logs) in [
        ("--array 7,10-15:5%2", "0: 7=7\n1: 10=10\n2: 15=15\n"),
        ("--each 0.10,b", "0: 0=0.10\n1: 1=b\n"),
        ("--each-line ../lines", "0: 0=two words\n1: 1=1e-05\n"),
    ] {
        let command = "printf %s '$TIDEGATE_ARRAY_INDEX=$TIDEGATE_ARRAY_VALUE'";
        printed(&cluster, &format!("tidegate submit --cpus 1 --wait {option} -- {command}"))?;
        assert_eq!(printed(&cluster, "tidegate logs last --all --prefix")?, logs);
    }
    assert_eq!(printed(&cluster, "tidegate logs last")?, "0=two words");
    Ok(())
}

#[test]
fn an_overbooked_machine_is_told_and_down_stops_its_server() -> Result<()> {
    let mut cluster = TestCluster::up()?;
    says(&cluster.log(), &["submit --stream -- COMMAND"]);
    assert!(!cluster.log().contains("older releases"), "{}", cluster.log());
    let cores = &cluster.json(["status"])?["this_machine"]["vcpu"];
    let first = sh(&cluster, &format!("tidegate submit --cpus {cores} -- sleep 1000; tidegate status"))?
        .succeeded()?;
    assert!(!first.to_string().contains("overbooked"), "{first}");
    let second = sh(&cluster, "tidegate submit -- sleep 1000; tidegate status")?.succeeded()?;
    assert!(second.stderr.contains("is overbooked") && second.stdout.contains("overbooked"), "{second}");
    says(&sh(&cluster, "tidegate down --force")?.succeeded()?.stderr, &["has stopped"]);
    assert!(cluster.wait_for_end()?.success());
    says(&sh(&cluster, "tidegate down")?.succeeded()?.stderr, &["does not run"]);
    Ok(())
}
