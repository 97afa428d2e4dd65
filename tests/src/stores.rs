//! Real servers of datastores on loopback ports, and a relay that makes them fail.

use std::{
    fs::{self, File},
    io::{Read, Write},
    net::{Shutdown, TcpListener, TcpStream},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    thread,
    time::Duration,
};

use anyhow::{Result, ensure};
use serde_json::json;
use tempfile::TempDir;

use crate::{faults::requirements::run_checked, has_programs, reserve_port, wait};

/// A server process that is killed when this is dropped.
pub struct StoreServer {
    child: Child,
    pub port: u16,
    pub folder: TempDir,
}

impl StoreServer {
    /// Starts the server in `folder`, and waits until it listens on `port`.
    pub fn start(command: &mut Command, port: u16, folder: TempDir) -> Result<Self> {
        let log = folder.path().join("log");
        let file = File::create(&log)?;
        command.env("HOME", folder.path()).current_dir(folder.path());
        let child = command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file).spawn()?;
        let mut server = Self { child, port, folder };
        wait::until_every(Duration::from_millis(20), wait::DEADLINE, "a store to listen", || {
            ensure!(server.child.try_wait()?.is_none(), "it has ended: {}", fs::read_to_string(&log)?);
            Ok(TcpStream::connect(("127.0.0.1", port)).ok())
        })?;
        Ok(server)
    }
}

impl Drop for StoreServer {
    fn drop(&mut self) {
        let _has_ended = self.child.kill().and_then(|()| self.child.wait());
    }
}

/// SeaweedFS as an S3 server with the bucket `lab`. The users `one` and `two` have full access, and `reader` may not write.
pub struct Seaweed(pub StoreServer);

impl Seaweed {
    /// The secret key of a user, whose name is its access key.
    pub fn key(user: &str) -> String {
        format!("key-of-{user}-0123456789")
    }

    pub fn start(test: &str) -> Result<Option<Self>> {
        if !has_programs(
            test,
            &["weed", "rclone"],
            "seaweedfs and rclone, which `make test-clients` installs",
        )? {
            return Ok(None);
        }
        let folder = TempDir::new()?;
        let port = reserve_port()?;
        let user = |name: &str, actions: &[&str]| json!({"name": name, "credentials": [{"accessKey": name, "secretKey": Self::key(name)}], "actions": actions});
        let all = ["Admin", "Read", "Write", "List"];
        let users = [user("one", &all), user("two", &all), user("reader", &["Read", "List"])];
        fs::write(folder.path().join("s3.json"), json!({"identities": users}).to_string())?;
        // Creates an empty volume in format version 3, because SeaweedFS creates no volume in its first 15 seconds.
        fs::write(folder.path().join("lab_1.dat"), [3, 0, 0, 0, 0, 0, 0, 0])?;
        fs::write(folder.path().join("lab_1.idx"), [])?;
        let mut command = Command::new("weed");
        command.args([
            "server",
            "-dir=.",
            "-ip=127.0.0.1",
            "-ip.bind=127.0.0.1",
            "-master.telemetry=false",
            "-volume.max=100",
        ]);
        command.args([
            "-s3",
            "-s3.config=s3.json",
            "-s3.port.iceberg=0",
            "-master.peers=none",
            "-master.volumeSizeLimitMB=30000",
        ]);
        command.arg(format!("-s3.port={port}"));
        for part in [
            "master.port",
            "volume.port",
            "filer.port",
            "master.port.grpc",
            "volume.port.grpc",
            "filer.port.grpc",
            "s3.port.grpc",
        ] {
            command.arg(format!("-{part}={}", reserve_port()?));
        }
        let store = Self(StoreServer::start(&mut command, port, folder)?);
        wait::until("SeaweedFS to take a file", || {
            Ok(store.rclone(&["mkdir", "s3:lab"]).and_then(|_| store.put("ready", "yes")).ok())
        })?;
        Ok(Some(store))
    }

    /// An rclone command with this server as the remote `s3:`.
    pub fn command(&self) -> Command {
        let mut command = Command::new("rclone");
        command
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .args(["--config=", "--retries=1"]);
        let endpoint = format!("http://127.0.0.1:{}", self.0.port);
        let key = Self::key("one");
        let settings = [
            ("TYPE", "s3"),
            ("PROVIDER", "Other"),
            ("ENDPOINT", &endpoint),
            ("ACCESS_KEY_ID", "one"),
            ("SECRET_ACCESS_KEY", &key),
        ];
        command.envs(settings.map(|(name, value)| (format!("RCLONE_CONFIG_S3_{name}"), value)));
        command
    }

    pub fn rclone(&self, arguments: &[&str]) -> Result<String> {
        run_checked(self.command().args(arguments), "")
    }

    pub fn put(&self, path: &str, content: &str) -> Result<()> {
        run_checked(self.command().args(["rcat", &format!("s3:lab/{path}")]), content).map(drop)
    }

