//! A node for tests: a folder, the process of an agent, and a controller, which leads in most tests.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    time::{Duration, Instant},
};

use tempfile::TempDir;
use tidegate_store::Digest;
use tidegate_transport::tls::PeerRole;
use tidegate_types::gpus::Devices;
use tidegate_types::{
    ids::{ContentId, Fence, RunId, Slot},
    job::OnDisconnect,
    message::Assignment,
    resources::Resources,
    time::Millis,
};
use tidegate_worker::WorkerConfig;

use crate::agent::controller::{TIMEOUT, TestController};

pub(crate) struct AgentNode {
    pub(crate) controller: TestController,
    pub(crate) folder: TempDir,
    pub(crate) config: WorkerConfig,
    pub(crate) incarnation: u64,
    agent: Option<Child>,
}

impl AgentNode {
    /// A node whose agent is connected.
    pub(crate) async fn new() -> Self {
        Self::with(|_| {}).await
    }

    /// A node with other settings, whose agent is connected.
    pub(crate) async fn with(change: impl FnOnce(&mut WorkerConfig)) -> Self {
        let mut node = Self::prepare(change);
        node.start_agent();
        let (incarnation, attempts) = node.controller.accept().await;
        assert_eq!(attempts, []);
        node.incarnation = incarnation;
        node
    }

    /// A node whose agent is not started yet.
    pub(crate) fn prepare(change: impl FnOnce(&mut WorkerConfig)) -> Self {
        let controller = TestController::new();
        let folder = TempDir::new().unwrap();
        let capacity = Resources { vcpu: 64, memory_mib: 64 << 10, gpu_milli: 0 };
        let mut config = WorkerConfig::new(7, "c", folder.path().join("node"), &capacity);
        fs::create_dir(&config.folder).unwrap();
        config.controller_file = folder.path().join("controllers");
        config.identity = folder.path().join("identity.pem");
        config.ca = folder.path().join("ca.pem");
        change(&mut config);
        controller
            .ca
            .issue(PeerRole::Worker, "n7", Duration::from_secs(3600))
            .unwrap()
            .save(&config.identity)
            .unwrap();
        controller.ca.cert().save(&config.ca).unwrap();
        fs::write(folder.path().join("worker.toml"), config.to_toml().unwrap()).unwrap();
        let node = Self { controller, folder, config, incarnation: 0, agent: None };
        node.write_address();
        node
    }

    /// Writes the controller's address to the address file.
    pub(crate) fn write_address(&self) {
        self.write_addresses(&[self.controller.address()]);
    }

    /// Replaces the address file atomically, as a controller does.
    pub(crate) fn write_addresses(&self, addresses: &[SocketAddr]) {
        let lines: Vec<String> = addresses.iter().map(SocketAddr::to_string).collect();
        let new = self.path("controllers.new");
        fs::write(&new, format!("# here\n{}\n", lines.join("\n"))).unwrap();
        fs::rename(new, &self.config.controller_file).unwrap();
    }

    pub(crate) fn start_agent(&mut self) {
        let log = fs::OpenOptions::new().append(true).create(true).open(self.path("agent.log")).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_tidegate-agent"));
        command.arg("agent").arg(self.path("worker.toml")).env("RUST_LOG", "debug,quinn=info,rustls=info");
        command.env("TIDEGATE_TOKEN", "secret").stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        self.agent = Some(command.spawn().unwrap());
    }

    /// Kills the agent, and waits for its end.
    pub(crate) fn kill_agent(&mut self) {
        let mut agent = self.agent.take().unwrap();
        agent.kill().unwrap();
        agent.wait().unwrap();
    }

    pub(crate) fn signal_agent(&self, signal: rustix::process::Signal) {
        let pid = rustix::process::Pid::from_child(self.agent.as_ref().unwrap());
        rustix::process::kill_process(pid, signal).unwrap();
    }

