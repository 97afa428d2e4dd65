//! Large files on their way between clients, controllers and nodes: damage is found and repaired, and uploads are resumed.

use std::{
    fs::{self, File, Permissions},
    io::{self, Read},
    net::{Shutdown, TcpListener, TcpStream},
    os::unix::fs::{FileExt, MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
    thread,
};

use anyhow::Result;
use tidegate_store::Digest;
use tidegate_tests::{CommandResult, FolderMachine, Replicas, TestCluster, wait};

use super::{assert_refused, run_line, run_stdout};

const SIZE: usize = 6_000_000;
const WRITE: &str = "command: yes | head -c 6000000 > ${{outputs.m}}/w\noutputs: {m: {type: uri_folder}}\n";
const READ: &str = "command: yes | head -c 6000000 | cmp - ${{inputs.m}}/w\ninputs: {m: {path: 'azureml://jobs/write/outputs/m'}}\n";

fn content() -> Vec<u8> {
    b"y\n".repeat(SIZE / 2)
}

fn stored_file(data: &Path) -> PathBuf {
    let hex = Digest::of(&content()).hex();
    data.join("store/blobs/blobs").join(&hex[..2]).join(&hex[2..])
}

fn damage(data: &Path) -> Result<()> {
    let file = stored_file(data);
    fs::set_permissions(&file, Permissions::from_mode(0o600))?;
    Ok(File::options().write(true).open(file)?.write_all_at(b"!", 5_000_000)?)
}

#[test]
fn a_corrupt_blob_is_detected_by_every_reader_and_repaired_by_storing_it_again() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.home().write("write.yml", WRITE)?;
    cluster.home().write("read.yml", READ)?;
    run_stdout(&cluster, "submit write.yml --name write --wait")?;
    damage(cluster.data())?;
    assert_refused(&cluster, "run download write", "check and repair its copy")?;
    assert_refused(&cluster, "run download write", "is damaged")?;
    assert_refused(&cluster, "run download write", "named/m/w")?;
    assert_eq!(fs::read_dir(cluster.home().path().join("write/named/m"))?.count(), 0, "no part is left");
    assert_refused(&cluster, "submit read.yml", "the file `w` is damaged")?;
    assert!(run_line(&cluster, "doctor")?.stdout.contains("has 1 damaged file"));

    let _machine = FolderMachine::join(&cluster, "machine", (2, 0), &[])?;
    for pool in ["default", "lab"] {
        run_stdout(&cluster, &format!("submit write.yml --pool {pool} --wait"))?;
        damage(cluster.data())?;
        run_stdout(&cluster, &format!("submit read.yml --pool {pool} --name {pool}"))?;
        let shown = || Ok(cluster.run(pool)?.to_string());
        wait::until_value("the damage to be named", shown, |run| {
            run.contains("is damaged on the controller's disk") && run.contains("`w` of `inputs.m`")
        })?;
        run_stdout(&cluster, &format!("submit write.yml --pool {pool} --wait"))?;
        run_stdout(&cluster, &format!("submit read.yml --pool {pool} --wait"))?;
    }
    run_stdout(&cluster, "run download write")?;
    assert!(!run_line(&cluster, "doctor")?.stdout.contains("damaged file"));
    assert!(fs::read(cluster.home().path().join("write/named/m/w"))? == content());
    let incoming = || Ok(fs::read_dir(cluster.data().join("store/blobs/incoming"))?.count());
    wait::until_value("unused parts to be dropped", incoming, |files| *files == 0).map(drop)
}

#[test]
fn a_damaged_data_asset_fails_its_run_at_once_and_registering_it_again_repairs_it() -> Result<()> {
    let cluster = TestCluster::up()?;
    let _machine = FolderMachine::join(&cluster, "machine", (2, 0), &[])?;
    fs::write(cluster.home().path().join("w"), content())?;
    cluster
        .home()
        .write("read.yml", "command: wc -c ${{inputs.f}}\ninputs: {f: {path: 'azureml:fix:1'}}\n")?;
    run_stdout(&cluster, "data register fix w")?;
    damage(cluster.data())?;
    assert!(run_line(&cluster, "submit read.yml --pool lab --name read --wait")?.succeeded().is_err());
    let run = cluster.run("read")?.to_string();
    assert!(run.contains("could not start: cannot fetch `w` of `inputs.f`"), "{run}");
    assert!(run.contains("is damaged") && !run.contains("does not have blob"), "{run}");
    assert_refused(&cluster, "submit read.yml --pool lab", "the file `w` is damaged")?;
    assert!(run_line(&cluster, "doctor")?.stdout.contains(&Digest::of(&content()).hex()));
    for expected in ["repaired the latest version", "has these files already"] {
        let output = run_line(&cluster, "data register fix w")?.succeeded()?;
        assert!(output.stderr.contains(expected), "{output}");
    }
    run_stdout(&cluster, "submit read.yml --pool lab --wait").map(drop)
}