    pub fn get(&self, path: &str) -> Result<String> {
        self.rclone(&["cat", &format!("s3:lab/{path}")])
    }

    /// All files below a prefix, sorted.
    pub fn files(&self, prefix: &str) -> Result<Vec<String>> {
        let listed = self.rclone(&["lsf", "-R", "--files-only", &format!("s3:lab/{prefix}")])?;
        let mut files: Vec<String> = listed.lines().map(str::to_owned).collect();
        files.sort();
        Ok(files)
    }

    /// The file of a datastore at `port`, which is the server's or a relay's.
    pub fn datastore(name: &str, port: u16, user: &str) -> String {
        let key = Self::key(user);
        format!(
            "{{name: {name}, type: s3, bucket: lab, endpoint: 'http://127.0.0.1:{port}', \
             credentials: {{access_key_id: {user}, secret_access_key: {key}}}}}"
        )
    }
}

/// An SFTP server for the user `ann`, with a password.
pub struct SftpServer {
    pub server: StoreServer,
    pub host_key: String,
}

impl SftpServer {
    pub const PASSWORD: &str = "password-of-ann";

    pub fn start(test: &str) -> Result<Option<Self>> {
        if !has_programs(
            test,
            &["rclone", "ssh-keygen"],
            "openssh-client, and rclone, which `make test-clients` installs",
        )? {
            return Ok(None);
        }
        let folder = TempDir::new()?;
        let port = reserve_port()?;
        let host_key = Self::new_key(&folder.path().join("key"))?;
        fs::create_dir(folder.path().join("files"))?;
        let mut command = Command::new("rclone");
        command.args([
            "serve",
            "sftp",
            "files",
            "--config=",
            "--key=key",
            "--dir-cache-time=0",
            "--user=ann",
            "--pass",
            Self::PASSWORD,
        ]);
        let server = StoreServer::start(command.arg(format!("--addr=127.0.0.1:{port}")), port, folder)?;
        Ok(Some(Self { server, host_key }))
    }

    /// Returns the public key.
    pub fn new_key(file: &Path) -> Result<String> {
        run_checked(
            Command::new("ssh-keygen").args(["-q", "-t", "ed25519", "-N", "", "-C", "", "-f"]).arg(file),
            "",
        )?;
        Ok(fs::read_to_string(file.with_extension("pub"))?.trim().to_owned())
    }

    pub fn files(&self) -> PathBuf {
        self.server.folder.path().join("files")
    }
}

/// What a relay does.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RelayMode {
    #[default]
    Open,
    /// Stops forwarding once it has forwarded this many bytes in total.
    HangsAt(u64),
    /// Closes one connection after this many bytes in total, then becomes `Open`.
    CutsOnceAt(u64),
    CutsAll,
}

/// Passes connections on to a loopback port, and counts their bytes.
#[derive(Clone)]
pub struct StoreRelay {
    pub port: u16,
    state: Arc<Mutex<StoreRelayState>>,
    mode_changed: Arc<Condvar>,
}

#[derive(Default)]
struct StoreRelayState {
    mode: RelayMode,
    bytes: u64,
}

impl StoreRelay {
    pub fn to(port: u16) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let relay =
            Self { port: listener.local_addr()?.port(), state: Arc::default(), mode_changed: Arc::default() };
        let shared = relay.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let Ok(server) = TcpStream::connect(("127.0.0.1", port)) else { continue };
                let client = Arc::new(client);
                let server = Arc::new(server);
                for (from, to) in [(client.clone(), server.clone()), (server, client)] {
                    let relay = shared.clone();
                    thread::spawn(move || relay.pass(&from, &to));
                }
            }
        });
        Ok(relay)
    }

    fn pass(&self, mut from: &TcpStream, mut to: &TcpStream) {
        let mut buffer = vec![0; 16 << 10];
        while let Ok(count @ 1..) = from.read(&mut buffer) {
            let hangs = |state: &mut StoreRelayState| matches!(state.mode, RelayMode::HangsAt(at) if state.bytes >= at);
            let mut state =
                self.mode_changed.wait_while(self.lock(), hangs).unwrap_or_else(PoisonError::into_inner);
            if matches!(state.mode, RelayMode::CutsOnceAt(at) if state.bytes >= at) {
                state.mode = RelayMode::Open;
                break;
            }
            state.bytes += count as u64;
            let is_cut = state.mode == RelayMode::CutsAll;
            drop(state);
            if is_cut || to.set_nodelay(true).and_then(|()| to.write_all(&buffer[..count])).is_err() {
                break;
            }
        }
        let _closed = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
    }

    fn lock(&self) -> MutexGuard<'_, StoreRelayState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn set(&self, mode: RelayMode) {
        self.lock().mode = mode;
        self.mode_changed.notify_all();
    }

    pub fn mode(&self) -> RelayMode {
        self.lock().mode
    }

    pub fn bytes(&self) -> u64 {
        self.lock().bytes
    }
}
