//! Starts JupyterLab without any TCP port, and forwards the requests of controllers to it.
//!
//! A controller sends `Request`, and then the bytes of the body or of a WebSocket as `Data`. `Watch` only asks whether
//! the server is ready.

use std::{
    ffi::OsString,
    fs::{self, DirBuilder, File},
    io,
    os::{fd::AsRawFd, unix::fs::DirBuilderExt},
    process::Stdio,
    sync::Arc,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use serde::Deserialize;
use tidegate_os::{env_vars, search_path::find_program};
use tidegate_wire::{
    bulk::BlobData,
    peer::HttpRequest,
    serve::{FromInstance, InstanceReport, ToInstance},
};
use tokio::{
    io::AsyncWriteExt,
    net::{UnixListener, UnixStream},
    process::{Child, Command},
    time::{sleep, timeout},
};

use super::{SessionFailure, name_step};
use crate::serve::http::{AwaitedResponse, encode_head, header};
use crate::serve::{read_message, write_message};

const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const KERNELS_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_KERNELS_BYTES: usize = 1 << 20;
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_mins(10);
/// The settings that cannot be options: the token, which other users must not see, and the tracking of cells.
const CONFIGURATION: &str =
    concat!(include_str!("../../../programs/tidegate_jupyter.py"), "\nconfigure(c)\n");
/// Every setting that a session relies on. Options take precedence over a user's or a machine's configuration files.
const OPTIONS: &[&str] = &[
    "--no-browser",
    "--allow-root",
    // Other users of the machine could read a kernel's output from its TCP ports.
    "--KernelManager.transport=ipc",
    // By default, JupyterLab contacts outside hosts for news and updates.
    "--LabApp.news_url=None",
    "--LabApp.check_for_updates_class=jupyterlab.NeverCheckForUpdate",
    // Jupyter refuses to listen on a socket unless the port has its default value.
    "--ServerApp.port=8888",
    "--ServerApp.sock_mode=0600",
    "--ServerApp.certfile=",
    "--ServerApp.keyfile=",
    "--ServerApp.client_ca=",
    "--ServerApp.base_url=/",
    "--ServerApp.websocket_url=",
    "--ServerApp.file_to_run=",
    "--FileContentsManager.preferred_dir=",
    "--ServerApp.quit_button=True",
    "--PasswordIdentityProvider.password_required=False",
    // The trash is in the home directory or at the top of a file system, where an ordinary user cannot create it.
    "--FileContentsManager.delete_to_trash=False",
    "--FileContentsManager.always_delete_dir=True",
    // The session's own idle timeout decides, because Jupyter takes some running cells for idle.
    "--ServerApp.shutdown_no_activity_timeout=0",
    "--MappingKernelManager.cull_idle_timeout=0",
];

pub(super) struct JupyterServer {
    /// The private directory of the sockets. It stays open, because their paths go through its descriptor.
    _directory: File,
    socket: String,
    token: String,
    /// Whether a file was saved since the last check.
    has_saved: AtomicBool,
}

#[derive(Deserialize)]
struct KernelStatus {
    last_activity: String,
    execution_state: String,
}

/// Creates a private directory, and returns it with a path that is short enough for sockets.
fn create_runtime_directory() -> io::Result<(File, String)> {
    let path = std::env::temp_dir().join("tidegate-jupyter");
    DirBuilder::new().mode(0o700).create(&path)?;
    let directory = File::open(path)?;
    let short = format!("/proc/{}/fd/{}", fs::read_link("/proc/self")?.display(), directory.as_raw_fd());
    Ok((directory, short))
}

/// Writes the session's configuration files below `runtime`, and returns a search path in which they come first.
fn write_configuration(runtime: &str) -> io::Result<OsString> {
    let directory = format!("{runtime}/config");
    fs::create_dir(&directory)?;
    for application in ["server", "lab"] {
        fs::write(format!("{directory}/jupyter_{application}_config.py"), CONFIGURATION)?;
    }
    let mut path = OsString::from(directory);
    if let Some(others) = std::env::var_os(env_vars::JUPYTER_CONFIG_PATH).filter(|others| !others.is_empty())
    {
        path.extend([":".into(), others]);
    }
    Ok(path)
}

/// Returns the options that make Jupyter show the session's files. Anything saved elsewhere would not be stored.
fn build_directory_options() -> io::Result<[String; 3]> {
    let root = std::env::current_dir()?;
    let settings = ["ServerApp.root_dir", "FileContentsManager.root_dir", "ServerApp.preferred_dir"];
    Ok(settings.map(|setting| format!("--{setting}={}", root.display())))
}

impl JupyterServer {
    pub(super) fn start() -> Result<(JupyterServer, Child), SessionFailure> {
        let program = find_program(&["jupyter-lab"]).ok_or(SessionFailure::NotInstalled)?;
        let (directory, path) =
            create_runtime_directory().map_err(name_step("create JupyterLab's directory"))?;
        let socket = format!("{path}/http.sock");
        let token = format!("{:032x}", rand::random::<u128>());
        let configuration = write_configuration(&path).map_err(name_step("write JupyterLab's settings"))?;
        let child = Command::new(program)
            .args(OPTIONS)
            .args(build_directory_options().map_err(name_step("find the session's directory"))?)
            .arg(format!("--ServerApp.sock={socket}"))
            .env(env_vars::JUPYTER_TOKEN, &token)
            .env(env_vars::JUPYTER_CONFIG_PATH, configuration)
            .env(env_vars::JUPYTER_RUNTIME_DIR, &path)
            // Runs may share a home directory, where each would find the open tabs of the others.
            .env(env_vars::JUPYTERLAB_WORKSPACES_DIR, format!("{path}/workspaces"))
            .stdin(Stdio::null())
            .spawn()
            .map_err(name_step("start JupyterLab"))?;
        Ok((JupyterServer { _directory: directory, socket, token, has_saved: AtomicBool::new(false) }, child))
    }

    /// Waits until JupyterLab listens. Fails unless it then accepts a request with the session's token.
    pub(super) async fn wait_until_ready(&self) -> io::Result<()> {
        while UnixStream::connect(&self.socket).await.is_err() {
            sleep(RETRY_INTERVAL).await;
        }
        timeout(FIRST_RESPONSE_TIMEOUT, self.fetch_kernels()).await?.map(drop)
    }

    pub(super) async fn accept(self: Arc<Self>, listener: UnixListener) {
        loop {
            match listener.accept().await {
                // Ignore the task's result: an error means only that the controller has disconnected.
                Ok((socket, _)) => drop(tokio::spawn(self.clone().serve(socket))),
                Err(error) => {
                    eprintln!("tidegate: the session cannot accept a request: {error}");
                    sleep(RETRY_INTERVAL).await;
                }
            }
        }
    }

    async fn serve(self: Arc<Self>, mut caller: UnixStream) -> io::Result<()> {
        let last = match read_message::<ToInstance>(&mut caller).await? {
            ToInstance::Watch => {
                FromInstance::Status(InstanceReport { is_ready: true, ..InstanceReport::default() })
            }
            ToInstance::Request(head) => match self.forward(head, &mut caller).await {
                Ok(()) => FromInstance::End,
                Err(error) => FromInstance::Broken(error.to_string()),
            },
            _ => FromInstance::Declined,
        };
        write_message(&mut caller, &last).await
    }

    async fn send_head(&self, mut head: HttpRequest) -> io::Result<(UnixStream, AwaitedResponse)> {
        let length = header(&head.headers, "content-length").unwrap_or("0");
        let length = length.parse::<usize>().map_err(io::Error::other)?;
        head.headers.retain(|(name, _)| name != "content-length");
        head.headers
            .push(("authorization".to_owned(), BlobData(format!("token {}", self.token).into_bytes())));
        let (head, awaited) = encode_head(&head, 80, length)?;
        let mut connection = UnixStream::connect(&self.socket).await?;
        connection.write_all(&head).await?;
        Ok((connection, awaited))
    }

    async fn forward(&self, head: HttpRequest, caller: &mut UnixStream) -> io::Result<()> {
        if head.method != "GET" && head.path_and_query.starts_with("/api/contents") {
            self.has_saved.store(true, Relaxed);
        }
        let (connection, awaited) = self.send_head(head).await?;
        let (mut from_server, mut to_server) = connection.into_split();
        let (mut from_caller, mut to_caller) = caller.split();
        let sending = async {
            while let Ok(ToInstance::Data(chunk)) = read_message(&mut from_caller).await {
                // The server may respond before it has read the body, and its response then says why.
                let _closed = to_server.write_all(&chunk.0).await;
            }
        };
        let receiving = async {
            let (head, mut body) = awaited.read_head(&mut from_server).await?;
            write_message(&mut to_caller, &FromInstance::Answer(head)).await?;
            while let Some(chunk) = body.next_chunk(&mut from_server).await? {
                write_message(&mut to_caller, &FromInstance::Data(BlobData(chunk))).await?;
            }
            Ok::<(), io::Error>(())
        };
        tokio::select! {
            () = sending => Err(io::ErrorKind::ConnectionAborted.into()),
            received = receiving => received,
        }
    }

    /// Returns `true` if a cell is running, or a kernel was used or a file was saved since the previous call. `latest`
    /// keeps the time of the last activity between calls.
    pub(super) async fn check_use(&self, latest: &mut Option<String>) -> bool {
        let listed = timeout(KERNELS_TIMEOUT, self.list_kernels()).await;
        let kernels = listed.unwrap_or_else(|late| Err(late.into())).unwrap_or_else(|error| {
            eprintln!("tidegate: JupyterLab did not list its kernels, so they count as idle: {error}");
            Vec::new()
        });
        let is_busy = kernels.iter().any(|kernel| kernel.execution_state == "busy");
        let earlier = std::mem::replace(latest, kernels.into_iter().map(|kernel| kernel.last_activity).max());
        self.has_saved.swap(false, Relaxed) || is_busy || *latest > earlier
    }

    async fn list_kernels(&self) -> io::Result<Vec<KernelStatus>> {
        Ok(serde_json::from_slice(&self.fetch_kernels().await?)?)
    }

    async fn fetch_kernels(&self) -> io::Result<Vec<u8>> {
        let head = HttpRequest {
            method: "GET".to_owned(),
            path_and_query: "/api/kernels".to_owned(),
            headers: Vec::new(),
        };
        let (mut connection, awaited) = self.send_head(head).await?;
        let (response, mut body) = awaited.read_head(&mut connection).await?;
        if response.status != 200 {
            return Err(io::Error::other(format!("its list of kernels has the status {}", response.status)));
        }
        let mut json = Vec::new();
        while json.len() < MAX_KERNELS_BYTES
            && let Some(chunk) = body.next_chunk(&mut connection).await?
        {
            json.extend(chunk);
        }
        Ok(json)
    }
}