#[test]
fn a_damaged_copy_is_replaced_from_another_controller() -> Result<()> {
    let mut replicas = Replicas::create(3)?;
    replicas.start_all()?;
    replicas.caller(0).apply_pool("one", &serde_json::json!({"type": "amlcompute", "max_instances": 1}))?;
    replicas.home().write("write.yml", WRITE)?;
    replicas.home().write("read.yml", READ)?;
    let typed = |line: &str| replicas.tidegate(0, &line.split(' ').collect::<Vec<_>>())?.succeeded();
    typed("submit write.yml --pool one --name write --wait")?;
    let all_have_it = || Ok((0..3).all(|at| stored_file(replicas.data(at)).exists()).then_some(()));
    wait::until("all controllers to have the file", all_have_it)?;
    for (at, line) in
        [(0, "run download write"), (replicas.leader()?.at, "submit read.yml --pool one --wait")]
    {
        damage(replicas.data(at))?;
        typed(line)?;
        assert!(fs::read(stored_file(replicas.data(at)))? == content(), "{line}");
    }
    replicas.finish()
}

#[test]
fn an_upload_resumes_across_repeatedly_broken_connections() -> Result<()> {
    let cluster = TestCluster::up()?;
    let proxy = TcpListener::bind("127.0.0.1:0")?;
    let url = format!("http://{}", proxy.local_addr()?);
    let address = cluster.address();
    thread::spawn(move || -> io::Result<()> {
        loop {
            let (client, _) = proxy.accept()?;
            let server = TcpStream::connect(address)?;
            let mut responses = server.try_clone()?;
            let mut back = client.try_clone()?;
            thread::spawn(move || io::copy(&mut responses, &mut back));
            thread::spawn(move || {
                io::copy(&mut (&client).take(SIZE as u64 / 2), &mut &server)?;
                client.shutdown(Shutdown::Both).and(server.shutdown(Shutdown::Both))
            });
        }
    });
    cluster.home().write("set/w", content())?;
    cluster.home().write("job.yml", "command: ls\ninputs: {m: {path: set}}\n")?;
    let mut submit = cluster.command();
    submit
        .args(["submit", "job.yml", "--hold"])
        .env("TIDEGATE_SERVER", url)
        .env("TIDEGATE_TOKEN", cluster.token()?);
    let submitted = CommandResult::run(&mut submit)?.succeeded()?;
    assert!(submitted.stderr.contains("resuming the upload of"), "{submitted}");
    assert!(fs::read(stored_file(cluster.data()))? == content());
    Ok(())
}

#[test]
fn a_local_output_is_read_once_and_hard_linked_unless_it_is_checkpointed() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster
        .home()
        .write("linked.yml", "command: yes | head -c 6000000 > outputs/w; stat -c %i outputs/w\n")?;
    let inode = run_stdout(&cluster, "submit linked.yml --stream")?;
    assert_eq!(inode.trim(), stored_file(cluster.data()).metadata()?.ino().to_string());

    let pids: Vec<i32> =
        cluster.agents()?.iter().map(|agent| agent.pid).chain(cluster.server_pid()).collect();
    let read_by = |pid: &i32| -> Result<usize> {
        Ok(fs::read_to_string(format!("/proc/{pid}/io"))?
            .split_whitespace()
            .nth(1)
            .unwrap_or_default()
            .parse()?)
    };
    let read = || pids.iter().map(read_by).sum::<Result<usize>>();
    let before = read()?;
    cluster.home().write(
        "saved.yml",
        WRITE.replace("yes", "yes n").replace("/w", "/w; date > $TIDEGATE_CHECKPOINT_DIR/step"),
    )?;
    run_stdout(&cluster, "submit saved.yml --wait")?;
    assert_eq!((read()? - before) / SIZE, 1);
    Ok(())
}

#[test]
fn backups_fail_on_a_lost_file_until_the_loss_is_acknowledged() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.home().write("write.yml", WRITE)?;
    run_stdout(&cluster, "submit write.yml --name write --wait")?;
    run_stdout(&cluster, "model register net azureml://jobs/write/outputs/m")?;
    // A digest that merely appears in a job's command must not count as a lost file.
    run_stdout(&cluster, &format!("submit --wait -- echo {}", Digest::of(b"never stored")))?;
    run_stdout(&cluster, "backup create earlier")?;
    let digest = Digest::of(&content()).hex();
    assert_refused(&cluster, &format!("controller acknowledge-loss {digest}"), "is not lost")?;

    damage(cluster.data())?;
    assert_refused(&cluster, "backup create later", "needed by model net:1, run write")?;
    assert_refused(&cluster, "backup inspect later", "the backup is incomplete")?;
    let doctor = || Ok(run_line(&cluster, "doctor")?.stdout);
    wait::until_value("the loss to be listed", doctor, |text| {
        text.contains("needed by model net:1, run write")
    })?;
    run_stdout(&cluster, "backup create earlier")?;
    assert!(cluster.home().path().join("earlier/content").join(&digest[..2]).join(&digest).exists());

    run_stdout(&cluster, "controller acknowledge-loss --all")?;
    run_stdout(&cluster, "backup create later")?;
    assert!(!run_line(&cluster, "doctor")?.stdout.contains("damaged file"));
    Ok(())
}
