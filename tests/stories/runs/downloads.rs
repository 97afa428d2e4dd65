//! Outputs and logs are downloaded completely, or the command says what is missing and how to get it.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::Result;
use tidegate_tests::TestCluster;
use tidegate_tests::stores::{RelayMode, StoreRelay};

use crate::runs::{POOL, job, send_authorized};

#[test]
fn repeating_a_download_completes_it_and_overwrites_nothing() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    let file = cluster.job(&job("echo model > outputs/model; echo note > outputs/note", ""))?;
    cluster.tidegate(["submit", &file, "--name", "one", "--wait"])?.succeeded()?;
    let download = || cluster.tidegate(["run", "download", "one"]);
    download()?.succeeded()?;
    let at = |name: &str| cluster.home().path().join("one/outputs").join(name);
    fs::remove_file(at("model"))?;
    download()?.succeeded()?;
    assert_eq!(fs::read_to_string(at("model"))?, "model\n");

    // Existing files that differ are found before anything is written.
    fs::remove_file(at("model"))?;
    fs::write(at("note"), "mine")?;
    let refused = download()?.ended_with(2)?;
    assert!(refused.stderr.contains("one/outputs/note exists already"), "{refused}");
    assert!(!at("model").exists() && fs::read_to_string(at("note"))? == "mine");

    assert!(refused.stderr.contains("add `--out one --update`"), "{refused}");
    cluster.tidegate(["run", "download", "one", "--out", "one", "--update"])?.succeeded()?;
    assert!(at("model").exists() && fs::read_to_string(at("note"))? != "mine");
    Ok(())
}

#[test]
fn array_downloads_include_all_elements_and_logs_name_their_element() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    let command = "echo element $TIDEGATE_ARRAY_INDEX; echo x > outputs/part-$TIDEGATE_ARRAY_INDEX";
    let file = cluster.job(&job(command, "resources: {cpus: 1}\n"))?;
    cluster.tidegate(["submit", &file, "--name", "three", "--count", "3", "--wait"])?.succeeded()?;
    let all = cluster.tidegate(["run", "download", "three"])?.succeeded()?;
    assert!(all.stderr.contains("3 of 3 elements"), "{all}");
    for element in 0..3 {
        let part = format!("three/{element}/outputs/part-{element}");
        assert!(cluster.home().path().join(&part).exists(), "{part}");
    }
    cluster.tidegate(["run", "download", "three", "--element", "1", "--path", "second"])?.succeeded()?;
    assert!(cluster.home().path().join("second/outputs/part-1").exists());
    let first = cluster.tidegate(["run", "logs", "three"])?.succeeded()?;
    assert_eq!(first.stdout, "element 0\n");
    assert!(first.stderr.contains("element 0 of 3") && first.stderr.contains("--element"), "{first}");

    // `run logs` also points out that there are other attempts.
    let command = "echo try $TIDEGATE_ATTEMPT; [ $TIDEGATE_ATTEMPT = 2 ]";
    let file = cluster.job(&job(command, "tidegate: {retries: 1}\n"))?;
    cluster.tidegate(["submit", &file, "--name", "twice", "--wait"])?.succeeded()?;
    let latest = cluster.tidegate(["run", "logs", "twice"])?.succeeded()?;
    assert!(latest.stdout == "try 2\n" && latest.stderr.contains("--attempt"), "{latest}");
    let before = cluster.tidegate(["run", "logs", "twice", "--attempt", "1"])?.succeeded()?;
    assert_eq!((before.stdout.as_str(), before.stderr.as_str()), ("try 1\n", ""));
    let beyond = cluster.tidegate(["run", "logs", "twice", "--attempt", "3"])?.ended_with(3)?;
    assert!(beyond.stderr.contains("no attempt 3"), "{beyond}");
    Ok(())
}

#[test]
fn only_outputs_written_by_the_run_are_saved_and_unsaved_ones_are_reported() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    let lost = cluster.job(&job("mkfifo outputs/pipe", ""))?;
    let waited = cluster.tidegate(["submit", &lost, "--name", "lost", "--wait"])?.succeeded()?;
    let again = cluster.tidegate(["run", "wait", "lost"])?.succeeded()?;
    let download = cluster.tidegate(["run", "download", "lost"])?.succeeded()?;
    for printed in [waited, again, download] {
        assert!(printed.stderr.contains("outputs/pipe") && printed.stderr.contains("not kept"), "{printed}");
    }

    // The code folder contains outputs of an earlier run, and the command overwrites one of them.
    let file =
        cluster.job(&job("ls outputs; echo new > outputs/new; echo same > outputs/again", "code: src\n"))?;
    let outputs = std::path::Path::new(&file).with_file_name("src/outputs");
    fs::create_dir_all(outputs.join("old"))?;
    for name in ["again", "model", "old/model"] {
        fs::write(outputs.join(name), "same\n")?;
    }
    let ran = cluster.tidegate(["submit", &file, "--name", "beside", "--stream"])?.succeeded()?;
    assert_eq!(ran.stdout, "again\nmodel\nold\n", "the command must see the old files");
    cluster.tidegate(["run", "download", "beside"])?.succeeded()?;
    let fetched = fs::read_dir(cluster.home().path().join("beside/outputs"))?;
    let mut fetched: Vec<_> = fetched.map(|entry| Ok(entry?.file_name())).collect::<Result<_>>()?;
    fetched.sort();
    assert_eq!(fetched, ["again", "new"]);
    Ok(())
}

