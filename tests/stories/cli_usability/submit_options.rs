//! The options of `submit` that `sbatch` has, arrays, and what `submit` says about the machine and about teams.

use anyhow::Result;
use serde_json::json;
use tidegate_tests::{TestCluster, wait};

use super::{assert_contains, run_stdout, sh};

const GPUS: &str = "{name: gpus, type: amlcompute, size: Standard_NC6s_v3, max_instances: 2}";

#[test]
fn options_set_the_keys_of_a_job_and_lists_show_them() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(GPUS)?;
    run_stdout(
        &cluster,
        "tidegate submit -n held -p gpus -N 2 --gpus 1 -t 1-02:03:04 --retries 2 --priority 80 --hold -- python3 train.py
         tidegate submit -n next --after held --set limits.timeout=1h --priority high --spot -- true",
    )?;
    let held = cluster.run("held")?;
    let next = cluster.run("next")?;
    let keys = ["pool", "count", "retries", "priority", "held", "attempts"].map(|key| &held[key]);
    assert_eq!(json!(keys), json!(["gpus", 2, 2, 80, true, []]));
    assert_eq!([&held["job"]["limits"]["timeout"], &next["job"]["limits"]["timeout"]], [93_784, 3600]);
    assert_eq!((&next["priority"], &next["job"]["queue_settings"]["job_tier"]), (&json!(75), &json!("spot")));
    let list = run_stdout(&cluster, "tidegate list | tr -s ' '")?;
    assert_contains(
        &list,
        &["OWNER GPUS WAITS FOR COMMAND\n", " 1 held python3 train.py\n", " - dependency"],
    );
    assert_contains(&run_stdout(&cluster, "tidegate show next")?, &["it waits:\n  - ", "held"]);
    run_stdout(&cluster, "tidegate submit --hold -p gpus --gres gpu:V100:1 -- true")?;
    assert_contains(
        &run_stdout(&cluster, "tidegate show last")?,
        &["no vCPU reserved, no memory limit, 1 GPU"],
    );
    assert_contains(
        &run_stdout(&cluster, "tidegate submit --dry-run --spot --gpus T4:1 -- true")?,
        &["_T4_"],
    );
    assert_contains(
        &sh(&cluster, "tidegate submit -p gpus --gpus A100:1 -- true")?.stderr,
        &["it requires GPUs of the model A100, but pool gpus has V100"],
    );

    run_stdout(&cluster, "tidegate quota set all 16 --for-workspace default --for-team nlp")?;
    let submit = "tidegate submit --hold --team nlp -p gpus -- true";
    assert_contains(&sh(&cluster, submit)?.stderr, &["the quota of team nlp does not count this run"]);
    cluster.apply("{name: own, type: amlcompute, size: Standard_D2s_v3, tidegate: {team: nlp}}")?;
    assert!(!sh(&cluster, &submit.replace("gpus", "own"))?.succeeded()?.stderr.contains("warning"));
    Ok(())
}

#[test]
fn an_array_takes_ranges_or_values() -> Result<()> {
    let cluster = TestCluster::up()?;
    run_stdout(&cluster, r"printf 'two words\r\n\n1e-05\n' > ../lines")?;
    for (option, logs) in [
        ("--array 7,10-15:5%2", "7: 7=7\n10: 10=10\n15: 15=15\n"),
        ("--each 0.10,b", "0: 0=0.10\n1: 1=b\n"),
        ("--each-line ../lines", "0: 0=two words\n1: 1=1e-05\n"),
    ] {
        let command = "printf %s '$TIDEGATE_ARRAY_INDEX=$TIDEGATE_ARRAY_VALUE'";
        run_stdout(&cluster, &format!("tidegate submit --cpus 1 --wait {option} -- {command}"))?;
        assert_eq!(run_stdout(&cluster, "tidegate logs last --all --prefix")?, logs);
    }
    assert_eq!(run_stdout(&cluster, "tidegate logs last")?, "0=two words");
    Ok(())
}

