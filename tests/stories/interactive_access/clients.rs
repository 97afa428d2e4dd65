//! People enter a run with `ssh`, `scp`, `rsync` and `sftp`, over a controller that does not lead.

use std::{
    fs,
    io::Write,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
};

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tidegate_tests::{CommandResult, Replicas, wait};

const RUN: &str = "inside";
const HOST: &str = "tidegate-inside";
const HOST_KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";
/// The documented exit code of `run exec` when its connection breaks.
const BROKEN: i32 = 255;

/// A person who knows only one of the controllers.
struct PersonAtClient<'a> {
    replicas: &'a Replicas,
    controller: usize,
    ssh_config: PathBuf,
}

impl PersonAtClient<'_> {
    fn at(replicas: &Replicas, controller: usize) -> Result<PersonAtClient<'_>> {
        let ssh_config = replicas.home().path().join(format!("ssh_config_{controller}"));
        let person = PersonAtClient { replicas, controller, ssh_config };
        person.tidegate(&["ssh-config", "--out", person.config()?])?;
        // Appends the user's own SSH configuration. `ProxyCommand false` ensures that the test never connects to a host
        // that is not a run.
        let known = replicas.home().write("known_hosts", format!("tidegate-inside+0 {HOST_KEY}\n"))?;
        let user_config = format!(
            "Host tidegate-inside+00\nHostName lab\nHost *\nProxyCommand false\nUserKnownHostsFile {}\n",
            known.display()
        );
        fs::write(&person.ssh_config, fs::read_to_string(&person.ssh_config)? + &user_config)?;
        let script = format!(
            "#!/bin/sh\nPATH=${{PATH#*:}}; ssh=$(command -v ssh); PATH=${{0%/*}}:$PATH\nexec $ssh -F {} \"$@\"\n",
            person.config()?
        );
        fs::set_permissions(replicas.home().write("bin/ssh", script)?, fs::Permissions::from_mode(0o755))?;
        Ok(person)
    }

    fn config(&self) -> Result<&str> {
        self.ssh_config.to_str().context("the path of the temporary directory is not UTF-8")
    }

    fn command(&self, program: &str, arguments: &[&str]) -> Command {
        let mut command = self.replicas.home().command(Path::new(program));
        let server = format!("http://{}", self.replicas.caller(self.controller).address());
        command.env("TIDEGATE_SERVER", server).env("TIDEGATE_TOKEN", self.replicas.token());
        let path = std::env::var("PATH").unwrap_or_default();
        command.env("PATH", format!("{}/bin:{path}", self.replicas.home().path().display()));
        command.args(arguments).stdin(Stdio::null());
        command
    }

    fn tidegate(&self, arguments: &[&str]) -> Result<Output> {
        let program = tidegate_tests::tidegate_binary()?;
        self.output(&program.to_string_lossy(), arguments, 0)
    }

    /// Runs a program, which must end with this code.
    fn output(&self, program: &str, arguments: &[&str], code: i32) -> Result<Output> {
        let output =
            self.command(program, arguments).output().with_context(|| format!("cannot start {program}"))?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.code() == Some(code), "{program} {arguments:?}: {}: {stderr}", output.status);
        Ok(output)
    }

    /// What a command line in the run prints.
    fn ssh(&self, line: &str) -> Result<String> {
        let output = self.output("ssh", &["-F", self.config()?, HOST, line], 0)?;
        Ok(String::from_utf8(output.stdout)?)
    }
}

fn start_run(replicas: &Replicas) -> Result<()> {
    let pool =
        json!({"type": "amlcompute", "size": "Standard_D2s_v3", "min_instances": 1, "max_instances": 1});
    replicas.caller(0).apply_pool("default", &pool)?;
    // The run uploads the current directory, so the test submits from one that does not contain the nodes' files.
    let code = replicas.home().write("code/readme", "")?;
    let line = ["submit", "--name", RUN, "--env", "MODEL=a b", "--", "sleep", "100000"];
    let mut submit = replicas.command(0, &line);
    submit.current_dir(code.parent().context("a file is in a directory")?);
    CommandResult::run(&mut submit)?.succeeded()?;
    // Waits until `run exec` succeeds, because the state `Running` does not prove that every controller knows about the
    // attempt.
    wait::until("the run to be entered", || {
        let entered = replicas.tidegate(0, &["run", "exec", RUN, "--", "true"])?;
        Ok((entered.code == Some(0)).then_some(()))
    })
}

