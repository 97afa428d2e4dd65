//! Starts, stops and kills a real server for a test, and removes everything it leaves.

use std::{
    fs::{self, File, OpenOptions},
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process};

use crate::{
    NodeProcess, NodeProcessRole, ServerOptions, TestHome, binary::tidegate_binary, faults::OtherBoot, http,
    nodes, processes, reserve_port, wait,
};

/// The lines of a server's configuration that hide uv, conda and the container engines of this machine.
pub const WITHOUT_BUILD_TOOLS: &str = "workers.uv = '/no/such/uv'\npreparation.conda_program = '/no/such/conda'\n\
                                       preparation.container_program = '/no/such/podman'\n";

/// How many bytes of the server's log an error shows.
const LOG_SHOWN: usize = 8 << 10;
/// Time limit for a server to drain and stop.
const STOP: Duration = Duration::from_secs(60);

/// A `tidegate up` for one test, with its nodes. When dropped, it kills all their processes and removes their cgroups
/// and folders. If the test failed, it prints the server's log first.
#[derive(Debug)]
pub struct TestCluster {
    pub(crate) home: TestHome,
    pub(crate) program: PathBuf,
    options: ServerOptions,
    data: PathBuf,
    address: SocketAddr,
    server: Option<Child>,
    /// Set after a simulated reboot.
    boot: Option<OtherBoot>,
}

impl TestCluster {
    /// Starts a server with the default options.
    pub fn up() -> Result<TestCluster> {
        ServerOptions::default().up()
    }

    pub fn options() -> ServerOptions {
        ServerOptions::default()
    }

    pub(crate) fn start(options: ServerOptions) -> Result<TestCluster> {
        let home = TestHome::new()?;
        let data = options.data.clone().unwrap_or_else(|| home.path().join("data"));
        let port = match options.port {
            Some(port) => port,
            None => reserve_port()?,
        };
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let program = options.program.clone().map_or_else(tidegate_binary, Ok)?;
        let mut cluster = TestCluster { home, program, options, data, address, server: None, boot: None };
        cluster.restart()?;
        Ok(cluster)
    }

    /// Starts the server on its existing folder and port, and waits until it is ready. If it fails, the error
    /// shows its log.
    pub fn restart(&mut self) -> Result<()> {
        self.launch()?;
        wait::until(&format!("the server at {} to be ready", self.url()), || {
            if let Some(status) = self.try_wait()? {
                // The server will not come up, so the loop ends with this error instead of waiting for the deadline.
                return Ok(Some(Err(anyhow::anyhow!("the server ended with {status}"))));
            }
            if !self.has_come_up() {
                return Ok(None);
            }
            let response = self.request("GET /readyz", &[("Host", &self.address.to_string())], b"")?;
            // An HTTPS server rejects this plain HTTP request, which also proves that it is up.
            let is_up = response.status == 200 || response.body.contains("problem:plain-http");
            Ok(is_up.then_some(Ok(())))
        })
        .and_then(|ready| ready)
        .with_context(|| format!("its log:\n{}", self.log_tail()))
    }

