//! The HTTP server of a model: its process, and the requests to it.

use std::{
    env, fs,
    io::{self, Read, Write},
    net::{Ipv4Addr, TcpListener},
    os::unix::{fs::symlink, net::UnixStream},
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tidegate_os::env_vars::{AML_APP_ROOT, AZUREML_MODEL_DIR, TIDEGATE_IMAGE_COMMAND, TIDEGATE_PORT};
use tidegate_transport::frame;
use tidegate_wire::{
    bulk::BlobData,
    peer::{HttpRequest, HttpResponse},
    serve::{FromInstance, INSTANCE_FRAME_BYTES, InstanceSettings, ServerProbe, ServerRoute},
};
use tokio::process::{Child, Command};
use ureq::http::{Request, Version};

use super::{InstanceFailure, doing, slots::ComputedRequest};

/// Where a server that chooses its port writes it, in the run's temporary folder.
const PORT_FILE: &str = "tidegate-port";
/// Shorter than the time after which any common server closes an idle connection.
const IDLE_CONNECTION: Duration = Duration::from_millis(900);
/// So much of the answer to a failed probe is shown.
const SHOWN_BYTES: u64 = 120;

/// Why the server has not passed a probe at a path.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProbeFailure {
    #[error(transparent)]
    NotSent(#[from] io::Error),
    #[error("GET {0} got no answer within {1} s")]
    Late(String, u64),
    #[error("GET {0} got no answer ({1})")]
    Unanswered(String, ureq::Error),
    #[error("GET {0} got status {1}, with {2:?}")]
    Refused(String, u16, String),
}

pub(super) struct ModelServer {
    pub(super) settings: InstanceSettings,
    /// The port of the routes that name none.
    port: OnceLock<u16>,
    client: ureq::Agent,
    /// The server speaks HTTP/1.0, and closes each connection without saying so.
    closes: AtomicBool,
}

impl ModelServer {
    pub(super) fn start(
        words: Vec<String>,
        settings: InstanceSettings,
    ) -> Result<(Self, Child), InstanceFailure> {
        let image = env::var(TIDEGATE_IMAGE_COMMAND).ok();
        let image: Option<(Vec<String>, String)> = image.and_then(|text| serde_json::from_str(&text).ok());
        let is_contained = image.is_some();
        let (words, folder) = image.filter(|_| words.is_empty()).unwrap_or((words, String::new()));
        let (program, arguments) = words.split_first().ok_or(InstanceFailure::NoCommand)?;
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
                command.env(AZUREML_MODEL_DIR, folder.map_err(doing("offer the model to the server"))?);
            }
        }
        let child = command.spawn().map_err(|error| io::Error::other(format!("{program}: {error}")));
        let client = ureq::Agent::config_builder()
            .proxy(None)
            .max_redirects(0)
            .http_status_as_error(false)
            .allow_non_standard_methods(true)
            .max_idle_age(IDLE_CONNECTION)
            .max_idle_connections(settings.concurrency as usize + 2)
            .max_idle_connections_per_host(settings.concurrency as usize + 2);
        Ok((
            Self { settings, port, client: client.build().into(), closes: false.into() },
            child.map_err(doing("start the server"))?,
        ))
    }

    pub(super) fn request_timeout(&self) -> Duration {
        Duration::from_millis(self.settings.request_timeout_ms)
    }

    fn url(&self, port: u16, path: &str) -> io::Result<String> {
        let told = || {
            let port = fs::read_to_string(env::temp_dir().join(PORT_FILE)).ok()?.trim().parse().ok()?;
            Some(*self.port.get_or_init(|| port))
        };
        let port = Some(port).filter(|port| *port != 0).or(self.port.get().copied()).or_else(told);
        let port =
            port.ok_or_else(|| io::Error::other("it does not listen yet, so `init()` has not returned"))?;
        Ok(format!("http://127.0.0.1:{port}/{}", path.trim_start_matches('/')))
    }

    pub(super) async fn probe(self: &Arc<Self>, probe: &ServerProbe) -> Result<(), ProbeFailure> {
        let request = self.client.get(self.url(probe.route.port, &probe.route.path)?);
        // A server with one thread would stay with this connection.
        let request = request.header("connection", "close").config();
        let request = request.timeout_global(Some(Duration::from_secs(probe.timeout))).build();
        let path = probe.route.path.clone();
        let limit = probe.timeout;
        let version = tokio::task::spawn_blocking(move || match request.call() {
            Ok(answer) if answer.status().as_u16() < 400 => Ok(answer.version()),
            Ok(answer) => {
                let status = answer.status().as_u16();
                let mut said = Vec::new();
                // The status has decided already.
                let _cut_off = answer.into_body().into_reader().take(SHOWN_BYTES).read_to_end(&mut said);
                Err(ProbeFailure::Refused(path, status, String::from_utf8_lossy(&said).trim().to_owned()))
            }
            Err(ureq::Error::Timeout(_)) => Err(ProbeFailure::Late(path, limit)),
            Err(error) => Err(ProbeFailure::Unanswered(path, error)),
        });
        self.closes.store(version.await.map_err(io::Error::other)?? == Version::HTTP_10, Ordering::Relaxed);
        Ok(())
    }

    /// Sends a request to the server, and each piece of its answer to `socket` at once. Blocks.
    pub(super) fn forward(
        &self,
        head: HttpRequest,
        body: Vec<u8>,
        computed: &ComputedRequest,
        mut socket: UnixStream,
    ) -> io::Result<()> {
        let mut send = |messages: &[FromInstance]| {
            let mut bytes = Vec::new();
            for message in messages {
                bytes.extend(frame::encode(message, INSTANCE_FRAME_BYTES).map_err(io::Error::other)?);
            }
            computed.waits_for_server(false);
            socket.write_all(&bytes).map(|()| computed.waits_for_server(true))
        };
        computed.waits_for_server(true);
        let (answer, body) = match self.call(head, body) {
            Ok(answer) => answer.into_parts(),
            Err(error) => return send(&[FromInstance::Broken(error.to_string())]),
        };
        let headers =
            answer.headers.iter().map(|(name, value)| (name.to_string(), BlobData(value.as_bytes().into())));
        let mut ready = vec![FromInstance::Answer(HttpResponse {
            status: answer.status.as_u16(),
            headers: headers.collect(),
        })];
        let mut left = body.content_length();
        let (mut body, mut buffer) =
            (body.into_reader(), vec![0; left.unwrap_or(u64::MAX).clamp(1, 64 << 10) as usize]);
        loop {
            // An answer of known length goes in one write if it is short.
            if left.is_none() || ready.len() > 1 && left != Some(0) {
                send(&std::mem::take(&mut ready))?;
            }
            match body.read(&mut buffer) {
                Ok(0) => break ready.push(FromInstance::End),
                Err(error) => break ready.push(FromInstance::Broken(error.to_string())),
                Ok(count) => {
                    left = left.map(|left| left.saturating_sub(count as u64));
                    ready.push(FromInstance::Data(BlobData(buffer[..count].to_vec())));
                }
            }
        }
        send(&ready)
    }

    /// `/score` is the scoring route, and any other path is the server's own.
    fn call(
        &self,
        head: HttpRequest,
        body: Vec<u8>,
    ) -> Result<ureq::http::Response<ureq::Body>, ureq::Error> {
        let ServerRoute { port, path } = &self.settings.scoring;
        let query = head
            .path_and_query
            .strip_prefix("/score")
            .filter(|rest| rest.is_empty() || rest.starts_with('?'));
        let path = query.map_or_else(|| head.path_and_query.clone(), |query| format!("{path}{query}"));
        let mut request = Request::builder().method(head.method.as_str()).uri(self.url(*port, &path)?);
        for (name, value) in head.headers {
            request = request.header(name, value.0);
        }
        if self.closes.load(Ordering::Relaxed) {
            request = request.header("connection", "close");
        }
        if body.is_empty() && !["POST", "PUT", "PATCH"].contains(&head.method.as_str()) {
            self.client.run(request.body(())?)
        } else {
            self.client.run(request.body(body)?)
        }
    }
}

/// Makes a folder that has the model's files, and the model under `name`, as Azure ML has it for a local folder.
fn lay_out(model: &Path, name: &str, mount: Option<&Path>) -> io::Result<PathBuf> {
    let folder = env::temp_dir().join("model");
    let files = if model.is_dir() { model } else { model.parent().unwrap_or(model) };
    fs::create_dir(&folder)?;
    for entry in fs::read_dir(files)? {
        let entry = entry?;
        symlink(entry.path(), folder.join(entry.file_name()))?;
    }
    if model.is_dir() && !folder.join(name).exists() {
        symlink(model, folder.join(name))?;
    }
    if let Some(mount) = mount {
        let linked =
            fs::create_dir_all(mount.parent().unwrap_or(mount)).and_then(|()| symlink(&folder, mount));
        if let Err(error) = linked {
            eprintln!(
                "tidegate: the model is only in ${AZUREML_MODEL_DIR}, not in {}: {error}",
                mount.display()
            );
        }
    }
    Ok(folder)
}
