//! Runs several real controllers of one cluster, each a process with its own data folder. They can fail one by one, and
//! everything is removed at the end of the test, even if it fails.
//!
//! ```no_run
//! # fn example() -> anyhow::Result<()> {
//! use tidegate_tests::{Replicas, wait};
//!
//! let mut replicas = Replicas::create(3)?;
//! replicas.start_all()?;
//! let leader = replicas.leader()?;
//! replicas.kill(leader.at)?;
//! let next = replicas.wait_for_lead_after(leader.term)?;
//! replicas.start(leader.at)?;
//! replicas.wait_for_all()?;
//! replicas.finish()
//! # }
//! ```

mod faults;
mod leadership;
mod membership;
mod network;
mod replica;

use std::{
    fs::{self, DirBuilder},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    process::{Command, ExitStatus, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;

use crate::{
    CommandResult, NodeProcess, NodeProcessRole, TestCaller, TestHome,
    binary::tidegate_binary,
    faults::{NetworkHosts, SmallDisk},
    nodes, processes, wait,
};
use network::ReplicaNetwork;
use replica::ReplicaProcess;

pub use leadership::{CurrentLeader, TermStart};

/// Time limit for a controller to stop.
const STOP: Duration = Duration::from_secs(30);
/// Timeout of requests about the cluster. A controller without a leader first waits for one.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The controllers of one cluster, numbered from 0 in the order of their creation. When dropped, it kills all their
/// processes and those of their nodes, and removes their files. It first prints the last lines of the logs, unless the
/// test ended with [`Replicas::finish`].
#[derive(Debug)]
pub struct Replicas {
    members: Vec<ReplicaProcess>,
    token: String,
    finished: bool,
    program: PathBuf,
    /// These fields are dropped in this order after `drop` has ended all processes, which may use the
    /// disks and folders.
    disks: Vec<(usize, SmallDisk)>,
    network: ReplicaNetwork,
    home: TestHome,
}

impl Replicas {
    /// Creates `count` controllers on loopback, with nodes on this machine, but does not start them.
    pub fn create(count: usize) -> Result<Replicas> {
        Replicas::create_with(tidegate_binary()?, count)
    }

    /// As [`Replicas::create`], with another program, for example of an earlier release.
    pub fn create_with(program: PathBuf, count: usize) -> Result<Replicas> {
        Replicas::on(ReplicaNetwork::loopback(count)?, count, program)
    }

    /// Sets the program for controllers that are started from now on.
    pub fn install(&mut self, program: PathBuf) {
        self.program = program;
    }

    /// Creates controllers that run in the first `count` hosts; the nodes are spread over the other hosts. Clients must
    /// run in a host too: see [`Replicas::caller`]. Starts nothing.
    pub fn in_hosts(hosts: NetworkHosts, count: usize) -> Result<Replicas> {
        Replicas::on(ReplicaNetwork::hosts(hosts, count)?, count, tidegate_binary()?)
    }

    fn on(network: ReplicaNetwork, count: usize, program: PathBuf) -> Result<Replicas> {
        let home = TestHome::new()?;
        let mut replicas = Replicas {
            members: Vec::new(),
            token: String::new(),
            finished: false,
            program,
            disks: Vec::new(),
            network,
            home,
        };
        let bundles = replicas.home.path().join("bundles");
        let mut init = replicas.home.command(&replicas.program);
        init.args(["controller", "init", "--out"]).arg(&bundles);
        init.args((0..count).map(|at| replicas.network.listen(at).to_string()));
        run(&mut init)?;
        replicas.token = read_token(&bundles.join("c1.token"))?;
        // The controllers of one machine share the nodes' folder, because the leader controls the nodes.
        DirBuilder::new().mode(0o700).create(replicas.nodes_data())?;
        for at in 0..count {
            let number = at as u64 + 1;
            replicas.add_member(number, bundles.join(format!("c{number}.join")))?;
        }
        Ok(replicas)
    }

    /// Creates the folder and configuration of a controller; returns its index.
    fn add_member(&mut self, id: u64, bundle: PathBuf) -> Result<usize> {
        let at = self.members.len();
        let data = self.home.path().join(format!("controller-{at}"));
        let text = self.network.configuration(at, &data, &self.nodes_data(), self.home.path())?;
        let config = self.home.write(&format!("controller-{at}.toml"), text)?;
        let log = self.home.path().join(format!("controller-{at}.log"));
        self.members.push(ReplicaProcess { id, data, config, log, bundle, ..ReplicaProcess::default() });
        Ok(at)
    }

    /// Adds tables to the file of each controller, for its next start.
    pub fn configure(&self, tables: &str) -> Result<()> {
        for member in &self.members {
            fs::write(&member.config, fs::read_to_string(&member.config)? + tables)?;
        }
        Ok(())
    }

    /// Sets after how many seconds of silence the runs of a node are queued again. Only for controllers that were
    /// not started yet.
    pub fn set_lost_after(&mut self, seconds: u64) -> Result<()> {
        for member in &self.members {
            let mut text = fs::read_to_string(&member.config)?;
            if !text.contains("[workers]") {
                text.push_str("[workers]\n");
            }
            // `[workers]` is the last table in the file.
            text.push_str(&format!("lost_after = {seconds}\n"));
            fs::write(&member.config, text)?;
        }
        Ok(())
    }

    /// Number of controllers, including removed and stopped ones.
    pub fn count(&self) -> usize {
        self.members.len()
    }

    /// Starts all controllers that are not running, and waits until each is ready.
    pub fn start_all(&mut self) -> Result<()> {
        for at in 0..self.count() {
            if !self.is_running(at) {
                self.start(at)?;
            }
        }
        (0..self.count()).try_for_each(|at| self.wait_until_ready(at))
    }

    /// Starts one controller without waiting for it.
    pub fn start(&mut self, at: usize) -> Result<()> {
        let mut command = self.home.command(&self.program);
        command.args(["controller", "run"]);
        self.members[at].prepare(&mut command)?;
        let child = self.network.spawn(at, &mut command)?;
        self.members[at].child = Some(child);
        Ok(())
    }

    /// Waits until a controller is ready: it belongs to its cluster and knows a leader. If it fails, the error
    /// shows its log.
    pub fn wait_until_ready(&mut self, at: usize) -> Result<()> {
        let caller = self.caller(at).timeout(REQUEST_TIMEOUT);
        wait::until(&format!("controller {at} to be ready"), || {
            if let Some(status) = self.members[at].try_wait()? {
                return Ok(Some(Err(anyhow::anyhow!("controller {at} ended with {status}"))));
            }
            Ok((caller.send("GET /readyz", b"")?.status == 200).then_some(Ok(())))
        })
        .and_then(|ready| ready)
        .with_context(|| format!("its log:\n{}", self.log(at)))
    }

    /// Whether the controller was started and not stopped or killed since.
    pub fn is_running(&self, at: usize) -> bool {
        self.members[at].child.is_some()
    }

    /// Indexes of the running controllers.
    pub fn running(&self) -> Vec<usize> {
        (0..self.count()).filter(|at| self.is_running(*at)).collect()
    }

    /// Kills a controller with SIGKILL. Its nodes keep running.
    pub fn kill(&mut self, at: usize) -> Result<()> {
        self.members[at].kill()
    }

    /// Stops a controller with SIGTERM and waits until it has ended.
    pub fn stop(&mut self, at: usize) -> Result<ExitStatus> {
        self.members[at].signal(Signal::TERM)?;
        self.wait_for_end(at)
    }

    /// Waits until a controller ends by itself.
    pub fn wait_for_end(&mut self, at: usize) -> Result<ExitStatus> {
        let status =
            wait::until_within(STOP, &format!("controller {at} to end"), || self.members[at].try_wait());
        let status = status.with_context(|| format!("its log:\n{}", self.log(at)))?;
        self.members[at].child = None;
        Ok(status)
    }

    /// The process id of a controller.
    pub fn pid(&self, at: usize) -> Result<i32> {
        self.members[at].pid()
    }

    /// The processes of all nodes that have this role.
    pub fn processes(&self, role: NodeProcessRole) -> Result<Vec<NodeProcess>> {
        let mut all = processes::find_for_nodes(&processes::node_folders(&self.nodes_data())?)?;
        all.retain(|process| process.role == role);
        Ok(all)
    }

    /// The controller's number in the cluster, which is also in its certificate.
    pub fn id(&self, at: usize) -> u64 {
        self.members[at].id
    }

    /// The controller's data folder, which is created at its first start.
    pub fn data(&self, at: usize) -> &Path {
        &self.members[at].data
    }

    pub fn log(&self, at: usize) -> String {
        let log = &self.members[at].log;
        fs::read_to_string(log).unwrap_or_else(|error| format!("(cannot read {}: {error})", log.display()))
    }

    /// The test's own folder, which is removed with the controllers.
    pub fn home(&self) -> &TestHome {
        &self.home
    }

    /// The hosts, if the controllers run in hosts.
    pub fn hosts(&self) -> Option<&NetworkHosts> {
        self.network.as_hosts()
    }

    /// An HTTP client for one controller. If controllers run in hosts, the client connects from the same host.
    pub fn caller(&self, at: usize) -> TestCaller {
        self.network.caller(at, &self.token)
    }

    /// HTTP clients for all controllers that were not removed.
    pub fn callers(&self) -> Vec<TestCaller> {
        (0..self.count()).filter(|at| !self.members[*at].removed).map(|at| self.caller(at)).collect()
    }

    /// The token for HTTP clients, which all controllers accept.
    pub fn token(&self) -> &str {
        &self.token
    }

    /// Runs `tidegate` until it ends, with the addresses of all controllers. If these run in hosts, it runs in host
    /// `at` and uses only the controller there.
    pub fn tidegate(&self, at: usize, arguments: &[&str]) -> Result<CommandResult> {
        let mut command = self.command(at, arguments);
        let output = self.network.output(at, &mut command)?;
        Ok(CommandResult::of(arguments.iter().map(Into::into).collect(), output))
    }

    /// The same command, for a test that does something else while it runs. Not for controllers in hosts.
    pub fn command(&self, at: usize, arguments: &[&str]) -> Command {
        let mut command = self.home.command(&self.program);
        let servers = match self.hosts() {
            Some(_) => vec![self.caller(at)],
            None => self.callers(),
        };
        let urls: Vec<String> = servers.iter().map(|server| format!("http://{}", server.address())).collect();
        command.env("TIDEGATE_SERVER", urls.join(",")).env("TIDEGATE_TOKEN", &self.token);
        command.args(arguments).stdin(Stdio::null());
        command
    }

    /// The folder that contains the nodes' folder `nodes`.
    fn nodes_data(&self) -> PathBuf {
        self.home.path().join("machine")
    }

    fn clean_up(&mut self) -> Result<()> {
        for member in self.members.iter_mut().filter(|member| member.child.is_some()) {
            member.kill()?;
        }
        nodes::clear(&self.nodes_data())
    }
}

impl Drop for Replicas {
    fn drop(&mut self) {
        // Tests usually fail with an error, not a panic, so `thread::panicking` would not be enough here.
        if !self.finished {
            for at in 0..self.count() {
                let log = self.log(at);
                let lines: Vec<&str> = log.lines().collect();
                let last = lines[lines.len().saturating_sub(40)..].join("\n");
                eprintln!("--- last lines of the log of controller {at} (c{})\n{last}", self.id(at));
            }
        }
        if let Err(error) = self.clean_up() {
            eprintln!("cannot clean up after the test: {error:#}");
            assert!(std::thread::panicking(), "cannot clean up after the test: {error:#}");
        }
    }
}

fn read_token(file: &Path) -> Result<String> {
    let text = fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    ensure!(!text.trim().is_empty(), "{} is empty", file.display());
    Ok(text.trim().to_owned())
}

/// Runs `tidegate`, which must succeed.
fn run(command: &mut Command) -> Result<CommandResult> {
    CommandResult::run(command.stdin(Stdio::null()))?.succeeded()
}