    /// Starts the server without waiting, for tests in which it must refuse to start. See [`TestCluster::wait_for_end`].
    pub fn launch(&mut self) -> Result<()> {
        if self.server.is_some() {
            bail!("the server is already running");
        }
        let log = self.open_log()?;
        let stdout = File::create(self.stdout_path())?;
        let mut command = self.server_command();
        command
            .arg("up")
            .arg("--data")
            .arg(&self.data)
            .args(["--http", &self.address.to_string(), "-o", "json"])
            .args(&self.options.arguments)
            .envs(self.options.environment.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .stdout(stdout)
            .stderr(log);
        // The default configuration hides the host's build tools, with which nodes would download what jobs name.
        if !self.options.arguments.iter().any(|arg| arg.to_string_lossy().starts_with("--config")) {
            command.arg("--config").arg(self.home.write(".without-tools.toml", WITHOUT_BUILD_TOOLS)?);
        }
        let server = command.spawn().with_context(|| format!("cannot start {}", self.program.display()))?;
        self.server = Some(server);
        Ok(())
    }

    /// The command that starts the program, through a launcher if the options or a simulated reboot need one.
    fn server_command(&self) -> Command {
        if let Some((launcher, arguments)) = self.options.launcher.split_first() {
            let mut command = self.home.command(Path::new(launcher));
            command.args(arguments).arg(&self.program);
            command
        } else if let Some(boot) = &self.boot {
            let (launcher, arguments) = boot.launcher();
            let mut command = self.home.command(Path::new(launcher));
            command.args(arguments).arg(&self.program);
            command
        } else {
            self.home.command(&self.program)
        }
    }

    pub fn data(&self) -> &Path {
        &self.data
    }

    /// The test's own folder, which is removed with the cluster.
    pub fn home(&self) -> &TestHome {
        &self.home
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The server's address as `http://...`.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// The server's whole log, over all its starts. Panics if the log cannot be read, since a check that it contains
    /// no secret would otherwise pass.
    pub fn log(&self) -> String {
        let bytes = fs::read(self.log_path()).expect("the server's log can be read");
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// The end of the server's log, for the message of a failure.
    pub fn log_tail(&self) -> String {
        match fs::read(self.log_path()) {
            Ok(bytes) => {
                String::from_utf8_lossy(&bytes[bytes.len().saturating_sub(LOG_SHOWN)..]).into_owned()
            }
            Err(error) => format!("(cannot read the log: {error})"),
        }
    }

    /// Sends an HTTP request such as `GET /healthz` with only these headers and the length of the body.
    pub fn request(&self, line: &str, headers: &[(&str, &str)], body: &[u8]) -> Result<http::ApiResponse> {
        http::request(self.address, line, headers, body, http::TIMEOUT)
    }

    /// Like [`TestCluster::request`], for a request that is minutes of work on a small machine.
    pub fn long_request(
        &self,
        line: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Result<http::ApiResponse> {
        http::request(self.address, line, headers, body, 20 * http::TIMEOUT)
    }

    /// Kills the server with SIGKILL. Its nodes keep running.
    pub fn kill_controller(&mut self) -> Result<()> {
        let mut server = self.server.take().context("the server is not running")?;
        server.kill()?;
        server.wait()?;
        Ok(())
    }

    /// Simulates a reboot of the machine: kills the server and all processes of its nodes, removes their cgroups, and
    /// starts the server again with another boot id.
    pub fn reboot(&mut self, boot: &OtherBoot) -> Result<()> {
        self.kill_controller()?;
        nodes::end(&self.data)?;
        self.boot = Some(boot.clone());
        self.restart()
    }

    /// Stops the server as Ctrl-C does, and waits until it has ended.
    pub fn stop(&mut self) -> Result<ExitStatus> {
        self.signal(Signal::INT)?;
        self.wait_for_end()
    }

    pub fn signal(&self, signal: Signal) -> Result<()> {
        let pid = self.server_pid().and_then(Pid::from_raw).context("the server is not running")?;
        Ok(kill_process(pid, signal)?)
    }

    /// Waits until the server ends by itself.
    pub fn wait_for_end(&mut self) -> Result<ExitStatus> {
        let status = wait::until_within(STOP, "the server's end", || self.try_wait());
        let status = status.with_context(|| format!("its log:\n{}", self.log_tail()))?;
        self.server = None;
        Ok(status)
    }

    /// The server's process id, unless the server was stopped or killed.
    pub fn server_pid(&self) -> Option<i32> {
        self.server.as_ref().map(|server| server.id().cast_signed())
    }

    pub fn agents(&self) -> Result<Vec<NodeProcess>> {
        self.processes(NodeProcessRole::Agent)
    }

    pub fn keepers(&self) -> Result<Vec<NodeProcess>> {
        self.processes(NodeProcessRole::Keeper)
    }

    /// The processes of all runs, including child processes.
    pub fn run_processes(&self) -> Result<Vec<NodeProcess>> {
        self.processes(NodeProcessRole::Run)
    }

    fn processes(&self, role: NodeProcessRole) -> Result<Vec<NodeProcess>> {
        let mut all = processes::find_for_nodes(&processes::node_folders(&self.data)?)?;
        all.retain(|process| process.role == role);
        Ok(all)
    }

    /// The server's exit status if it has ended.
    fn try_wait(&mut self) -> Result<Option<ExitStatus>> {
        Ok(self.server.as_mut().context("the server is not running")?.try_wait()?)
    }

    /// Whether this server has reported that it is up. Another process could be answering on its port.
    fn has_come_up(&self) -> bool {
        let stdout = fs::read(self.stdout_path()).unwrap_or_default();
        let started: serde_json::Value = serde_json::from_slice(&stdout).unwrap_or_default();
        started["pid"].as_i64() == self.server_pid().map(i64::from)
    }

    fn stdout_path(&self) -> PathBuf {
        self.home.path().join("server.json")
    }

    fn log_path(&self) -> PathBuf {
        self.home.path().join("server.log")
    }

    fn open_log(&self) -> Result<File> {
        Ok(OpenOptions::new().append(true).create(true).open(self.log_path())?)
    }

    /// Kills all processes and removes all cgroups. [`TestHome`] removes the folders.
    fn clean_up(&mut self) -> Result<()> {
        if self.server.is_some() {
            self.kill_controller()?;
        }
        nodes::clear(&self.data)
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- last lines of the server's log\n{}", self.log_tail());
        }
        if let Err(error) = self.clean_up() {
            eprintln!("cannot clean up after the test: {error:#}");
            assert!(std::thread::panicking(), "cannot clean up after the test: {error:#}");
        }
    }
}
