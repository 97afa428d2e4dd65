//! Machines that joined follow a restored controller without a restart of their agents, and refuse the one that it replaced.

use std::fs::{self, File};
use std::net::{SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::process::{Child, Command};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tidegate_tests::{CommandResult, TestHome, reserve_port, tidegate_binary, wait};

use super::{copy_folder, ensure_output};

/// One controller with the folder `c1`, and machines, all on loopback.
struct LoopbackSite {
    controller: Option<Child>,
    agents: Vec<(&'static str, Child)>,
    url: String,
    program: PathBuf,
    home: TestHome,
}

impl LoopbackSite {
    fn create() -> Result<LoopbackSite> {
        let home = TestHome::new()?;
        let program = tidegate_binary()?;
        let mut site =
            LoopbackSite { controller: None, agents: Vec::new(), url: String::new(), program, home };
        let listen = site.choose_address()?;
        site.run(&format!("controller init --cluster sea --out sea {listen}"))?.succeeded()?;
        site.controller = Some(site.spawn("controller run --config c1.toml --join sea/c1.join", "c1.log")?);
        site.log_in()?;
        Ok(site)
    }

    fn choose_address(&mut self) -> Result<String> {
        let listen = UdpSocket::bind("127.0.0.1:0")?.local_addr()?;
        let http = SocketAddr::from(([127, 0, 0, 1], reserve_port()?));
        self.url = format!("https://{http}");
        self.configure(listen)?;
        Ok(listen.to_string())
    }

    fn configure(&self, listen: SocketAddr) -> Result<()> {
        let http = self.url.trim_start_matches("https://");
        self.home.write(
            "c1.toml",
            format!("data = 'c1'\nlisten = '{listen}'\nhttp = '{http}'\nhttp_tls = true\n"),
        )?;
        Ok(())
    }

    fn log_in(&self) -> Result<()> {
        wait::until("a login", || {
            let ca = tidegate_transport::tls::CaCert::load(&self.path("c1/tls/ca.pem"))?;
            let mut login = self.command(&format!("login {} --fingerprint {}", self.url, ca.fingerprint()));
            CommandResult::run(login.stdin(File::open(self.path("c1/token"))?))?.succeeded().map(|_| Some(()))
        })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn command(&self, line: &str) -> Command {
        let mut command = self.home.command(&self.program);
        command.args(line.split(' '));
        command
    }

    fn run(&self, line: &str) -> Result<CommandResult> {
        CommandResult::run(&mut self.command(line))
    }

    fn json(&self, line: &str) -> Result<Value> {
        self.run(&format!("{line} -o json"))?.succeeded()?.json()
    }

    fn spawn(&self, line: &str, log: &str) -> Result<Child> {
        Ok(self
            .command(line)
            .stderr(File::options().append(true).create(true).open(self.path(log))?)
            .spawn()?)
    }

    fn start(&mut self) -> Result<()> {
        self.controller = Some(self.spawn("controller run --config c1.toml", "c1.log")?);
        self.log_in()
    }

    fn kill(&mut self) -> Result<()> {
        let mut controller = self.controller.take().context("no controller runs")?;
        controller.kill()?;
        Ok(controller.wait().map(drop)?)
    }

    fn join(&self, machine: &str, pool: &str) -> Result<CommandResult> {
        let token = self.json(&format!("token create --for worker --pool {pool}"))?;
        let token = token["token"].as_str().context("no token")?;
        self.run(&format!("worker join {token} --name {machine} --data {machine}"))
    }

    /// Each machine has a pool of its name.
    fn add_machine(&mut self, machine: &'static str) -> Result<()> {
        self.join(machine, machine)?.succeeded()?;
        self.agents
            .push((machine, self.spawn(&format!("worker run --data {machine}"), &format!("{machine}.log"))?));
        Ok(())
    }

    fn submit(&self, name: &str, pool: &str, command: &str) -> Result<()> {
        self.home.write("job/job.json", json!({"command": command, "compute": pool}).to_string())?;
        self.json(&format!("submit job/job.json --name {name}")).map(drop)
    }

    fn wait_for(&self, name: &str, state: &str) -> Result<Value> {
        let show = || self.json(&format!("run show {name}"));
        wait::until_value(&format!("{name} to be {state}"), show, |run| run["state"] == state)
    }

    fn completes(&self, name: &str, pool: &str) -> Result<()> {
        self.submit(name, pool, "true")?;
        self.wait_for(name, "Completed").map(drop)
    }

    /// How often the log of a machine has this text.
    fn count_in_log(&self, machine: &str, text: &str) -> Result<usize> {
        Ok(fs::read_to_string(self.path(&format!("{machine}.log")))?.matches(text).count())
    }

    fn wait_for_more(&self, machine: &str, text: &str, than: usize) -> Result<()> {
        wait::until_value(text, || self.count_in_log(machine, text), |count| *count > than).map(drop)
    }

    /// A machine that the restored controller does not know leaves, and its node number is not given again.
    fn wait_until_left(&mut self, machine: &str) -> Result<()> {
        let (_, agent) =
            self.agents.iter_mut().find(|(name, _)| *name == machine).context("no such machine")?;
        let status = wait::until("the machine to leave", || Ok(agent.try_wait()?))?;
        ensure!(status.code() == Some(6), "{status}");
        Ok(())
    }

    fn starts_from_a_copied_folder(&mut self) -> Result<()> {
        self.kill()?;
        copy_folder(&self.path("c1"), &self.path("copy"))?;
        for name in ["first", "second"] {
            self.start()?;
            self.completes(name, "w1")?;
            self.kill()?;
        }
        self.start()?;
        ensure!(self.json("status")?["term"].as_u64() < Some(10), "a restart skips no terms");
        self.add_machine("later")?;
        self.kill()?;
        fs::remove_dir_all(self.path("c1"))?;
        copy_folder(&self.path("copy"), &self.path("c1"))?;
        self.start()?;
        self.completes("on-the-copy", "w1")?;
        self.wait_until_left("later")
    }

    fn waits_in_standby_and_takes_over(&mut self) -> Result<()> {
        self.submit(
            "long",
            "w1",
            &format!("until [ -e {} ]; do sleep 0.05; done", self.path("end").display()),
        )?;
        self.wait_for("long", "Running")?;
        self.json("backup create nightly")?;
        self.add_machine("w2")?;
        self.submit("unknown", "w2", "sleep 600")?;
        self.wait_for("unknown", "Running")?;
        self.json("backup create newer")?;
        self.kill()?;
        fs::rename(self.path("c1"), self.path("deposed"))?;
        self.json("backup restore nightly --data c1")?;

        let connected = [self.count_in_log("w1", ": connected")?, self.count_in_log("w2", ": connected")?];
        let followed = self.count_in_log("w1", "following a new leader")?;
        self.start()?;
        self.wait_for_more("w1", ": connected", connected[0])?;
        self.wait_for_more("w2", ": connected", connected[1])?;
        self.submit("next", "w1", "true")?;
        ensure_output(&self.run("run explain long")?, &["--take-over"])?;
        ensure!(
            self.count_in_log("w1", "following a new leader")? == followed
                && self.path("w2/machine.toml").exists()
        );

        self.run("backup restore --take-over")?.succeeded()?;
        self.wait_until_left("w2")?;
        ensure_output(
            &self.run("backup create newer")?.ended_with(2)?,
            &["changes that this cluster lacks"],
        )?;
        copy_folder(&self.path("nightly"), &self.path("continued"))?;
        ensure_output(&self.run("backup create continued")?.succeeded()?, &["replaces the backup as of"])?;
        self.home.write("end", "")?;
        let long = self.wait_for("long", "Completed")?;
        ensure!(long["attempts"].as_array().map(Vec::len) == Some(1), "{long}");
        self.wait_for("next", "Completed").map(drop)
    }

    fn refuses_the_deposed_controller(&mut self) -> Result<()> {
        self.kill()?;
        fs::remove_dir_all(self.path("c1"))?;
        fs::rename(self.path("deposed"), self.path("c1"))?;
        let ignored = self.count_in_log("w1", "led in an earlier term")?;
        self.controller = Some(self.spawn("controller run --config c1.toml", "c1.log")?);
        self.wait_for_more("w1", "led in an earlier term", ignored)?;
        let is_refused = |output: &String| output.contains("was replaced by a restored cluster");
        wait::until_value("a refusal", || Ok(self.run("run list")?.stderr), is_refused)?;
        self.log_in()?;
        ensure_output(
            &self.run("backup create continued")?.ended_with(2)?,
            &["changes that this cluster lacks"],
        )
    }

    /// A second restore of the same backup must start at a higher term than the first.
    fn is_restored_again_at_another_address(&mut self) -> Result<()> {
        self.kill()?;
        fs::remove_dir_all(self.path("c1"))?;
        self.json("backup restore nightly --data c1 --take-over")?;
        self.choose_address()?;
        self.start()?;
        self.join("w1", "w1")?.succeeded()?;
        self.completes("moved", "w1")
    }

    /// `tidegate up` on loopback takes any free UDP port for a restored folder.
    fn is_restored_at_the_same_url_with_another_port(&mut self) -> Result<()> {
        self.json("backup create latest")?;
        let listen = UdpSocket::bind("127.0.0.1:0")?;
        self.kill()?;
        ensure_output(&self.run("worker status --data w1")?, &["not connected"])?;
        fs::remove_dir_all(self.path("c1"))?;
        self.json("backup restore latest --data c1 --take-over")?;
        self.configure(listen.local_addr()?)?;
        drop(listen);
        self.start()?;
        self.completes("found-again", "w1")?;
        ensure!(self.json("worker status --data w1")?["unreachable"].is_null());
        Ok(())
    }
}

impl Drop for LoopbackSite {
    fn drop(&mut self) {
        // `worker leave` stops the keepers and their runs. It fails on machines that have already left, which is
        // ignored.
        for (machine, _) in &self.agents {
            drop(self.run(&format!("worker leave --data {machine}")));
        }
        for process in self.agents.iter_mut().map(|(_, agent)| agent).chain(&mut self.controller) {
            drop((process.kill(), process.wait()));
        }
    }
}

#[test]
fn workers_follow_a_restored_controller_and_not_the_deposed_one() -> Result<()> {
    let mut site = LoopbackSite::create()?;
    let mut story = || {
        site.add_machine("w1")?;
        site.completes("before", "w1")?;
        site.starts_from_a_copied_folder().context("a copied directory")?;
        site.waits_in_standby_and_takes_over().context("standby")?;
        site.refuses_the_deposed_controller().context("the deposed controller")?;
        site.is_restored_again_at_another_address().context("another address")?;
        site.is_restored_at_the_same_url_with_another_port().context("another UDP port")
    };
    story().with_context(|| {
        ["c1.log", "w1.log"].map(|log| fs::read_to_string(site.path(log)).unwrap_or_default()).concat()
    })
}