fn ssh_programs_work(person: &PersonAtClient<'_>) -> Result<()> {
    let home = person.replicas.home();
    let config = person.config()?;
    assert_eq!(person.ssh("echo $MODEL in $TIDEGATE_RUN")?, "a b in inside\n");
    person.output("ssh", &["-F", config, HOST, "exit 9"], 9)?;

    // The file is larger than all flow-control windows and buffers between the client and the run.
    let content: Vec<u8> =
        (0..3_500_000_u32).map(|at| (at.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    home.write("data/deep/file", &content)?;
    let same = |copy: &str| -> Result<()> {
        ensure!(fs::read(home.path().join(copy))? == content, "{copy} is not what was sent");
        Ok(())
    };
    person.output("scp", &["-F", config, "data/deep/file", &format!("{HOST}:by-scp")], 0)?;
    person.output("scp", &["-F", config, &format!("{HOST}:by-scp"), "scp-back"], 0)?;
    same("scp-back")?;
    let ssh = format!("ssh -F {config}");
    person.output("rsync", &["-a", "-e", &ssh, "data", &format!("{HOST}:by-rsync/")], 0)?;
    person.output("rsync", &["-a", "-e", &ssh, &format!("{HOST}:by-rsync/data/"), "rsync-back"], 0)?;
    same("rsync-back/deep/file")?;
    let orders = home.write("orders", "rename by-scp by-sftp\nget by-sftp sftp-back\nrm by-sftp\n")?;
    person.output("sftp", &["-F", config, "-b", &orders.to_string_lossy(), HOST], 0)?;
    same("sftp-back")?;
    assert_eq!(person.ssh("ls by-s*; true")?, "");

    // A tree keeps its modes and times, and links of both kinds point where they should.
    let orders = "put -Rp data tree\nchmod 750 tree/deep/file\nln -s deep/file tree/soft\nln tree/deep/file tree/hard\n";
    let old = std::time::UNIX_EPOCH + std::time::Duration::from_secs(1_000_000_000);
    fs::File::open(home.path().join("data/deep/file"))?.set_modified(old)?;
    person.output(
        "sftp",
        &["-F", config, "-fb", &home.write("orders", orders)?.to_string_lossy(), HOST],
        0,
    )?;
    assert_eq!(
        person.ssh("readlink tree/soft; stat -c '%a %h %Y' tree/hard")?,
        "deep/file\n750 2 1000000000\n"
    );
    person.output("scp", &["-F", config, "-r", &format!("{HOST}:tree"), "tree-back"], 0)?;
    same("tree-back/soft")?;

    // Streams data in both directions at once, with SSH rekeying during the transfer.
    let mut filter = person.command("ssh", &["-F", config, "-o", "RekeyLimit=1M", HOST, "cat"]);
    let mut filter = filter.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let mut input = filter.stdin.take().context("the input is piped")?;
    let sent = content.clone();
    let sending = std::thread::spawn(move || input.write_all(&sent));
    ensure!(filter.wait_with_output()?.stdout == content, "a filter has changed its input");
    sending.join().expect("the thread does not panic")?;

    person.tidegate(&["run", "cp", "data", "inside:by-cp"])?;
    person.tidegate(&["run", "cp", "inside:by-cp/deep/file", "cp-back"])?;
    same("cp-back")
}

fn ssh_behaves_as_with_sshd(person: &PersonAtClient<'_>) -> Result<()> {
    let printed = |line: &str| -> Result<String> {
        Ok(String::from_utf8(person.output("sh", &["-c", line], 0)?.stdout)?)
    };
    // These are the ciphers that paramiko uses.
    for cipher in ["aes128-gcm", "aes256-gcm"] {
        let line = format!(
            "head -c 3000000 /dev/zero | ssh -c {cipher}@openssh.com -o RekeyLimit=1M {HOST} cat | wc -c"
        );
        assert_eq!(printed(&line)?, "3000000\n");
    }
    assert_eq!(printed(&format!("ssh {HOST} yes | head -1"))?, "y\n");
    assert_eq!(printed(&format!("ssh -tt {HOST} yes | head -1"))?, "y\r\n");
    person.ssh("touch -d 2001-02-03T12:00 old")?;
    let listed = printed(&format!("echo ls -l | sftp -F {} -b - {HOST}", person.config()?))?;
    ensure!(listed.contains(" Feb  3  2001 old"), "{listed}");

    // The first host name matches no run. The next two would match the run, but the user's `known_hosts` and SSH
    // configuration already define them.
    for (host, is_run) in
        [("tidegate-lab", false), ("tidegate-inside+0", false), ("tidegate-inside+00", false), (HOST, true)]
    {
        let settings = printed(&format!("ssh -G {host}"))?;
        assert_eq!(settings.contains("ssh-proxy"), is_run, "{settings}");
        assert_eq!(settings.contains("stricthostkeychecking false"), is_run, "{settings}");
    }
    Ok(())
}

#[test]
fn ssh_and_exec_reach_a_run_through_any_controller_and_after_a_failover() -> Result<()> {
    let mut replicas = Replicas::create(3)?;
    replicas.start_all()?;
    start_run(&replicas)?;
    let leader = replicas.leader()?;
    let follower = (leader.at + 1) % 3;
    ssh_programs_work(&PersonAtClient::at(&replicas, follower)?)?;
    ssh_behaves_as_with_sshd(&PersonAtClient::at(&replicas, follower)?)?;

    // One user is connected through the leader when the leader is killed.
    let program = tidegate_tests::tidegate_binary()?;
    let line = "echo $$ > left; exec sleep 100000";
    let cut = PersonAtClient::at(&replicas, leader.at)?
        .command(&program.to_string_lossy(), &["run", "exec", RUN, "--", "sh", "-c", line])
        .stderr(Stdio::piped())
        .spawn()?;
    let process = wait::until("the command to start", || {
        let process = PersonAtClient::at(&replicas, follower)?.ssh("cat left 2>/dev/null; true")?;
        Ok(Some(process.trim().to_owned()).filter(|process| !process.is_empty()))
    })?;
    replicas.kill(leader.at)?;
    let cut = cut.wait_with_output()?;
    let stderr = String::from_utf8_lossy(&cut.stderr);
    assert_eq!(cut.status.code(), Some(BROKEN), "{stderr}");
    assert!(stderr.contains("the connection to run inside broke"), "{stderr}");
    let process = Path::new("/proc").join(process);
    wait::until("the command to be ended with its connection", || Ok((!process.exists()).then_some(())))?;

    assert_eq!(PersonAtClient::at(&replicas, follower)?.ssh("echo again")?, "again\n");
    replicas.finish()
}
