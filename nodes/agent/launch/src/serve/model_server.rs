//! The HTTP server of a model: its process, the connections to it, and its probes.

use std::{
    env, fs, io,
    net::{Ipv4Addr, TcpListener},
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    sync::{Mutex, OnceLock, PoisonError},
    time::Duration,
};

use tidegate_os::env_vars::{
    AML_APP_ROOT, AZUREML_MODEL_DIR, TIDEGATE_IMAGE_COMMAND, TIDEGATE_MODEL_DIR, TIDEGATE_PORT,
};
use tidegate_wire::{
    bulk::BlobData,
    peer::HttpRequest,
    serve::{InstanceSettings, ServerProbe},
};
use tokio::{
    io::AsyncWriteExt,
    net::{
        TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    process::{Child, Command},
    time::{Instant, timeout},
};

use super::{InstanceFailure, doing, http::encode_head, model_name::OnlyModel, progress::ServerProgress};

/// The file in the run's temporary folder to which a server that chooses its own port writes it.
const PORT_FILE: &str = "tidegate-port";
/// The maximum time for which an idle connection is reused. It is shorter than the idle timeout of any common server.
const IDLE_CONNECTION: Duration = Duration::from_millis(900);
/// The number of bytes that are shown of the response to a failed probe.
const SHOWN_BYTES: usize = 120;
/// The path that is probed first when the health path has to be guessed. Most servers of language models respond there
/// once the model is loaded.
const DEFAULT_HEALTH_PATH: &str = "/health";

/// Why the server has not passed a probe at a path.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProbeFailure {
    #[error("GET {0} got no answer within {1} s")]
    Late(String, u64),
    #[error("GET {0} got no answer ({1})")]
    NoResponse(String, io::Error),
    #[error("GET {0} got status {1}, with {2:?}")]
    Refused(String, u16, String),
}

pub(super) struct ModelServer {
    pub(super) settings: InstanceSettings,
    /// The port of the routes that name none.
    port: OnceLock<u16>,
    pub(super) progress: ServerProgress,
    pub(super) only_model: OnlyModel,
    /// The idle connections, each with the time at which it became idle.
    idle: Mutex<Vec<(Instant, ServerConnection)>>,
}

pub(super) struct ServerConnection {
    pub(super) from: OwnedReadHalf,
    pub(super) to: OwnedWriteHalf,
    pub(super) port: u16,
}

impl ServerConnection {
    /// Returns `true` if the server has neither closed the connection nor sent more than its response.
    fn is_quiet(&self) -> bool {
        self.from.try_read(&mut [0]).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }
}