/// Returns how many requests the server has answered whose route contains `part`.
fn count_requests(cluster: &TestCluster, part: &str) -> Result<u64> {
    let metrics = send_authorized(cluster, "GET /metrics", &[], b"")?.body;
    let lines = metrics.lines().filter(|line| line.starts_with("tidegate_request_duration_seconds_count"));
    let counts = lines.filter(|line| line.contains(part)).filter_map(|line| line.rsplit(' ').next());
    counts.map(|count| Ok(count.parse::<u64>()?)).sum()
}

#[test]
fn many_files_are_downloaded_in_few_requests_also_if_the_connection_breaks() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    let file = cluster.job(&job("mkdir set; seq 3000 | split -l 1 -d -a 4 - set/", ""))?;
    cluster.tidegate(["submit", &file, "--name", "many", "--wait"])?.succeeded()?;

    let relay = StoreRelay::to(cluster.address().port())?;
    relay.set(RelayMode::CutsOnceAt(1 << 20));
    let mut download = cluster.command();
    download.env("TIDEGATE_SERVER", format!("http://127.0.0.1:{}", relay.port));
    let download = download.env("TIDEGATE_TOKEN", cluster.token()?).args(["download", "many"]).output()?;
    assert!(download.status.success() && relay.mode() == RelayMode::Open, "{download:?}");

    let set = cluster.home().path().join("many/set");
    for number in 0..3000 {
        assert_eq!(fs::read_to_string(set.join(format!("{number:04}")))?, format!("{}\n", number + 1));
    }
    assert_eq!(fs::read_dir(set)?.count(), 3000);
    let requests = count_requests(&cluster, "/blobs")?;
    assert!((3..20).contains(&requests), "{requests}");
    Ok(())
}

#[test]
fn elements_that_never_started_take_no_requests() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    let file = cluster.job(&job("true", ""))?;
    cluster.tidegate(["submit", &file, "--name", "wide", "--count", "100000", "--hold"])?.succeeded()?;
    cluster.tidegate(["cancel", "wide"])?.succeeded()?;

    let logs = cluster.tidegate(["logs", "wide", "--all"])?.succeeded()?;
    assert!(logs.stderr.contains("0 of 100000 elements have started"), "{logs}");
    let download = cluster.tidegate(["download", "wide"])?.succeeded()?;
    assert!(download.stderr.contains("has no output files"), "{download}");
    let requests = count_requests(&cluster, "/runs")?;
    assert!((3..40).contains(&requests), "{requests}");
    Ok(())
}

#[test]
fn an_update_brings_changes_of_code_that_keep_its_size_and_time() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    // The second attempt has only what the first one has stored.
    let command = "test $TIDEGATE_ATTEMPT = 2 || { cp -p new cfg; cp -p new outputs/cfg; chmod +x tool edited; false; }";
    let file = cluster.job(&job(command, "code: src\ntidegate: {retries: 1}\n"))?;
    let project = std::path::Path::new(&file).with_file_name("src");
    fs::create_dir_all(project.join("outputs"))?;
    for (name, text) in [("cfg", "1"), ("outputs/cfg", "1"), ("new", "2"), ("tool", "3"), ("edited", "4")] {
        fs::write(project.join(name), text)?;
        fs::File::open(project.join(name))?.set_modified(UNIX_EPOCH + Duration::from_secs(1_700_000_000))?;
    }
    cluster.tidegate(["submit", &file, "--name", "same", "--wait"])?.succeeded()?;

    fs::write(project.join("edited"), "later")?;
    cluster.tidegate(["download", "same", "--update", "--out", &project.to_string_lossy()])?.succeeded()?;
    for (name, text) in [("cfg", "2"), ("outputs/cfg", "2"), ("tool", "3"), ("edited", "later")] {
        assert_eq!(fs::read_to_string(project.join(name))?, text, "{name}");
    }
    assert_ne!(fs::metadata(project.join("tool"))?.mode() & 0o100, 0);
    Ok(())
}
