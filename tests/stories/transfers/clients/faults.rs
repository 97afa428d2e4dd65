//! Stores that fail or hang, and mounts, agents and nodes that end: each is told, and no remote file is deleted.

use std::{fs, path::Path, process::Command};

use anyhow::{Context, Result, ensure};
use tidegate_tests::{
    CommandResult, TestCluster,
    stores::{RelayMode, Seaweed, StoreRelay},
    wait,
};

use crate::transfers::{DataLab, gate, input, output, wait_until_unmounted};

const LARGE: u64 = 1 << 20;

fn lab(test: &str) -> Result<Option<(DataLab, Seaweed, StoreRelay)>> {
    let Some(store) = Seaweed::start(test)? else { return Ok(None) };
    let lab = DataLab::up(TestCluster::options(), "")?;
    let relay = StoreRelay::to(store.0.port)?;
    lab.cluster.apply_datastore(&Seaweed::datastore("s3", relay.port, "one"))?;
    for set in ["a", "b", "c"] {
        store.put(&format!("{set}/large"), &set.repeat(LARGE as usize))?;
    }
    Ok(Some((lab, store, relay)))
}

fn hang_in_the_middle(lab: &DataLab, relay: &StoreRelay, name: &str, more: &str) -> Result<()> {
    let middle = relay.bytes() + LARGE / 2;
    relay.set(RelayMode::HangsAt(middle));
    lab.submit(name, "wc -c < <in>/large; cat <in>/large > /dev/null", more)?;
    wait::until("the store to hang", || Ok((relay.bytes() >= middle).then_some(())))
}

#[test]
fn a_hanging_or_disconnecting_store_affects_only_the_run_that_uses_it() -> Result<()> {
    let Some((lab, _store, relay)) =
        lab("a_hanging_or_disconnecting_store_affects_only_the_run_that_uses_it")?
    else {
        return Ok(());
    };
    // The download must continue after the agent is killed.
    hang_in_the_middle(&lab, &relay, "waits", &input("s3/paths/a", "mode: download"))?;
    lab.wait_for_output("waits", "of 1.0 MiB, 0 of 1 files")?;
    lab.cluster.agents()?.iter().try_for_each(|agent| agent.kill())?;
    lab.run("other", "true", "", &[])?;
    relay.set(RelayMode::Open);
    lab.expect("waits", "Completed", &["0 of 1 files", "1048576"])?;
    ensure!(relay.bytes() < LARGE * 5 / 4, "{} bytes were fetched", relay.bytes());

    for (name, mode) in [("download", "mode: download"), ("mount", "")] {
        hang_in_the_middle(&lab, &relay, name, &(input("s3/paths/b", mode) + "tidegate: {grace_period: 0}"))?;
        lab.cluster.tidegate(["run", "cancel", name])?.succeeded()?;
        lab.expect(name, "Canceled", &[])?;
        relay.set(RelayMode::Open);
    }

    relay.set(RelayMode::CutsOnceAt(relay.bytes() + LARGE / 2));
    lab.run(
        "cut",
        "tr -d c < <in>/large | wc -c | grep -x 0",
        &input("s3/paths/c", "mode: download"),
        &["1.0 MiB fetched"],
    )?;
    assert_eq!(relay.mode(), RelayMode::Open);
    relay.set(RelayMode::HangsAt(0));
    lab.submit("silent", "true", &(input("s3/paths/c", "") + "tidegate: {data_timeout: 1}"))?;
    lab.wait_for_output("silent", "s3/paths/c: the store has not answered for 1 s")
}

#[test]
fn a_run_whose_mount_cannot_read_or_list_gets_another_attempt() -> Result<()> {
    let Some((lab, store, relay)) = lab("a_run_whose_mount_cannot_read_or_list_gets_another_attempt")? else {
        return Ok(());
    };
    hang_in_the_middle(&lab, &relay, "reads", &(input("s3/paths/a", "") + "tidegate: {data_timeout: 4}"))?;
    lab.wait_for_output("reads", "s3/paths/a: the store has not answered for 12 s")?;
    relay.set(RelayMode::Open);
    lab.expect("reads", "Completed", &[])?;

    store.put("b/below/small", "")?;
    let command = format!("echo > HOME/lists; {}; echo has $(ls <in>/below)", gate("cut"));
    lab.submit("lists", &command, &input("s3/paths/b", ""))?;
    lab.line("lists")?;
    relay.set(RelayMode::CutsAll);
    lab.home.write("cut", "")?;
    lab.wait_for_output("lists", "s3/paths/b: ")?;
    relay.set(RelayMode::Open);
    lab.expect("lists", "Completed", &["has small"])?;
    Ok(())
}