#[test]
fn elements_are_named_by_their_index_and_each_attempt_has_its_outputs() -> Result<()> {
    let cluster = TestCluster::up()?;
    let script = "echo $TIDEGATE_ARRAY_INDEX.$TIDEGATE_ATTEMPT | tee outputs/id; ln -s /etc outputs/etc
                  case $TIDEGATE_ARRAY_INDEX.$TIDEGATE_ATTEMPT in 7.1) exit 3;; 7.2) sleep 1000;; esac";
    cluster.home().write("project/seed.sh", script)?;
    let ended =
        sh(&cluster, "tidegate submit -J seeds -c 1 --array 5-7:2 --wait -- sh seed.sh")?.ended_with(1)?;
    assert_contains(&ended.stderr, &["logs seeds --element 7`", "element 7: `outputs/etc` was not kept"]);
    assert_contains(
        &run_stdout(&cluster, "tidegate show seeds")?,
        &["attempts of element 7", "--element 7`"],
    );
    assert_eq!(cluster.json(["show", "seeds", "--element", "7"])?["element"], 1);
    assert_contains(
        &sh(&cluster, "tidegate logs seeds --element 6")?.ended_with(2)?.stderr,
        &["its indices are 5-7:2"],
    );
    assert_contains(
        &sh(&cluster, "tidegate submit --array 1-5,3 -- true")?.ended_with(2)?.stderr,
        &["do not overlap"],
    );

    run_stdout(&cluster, "tidegate run retry seeds --element 7")?;
    let log = || run_stdout(&cluster, "tidegate logs seeds --element 7");
    wait::until_value("the second attempt", log, |log| log == "7.2\n")?;
    assert_contains(&run_stdout(&cluster, "tidegate top last")?, &["seeds[7]"]);
    let inside = "tidegate run exec seeds --element 7 -- cat outputs/id; tidegate cancel seeds --element 7";
    assert_eq!(run_stdout(&cluster, inside)?, "7.2\n");
    cluster.wait_for_end_of("seeds")?;
    let first = "tidegate run download seeds --attempt 1 --element 7";
    run_stdout(&cluster, "tidegate download seeds")?;
    let files =
        run_stdout(&cluster, &format!("{first} >&2; cat seeds/[57]/outputs/id seeds-attempt-1/outputs/id"))?;
    assert_eq!(files, "5.1\n7.2\n7.1\n");
    assert_contains(&sh(&cluster, &first.replace('1', "9"))?.ended_with(3)?.stderr, &["no attempt 9"]);
    Ok(())
}

#[test]
fn a_package_index_needs_an_absolute_url() -> Result<()> {
    // The runs are held, so any program can stand in for uv.
    let files = tidegate_tests::TestHome::new()?;
    let config = files.write("server.toml", "workers.uv = '/bin/false'")?;
    let cluster = TestCluster::options().argument("--config").argument(config).up()?;
    let submit = |file: &str, text: &str| {
        cluster.home().write(&format!("project/{file}"), text)?;
        sh(&cluster, &format!("tidegate submit --hold --environment {file} -- true"))
    };
    let project = "project = { name = 'p', version = '1' }\ntool.uv.index = [{ url = '../idx' }]";
    let lock = "[[package]]\nname = 'lib'\nsource = { registry = '../idx' }";
    for (file, text, absolute) in [
        ("requirements.txt", "--pre --extra-index-url ../idx\nlib", "file:///idx"),
        ("pyproject.toml", project, "file:///idx"),
        // In its lock file, uv writes a `file://` index as a plain path.
        ("uv.lock", lock, "/idx"),
    ] {
        assert_contains(
            &submit(file, text)?.ended_with(2)?.stderr,
            &[file, "../idx` names an index by a relative path"],
        );
        submit(file, &text.replace("../idx", absolute))?.succeeded()?;
    }
    Ok(())
}

#[test]
fn overbooking_the_machine_warns_and_down_stops_the_server() -> Result<()> {
    let mut cluster = TestCluster::up()?;
    assert_contains(&cluster.log(), &["submit --stream -- COMMAND"]);
    assert!(!cluster.log().contains("older releases"), "{}", cluster.log());
    let cores = &cluster.json(["status"])?["this_machine"]["vcpu"];
    let first = sh(&cluster, &format!("tidegate submit --cpus {cores} -- sleep 1000; tidegate status"))?
        .succeeded()?;
    assert!(!first.to_string().contains("overbooked"), "{first}");
    sh(&cluster, "tidegate pool apply --name default --set max_instances=2")?.succeeded()?;
    let second = sh(&cluster, "tidegate submit --cpus 1 -- sleep 1000; tidegate status")?.succeeded()?;
    assert!(second.stderr.contains("is overbooked") && second.stdout.contains("overbooked"), "{second}");
    assert_contains(&sh(&cluster, "tidegate down --force")?.succeeded()?.stderr, &["has stopped"]);
    assert!(cluster.wait_for_end()?.success());
    assert_contains(&sh(&cluster, "tidegate down")?.succeeded()?.stderr, &["does not run"]);
    Ok(())
}