    /// Waits until the agent has ended by itself.
    pub(crate) async fn agent_ends(&mut self) -> ExitStatus {
        let mut agent = self.agent.take().unwrap();
        let mut status = None;
        until("the agent has ended", || {
            status = agent.try_wait().unwrap();
            status.is_some()
        })
        .await;
        status.unwrap()
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(crate) fn attempt(&self, fence: u64) -> PathBuf {
        self.config.folder.join("runs").join(fence.to_string())
    }

    /// Starts a command with default settings.
    pub(crate) async fn run(&self, fence: u64, command: &str) {
        self.run_job(fence, &job(command, "")).await;
    }

    /// Starts a job, and sends its body along.
    pub(crate) async fn run_job(&self, fence: u64, body: &str) {
        self.run_assignment(assignment(fence, body), Some(body)).await;
    }

    pub(crate) async fn run_assignment(&self, assignment: Assignment, body: Option<&str>) {
        self.controller.assign(assignment, body).await;
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.path("agent.log")).unwrap()
    }

    fn keeper_pid(&self) -> Option<i32> {
        let pid_if_keeper = |entry: fs::DirEntry| {
            let command = fs::read(entry.path().join("cmdline")).ok()?;
            let text = String::from_utf8_lossy(&command).replace('\0', " ");
            let ours =
                text.contains("keeper --folder") && text.contains(&self.config.folder.display().to_string());
            if !ours {
                return None;
            }
            entry.file_name().to_str()?.parse::<i32>().ok()
        };
        fs::read_dir("/proc").unwrap().flatten().find_map(pid_if_keeper)
    }

    /// Whether the node's keeper is running.
    pub(crate) fn has_keeper(&self) -> bool {
        self.keeper_pid().is_some()
    }

    pub(crate) fn kill_keeper(&self) {
        self.signal_keeper(rustix::process::Signal::KILL);
    }

    pub(crate) fn signal_keeper(&self, signal: rustix::process::Signal) {
        let pid = self.keeper_pid().expect("a keeper is running");
        let pid = rustix::process::Pid::from_raw(pid).unwrap();
        rustix::process::kill_process(pid, signal).unwrap();
    }
}

impl Drop for AgentNode {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("the agent's log:\n{}", self.log());
            println!(
                "the keeper's log:\n{}",
                fs::read_to_string(self.config.folder.join("keeper.log")).unwrap_or_default()
            );
        }
        if let Some(mut agent) = self.agent.take() {
            let _dead = agent.kill();
            let _reaped = agent.wait();
        }
        // On SIGTERM the keeper stops its runs, and exits.
        if let Some(pid) = self.keeper_pid().and_then(rustix::process::Pid::from_raw) {
            let _signaled = rustix::process::kill_process(pid, rustix::process::Signal::TERM);
            let deadline = Instant::now() + TIMEOUT;
            while self.has_keeper() && Instant::now() < deadline {
                std::thread::sleep(Duration::from_millis(5));
            }
        }
    }
}

/// A job's body with a command, and further keys.
pub(crate) fn job(command: &str, more: &str) -> String {
    let command = serde_json::Value::from(command);
    let comma = if more.is_empty() { "" } else { "," };
    format!(r#"{{"command":{command}{comma}{more}}}"#)
}

pub(crate) fn assignment(fence: u64, body: &str) -> Assignment {
    Assignment {
        devices: Devices::default(),
        checkpoint: None,
        resume: Default::default(),
        gpu_policy: Default::default(),
        is_alone: false,
        tenant: None,
        gang: None,
        fence: Fence(fence),
        slot: Slot { run: RunId(fence), element: 0 },
        count: 1,
        run: format!("run-{fence}"),
        workspace: "main".into(),
        attempt: 1,
        resources: Resources { vcpu: 1, memory_mib: 512, gpu_milli: 0 },
        body: ContentId::from(Digest::of(body.as_bytes())),
        on_disconnect: OnDisconnect::Continue,
        grace: Millis(2000),
        is_leased: false,
        unix_user: None,
        settings: Default::default(),
    }
}

/// Waits until `holds` is true.
pub(crate) async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !holds() {
        assert!(Instant::now() < deadline, "timed out after {TIMEOUT:?} waiting until: {what}");
        // Sleep asynchronously, because this process must keep serving its end of the link.
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

pub(crate) fn lines(path: &Path) -> usize {
    fs::read_to_string(path).map_or(0, |text| text.lines().count())
}