#[test]
fn a_run_completes_only_after_its_outputs_are_uploaded() -> Result<()> {
    let Some((lab, store, relay)) = lab("a_run_completes_only_after_its_outputs_are_uploaded")? else {
        return Ok(());
    };
    let write = |name: &str| format!("echo > HOME/{name}; {}; echo weights > <out>/model", gate("cut"));
    for (name, mode) in [("mounted", ""), ("uploaded", "mode: upload")] {
        lab.submit(name, &write(name), &(output("s3/paths/a", mode) + "tidegate: {data_timeout: 3}"))?;
        lab.line(name)?;
    }
    relay.set(RelayMode::CutsAll);
    lab.home.write("cut", "")?;
    for name in ["mounted", "uploaded"] {
        let expected =
            ["`model` did not arrive", "the command itself has succeeded", "--output-name unsent-output-out"];
        lab.expect(name, "Failed", &expected)?;
        let kept = &lab.home.path().join(format!("{name}.kept")).display().to_string();
        let output = lab
            .cluster
            .tidegate(["run", "download", name, "--output-name", "unsent-output-out", "--path", kept])?
            .succeeded()?;
        ensure!(!output.stderr.contains("data cp"), "{output}");
        assert_eq!(fs::read_to_string(Path::new(kept).join("named/unsent-output-out/model"))?, "weights\n");
    }
    relay.set(RelayMode::Open);

    lab.submit(
        "renewed",
        &format!("echo > HOME/renewed; {}; echo new > <out>/model", gate("set")),
        &output("s3/paths/b", ""),
    )?;
    lab.line("renewed")?;
    lab.cluster.apply_datastore(&Seaweed::datastore("s3", relay.port, "two"))?;
    lab.home.write("set", "")?;
    lab.expect("renewed", "Completed", &["output `out` has its new secret"])?;
    assert_eq!([store.files("a")?.join(" "), store.files("b")?.join(" ")], ["large", "large model"]);
    Ok(())
}

/// The process that has this argument.
fn process_with(argument: &str) -> Result<String> {
    let has = |entry: &fs::DirEntry| {
        fs::read_to_string(entry.path().join("cmdline"))
            .is_ok_and(|line| line.split('\0').any(|arg| arg == argument))
    };
    let found =
        fs::read_dir("/proc")?.flatten().find(has).with_context(|| format!("no process has {argument}"))?;
    Ok(found.file_name().to_string_lossy().into_owned())
}

#[test]
fn a_mount_survives_its_agent_and_a_dead_mount_deletes_no_remote_files() -> Result<()> {
    let Some((mut lab, store, _relay)) =
        lab("a_mount_survives_its_agent_and_a_dead_mount_deletes_no_remote_files")?
    else {
        return Ok(());
    };
    let hold = |name: &str| {
        let command = format!(
            "test $TIDEGATE_ATTEMPT = 1 || exit 0; echo <out> > HOME/{name}; {}; echo late > <out>/{name}",
            gate(&format!("{name}.go"))
        );
        lab.submit(name, &command, &output("s3/paths/a", ""))?;
        lab.line(name)
    };
    hold("lives")?;
    let dies = hold("dies")?;
    lab.cluster.agents()?.iter().try_for_each(|agent| agent.kill())?;
    CommandResult::run(Command::new("sh").args(["-c", "kill -9 $0", &process_with(&dies)?]))?.succeeded()?;
    lab.expect(
        "dies",
        "Completed",
        &["output `out`: the mount of azureml://datastores/s3/paths/a has died"],
    )?;
    wait_until_unmounted(&dies)?;
    lab.home.write("lives.go", "")?;
    lab.expect("lives", "Completed", &[])?;

    let released = hold("released")?;
    lab.cluster.tidegate(["down", "--force"])?.succeeded()?;
    lab.cluster.wait_for_end()?;
    wait_until_unmounted(&released)?;
    assert_eq!(store.files("")?, ["a/large", "a/lives", "b/large", "c/large", "ready"]);
    Ok(())
}