impl ModelServer {
    pub(super) fn start(
        args: Vec<String>,
        settings: InstanceSettings,
    ) -> Result<(Self, Child), InstanceFailure> {
        let image = env::var(TIDEGATE_IMAGE_COMMAND).ok();
        let image: Option<(Vec<String>, String)> = image.and_then(|text| serde_json::from_str(&text).ok());
        let is_contained = image.is_some();
        let (args, folder) = image.filter(|_| args.is_empty()).unwrap_or((args, String::new()));
        let (program, arguments) = args.split_first().ok_or(InstanceFailure::NoCommand)?;
        let mut command = Command::new(program);
        let port = OnceLock::new();
        command.args(arguments).env(AML_APP_ROOT, env::current_dir().map_err(doing("find its directory"))?);
        if !folder.is_empty() {
            command.current_dir(folder);
        }
        if !settings.tells_port {
            // Check that the ports are free, or requests would reach another program.
            let bind =
                |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).and_then(|socket| socket.local_addr());
            for route in [&settings.scoring, &settings.readiness.route, &settings.liveness.route] {
                let free = bind(route.port).map_err(|_| InstanceFailure::PortInUse(route.port))?;
                command.env(TIDEGATE_PORT, port.get_or_init(|| free.port()).to_string());
            }
            if let Some(model) = env::var_os(AZUREML_MODEL_DIR) {
                let mount = is_contained.then_some(Path::new(&settings.model_mount));
                let folder = lay_out(Path::new(&model), &settings.model_name, mount);
                let folder = folder.map_err(doing("offer the model to the server"))?;
                command.env(AZUREML_MODEL_DIR, &folder).env(TIDEGATE_MODEL_DIR, &folder);
            }
        }
        let child = command.spawn().map_err(|error| io::Error::other(format!("{program}: {error}")));
        let progress = ServerProgress::new(settings.concurrency);
        Ok((
            Self { settings, port, progress, only_model: OnlyModel::default(), idle: Mutex::default() },
            child.map_err(doing("start the server"))?,
        ))
    }

    pub(super) fn request_timeout(&self) -> Duration {
        Duration::from_millis(self.settings.request_timeout_ms)
    }

    /// Connects to the `port` of a route, or reuses an idle connection to it. Port 0 stands for the server's own port.
    pub(super) async fn connect(&self, port: u16) -> io::Result<ServerConnection> {
        let configured = || {
            let port = fs::read_to_string(env::temp_dir().join(PORT_FILE)).ok()?.trim().parse().ok()?;
            Some(*self.port.get_or_init(|| port))
        };
        let port = Some(port).filter(|port| *port != 0).or(self.port.get().copied()).or_else(configured);
        let port =
            port.ok_or_else(|| io::Error::other("it does not listen yet, so `init()` has not returned"))?;
        if let Some(idle) = self.take_idle(port) {
            return Ok(idle);
        }
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await;
        let stream = stream.map_err(|error| io::Error::other(format!("127.0.0.1:{port}: {error}")))?;
        stream.set_nodelay(true)?;
        let (from, to) = stream.into_split();
        Ok(ServerConnection { from, to, port })
    }

    fn take_idle(&self, port: u16) -> Option<ServerConnection> {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        idle.retain(|(since, connection)| since.elapsed() < IDLE_CONNECTION && connection.is_quiet());
        let newest = idle.iter().rposition(|(_, connection)| connection.port == port)?;
        Some(idle.remove(newest).1)
    }

    pub(super) fn keep(&self, connection: ServerConnection) {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner).push((Instant::now(), connection));
    }

    /// Maps a requested path to the server's path. `/score` becomes the path of the scoring route, and any other path
    /// is passed through.
    pub(super) fn resolve_path(&self, requested: &str) -> String {
        match requested.strip_prefix("/score").filter(|rest| rest.is_empty() || rest.starts_with('?')) {
            Some(query) => format!("/{}{query}", self.settings.scoring.path.trim_start_matches('/')),
            None => format!("/{}", requested.trim_start_matches('/')),
        }
    }

    pub(super) async fn probe(&self, probe: &ServerProbe) -> Result<(), ProbeFailure> {
        if !self.settings.guesses_health_path {
            return self.probe_at(&probe.route.path, probe).await;
        }
        for path in [DEFAULT_HEALTH_PATH, &probe.route.path] {
            match self.probe_at(path, probe).await {
                // The server is up but does not have this route, so try the next path.
                Err(ProbeFailure::Refused(_, 400..=499 | 501, _)) => {}
                verdict => return verdict,
            }
        }
        Ok(())
    }

    async fn probe_at(&self, path: &str, probe: &ServerProbe) -> Result<(), ProbeFailure> {
        let path = format!("/{}", path.trim_start_matches('/'));
        let result = timeout(Duration::from_secs(probe.timeout), self.get(probe.route.port, &path)).await;
        match result {
            Ok(Ok((..400, _))) => Ok(()),
            Ok(Ok((status, text))) => Err(ProbeFailure::Refused(path, status, text)),
            Ok(Err(error)) => Err(ProbeFailure::NoResponse(path, error)),
            Err(_) => Err(ProbeFailure::Late(path, probe.timeout)),
        }
    }

    /// Sends a GET request for `path`, and returns the status and the beginning of the body.
    async fn get(&self, port: u16, path: &str) -> io::Result<(u16, String)> {
        let (status, mut text) = self.fetch(port, path, 1).await?;
        text.truncate(SHOWN_BYTES);
        Ok((status, String::from_utf8_lossy(&text).trim().to_owned()))
    }

    /// Sends a GET request for `path`, and returns the status and the body. The body is read until it ends, breaks off,
    /// or has at least `enough` bytes.
    pub(super) async fn fetch(&self, port: u16, path: &str, enough: usize) -> io::Result<(u16, Vec<u8>)> {
        let ServerConnection { mut from, mut to, port } = self.connect(port).await?;
        // Ask the server to close the connection, which would otherwise tie up a single-threaded server.
        let headers = vec![("connection".to_owned(), BlobData(b"close".to_vec()))];
        let request = HttpRequest { method: "GET".to_owned(), path_and_query: path.to_owned(), headers };
        let (request, awaited) = encode_head(&request, port, 0)?;
        to.write_all(&request).await?;
        let (head, mut body) = awaited.read_head(&mut from).await?;
        let mut bytes = Vec::new();
        while bytes.len() < enough
            && let Ok(Some(chunk)) = body.next_chunk(&mut from).await
        {
            bytes.extend(chunk);
        }
        Ok((head.status, bytes))
    }
}

/// Creates a folder with links to the model's files, and to the model itself under `name`, as Azure ML lays it out for
/// a local file or folder.
fn lay_out(model: &Path, name: &str, mount: Option<&Path>) -> io::Result<PathBuf> {
    let folder = env::temp_dir().join("model");
    let files = if model.is_dir() { model } else { model.parent().unwrap_or(model) };
    fs::create_dir(&folder)?;
    for entry in fs::read_dir(files)? {
        let entry = entry?;
        symlink(entry.path(), folder.join(entry.file_name()))?;
    }
    if !folder.join(name).exists() {
        symlink(model, folder.join(name))?;
    }
    if let Some(mount) = mount {
        link_model(&folder, mount)?;
    }
    Ok(folder)
}

/// Makes `mount` a link to `folder`. Fails if the image has files there, which its server would take for the model.
fn link_model(folder: &Path, mount: &Path) -> io::Result<()> {
    let replace = || {
        fs::create_dir_all(mount.parent().unwrap_or(mount))?;
        if mount.exists() {
            fs::remove_dir(mount)?;
        }
        symlink(folder, mount)
    };
    let Err(error) = replace() else { return Ok(()) };
    let shown = mount.display();
    if mount.exists() {
        let advice = "remove it from the image, or choose another `model_mount_path`";
        return Err(io::Error::other(format!("cannot replace {shown} with the model: {error}; {advice}")));
    }
    // A server that needs the path finds nothing there, and fails by itself. Most read the variable.
    eprintln!("tidegate: the model is only in ${AZUREML_MODEL_DIR}, not in {shown}: {error}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_model_replaces_an_empty_directory_of_the_image_but_not_another_model() {
        let temp = tempfile::tempdir().unwrap();
        let [model, empty, other] = ["model", "empty", "other"].map(|name| temp.path().join(name));
        [&model, &empty, &other].into_iter().try_for_each(fs::create_dir).unwrap();
        fs::write(other.join("weights"), "of the image").unwrap();
        link_model(&model, &empty).unwrap();
        assert_eq!(fs::read_link(&empty).unwrap(), model);
        let refusal = link_model(&model, &other).unwrap_err().to_string();
        assert!(refusal.contains("model_mount_path"), "{refusal}");
    }
}
