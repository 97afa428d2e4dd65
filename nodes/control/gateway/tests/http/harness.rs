//! A real controller and gateway in a temporary folder, with an HTTP client.

use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use tempfile::TempDir;
use tidegate_controller::{Controller, ControllerConfig, start};
use tidegate_gateway::{BodyLimits, Gateway, GatewayConfig, GatewaySocket, HttpsConfig};
use tidegate_oidc::SignInSettings;
use tidegate_provider::Catalogue;
use tidegate_reconcile::Reconcilers;
use tidegate_scheduler::Limits;
use tidegate_scheduler::command::{ClientCommand, ConfigCommand, ConfigFile};
use tidegate_scheduler::ids::ControllerId;
use tokio::sync::oneshot;

pub(crate) const TOKEN: &str = "a-token-for-tests";
/// Served in place of a program, which would be large.
pub(crate) const PROGRAM: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml");
const ANY_PORT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

pub(crate) struct TestGateway {
    pub(crate) address: SocketAddr,
    controller: Option<Controller>,
    agent: ureq::Agent,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
    folder: Option<TempDir>,
}

/// A response. `text` is the body, with invalid UTF-8 replaced.
#[derive(Debug)]
pub(crate) struct HttpReply {
    pub(crate) status: u16,
    pub(crate) kind: String,
    pub(crate) allow: String,
    pub(crate) bytes: Vec<u8>,
    pub(crate) text: String,
}

impl HttpReply {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_else(|error| panic!("{error}: {}", self.text))
    }

    /// The last part of a problem's `type`.
    pub(crate) fn problem(&self) -> String {
        assert_eq!(self.kind, "application/problem+json", "{self:?}");
        let json = self.json();
        assert_eq!(json["status"], self.status, "{json}");
        assert!(json["detail"].as_str().is_some_and(|detail| detail.len() > 10), "{json}");
        json["type"].as_str().unwrap().trim_start_matches("urn:tidegate:problem:").to_owned()
    }
}

/// Configuration of a controller with this data folder, which listens for other controllers on `listen`.
pub(crate) fn config(data: &Path, listen: SocketAddr) -> ControllerConfig {
    ControllerConfig {
        data: data.to_owned(),
        cluster: "test".to_owned(),
        listen,
        advertise: None,
        http: String::new(),
        nodes: None,
        record: None,
        limits: Limits::default(),
        file: tidegate_controller::OwnFile {
            shared: [("retention.outputs_days".into(), 1.into())].into(),
            defaults: [("workers.local".into(), true.into())].into(),
            ..Default::default()
        },
        log: Default::default(),
        catalogue: Catalogue::builtin(),
        clouds: Default::default(),
        // The program is never started, because no pool in these tests gets a node.
        worker_program: ("/nonexistent".into(), Vec::new()),
        set_up_node: Arc::new(|_| Err("these tests have no nodes".into())),
    }
}

async fn serve(
    config: ControllerConfig,
    https: HttpsConfig,
    sign_in: Option<SignInSettings>,
    ready: std::sync::mpsc::Sender<(SocketAddr, Controller)>,
    stop: oneshot::Receiver<()>,
) {
    let mut socket = GatewaySocket::bind(ANY_PORT).unwrap().with_https(https);
    socket.respond_while_starting().unwrap();
    let http = format!("http://{}", socket.address());
    let running = start(ControllerConfig { http, ..config }).await.unwrap();
    let limits = BodyLimits { json: 100_000, batch: 4 << 20, blob: 4 << 20, folder: 4 << 20 };
    let names = vec!["tide.example".to_owned()];
    let gateway =
        GatewayConfig { limits, names, sign_in, program: PROGRAM.into(), ..GatewayConfig::new(TOKEN) };
    let gateway = Gateway::start(socket, gateway, running.controller.clone()).unwrap();
    ready.send((gateway.address, running.controller.clone())).unwrap();
    let handle = gateway.handle.clone();
    let serving = actix_rt::spawn(gateway.server);
    let reconcilers = Reconcilers::start(&gateway.services, gateway.renewal);
    drop(stop.await);
    handle.stop(true).await;
    serving.await.unwrap().unwrap();
    reconcilers.stop().await;
    running.stop().await;
}

impl TestGateway {
    pub(crate) fn start() -> TestGateway {
        let folder = tempfile::tempdir().unwrap();
        let config = config(&folder.path().join("data"), ANY_PORT);
        let mut server = TestGateway::of(config);
        server.folder = Some(folder);
        server
    }

    /// Starts a server that speaks HTTPS on loopback. Requests need a client of their own.
    pub(crate) fn with_https(https: HttpsConfig) -> TestGateway {
        let folder = tempfile::tempdir().unwrap();
        let config = config(&folder.path().join("data"), ANY_PORT);
        let mut server = TestGateway::launch(config, HttpsConfig { on_loopback: true, ..https }, None);
        server.folder = Some(folder);
        server
    }

    pub(crate) fn with_sign_in(settings: SignInSettings) -> TestGateway {
        let folder = tempfile::tempdir().unwrap();
        let config = config(&folder.path().join("data"), ANY_PORT);
        let mut server = TestGateway::launch(config, HttpsConfig::default(), Some(settings));
        server.folder = Some(folder);
        server
    }

    /// Starts a server with this configuration.
    pub(crate) fn of(config: ControllerConfig) -> TestGateway {
        TestGateway::launch(config, HttpsConfig::default(), None)
    }

    fn launch(config: ControllerConfig, https: HttpsConfig, sign_in: Option<SignInSettings>) -> TestGateway {
        let (ready, address) = std::sync::mpsc::channel();
        let (stop, stopped) = oneshot::channel();
        let thread = std::thread::spawn(move || {
            actix_rt::System::new().block_on(serve(config, https, sign_in, ready, stopped))
        });
        let (address, controller) = address.recv_timeout(Duration::from_secs(60)).expect("the server starts");
        let agent = ureq::Agent::config_builder().http_status_as_error(false).build().new_agent();
        let controller = Some(controller);
        TestGateway { address, controller, agent, stop: Some(stop), thread: Some(thread), folder: None }
    }

    /// Starts a server with a pool that never gets a node, so that runs stay queued.
    pub(crate) fn with_pool() -> TestGateway {
        let server = TestGateway::start();
        let response = server.put("/pools/default", &json!({"type": "amlcompute", "max_instances": 0}));
        assert_eq!(response.status, 200, "{response:?}");
        server
    }

    /// Changes a key of the configuration. The cluster shares it only once a controller has reported its file.
    pub(crate) fn configure(&self, key: &str, value: Value) {
        let controller = ControllerId(self.controller().membership().id);
        let report = ConfigCommand::File { controller, file: ConfigFile::default() };
        let reported = self.controller().execute(None, ClientCommand::Configure(Box::new(report)));
        actix_rt::System::new().block_on(reported).unwrap();

        let response = self.put("/config", &json!({"key": key, "value": value}));
        assert!(response.status < 300, "{response:?}");
    }

    pub(crate) fn controller(&self) -> &Controller {
        self.controller.as_ref().expect("the server is running")
    }

    pub(crate) fn get(&self, path: &str) -> HttpReply {
        self.read(self.agent.get(self.url(path)).header("authorization", self.bearer()).call())
    }

    pub(crate) fn head(&self, path: &str) -> HttpReply {
        self.read(self.agent.head(self.url(path)).header("authorization", self.bearer()).call())
    }

    pub(crate) fn delete(&self, path: &str) -> HttpReply {
        self.read(self.agent.delete(self.url(path)).header("authorization", self.bearer()).call())
    }

    pub(crate) fn post(&self, path: &str, body: &Value) -> HttpReply {
        self.read(self.agent.post(self.url(path)).header("authorization", self.bearer()).send_json(body))
    }

    pub(crate) fn put(&self, path: &str, body: &Value) -> HttpReply {
        self.read(self.agent.put(self.url(path)).header("authorization", self.bearer()).send_json(body))
    }

    /// Sends a request without the clients' token.
    pub(crate) fn post_openly(&self, path: &str, body: &Value) -> HttpReply {
        self.read(self.agent.post(self.url(path)).send_json(body))
    }

    /// Sends a change with an idempotency key.
    pub(crate) fn post_as(&self, key: &str, path: &str, body: &Value) -> HttpReply {
        let request = self.agent.post(self.url(path)).header("authorization", self.bearer());
        self.read(request.header("idempotency-key", key).send_json(body))
    }

    pub(crate) fn put_bytes(&self, path: &str, body: &[u8]) -> HttpReply {
        self.read(self.agent.put(self.url(path)).header("authorization", self.bearer()).send(body))
    }

    pub(crate) fn post_bytes(&self, path: &str, body: &[u8]) -> HttpReply {
        self.read(self.agent.post(self.url(path)).header("authorization", self.bearer()).send(body))
    }

    /// Sends a body without its length, as for a file that is written meanwhile.
    pub(crate) fn post_chunked(&self, path: &str, mut body: &[u8]) -> HttpReply {
        let request = self.agent.post(self.url(path)).header("authorization", self.bearer());
        self.read(request.send(ureq::SendBody::from_reader(&mut body)))
    }

    pub(crate) fn post_text(&self, path: &str, body: &str) -> HttpReply {
        let request = self.agent.post(self.url(path)).header("authorization", self.bearer());
        self.read(request.header("content-type", "application/json").send(body))
    }

    /// Sends a request exactly as written, for requests that no HTTP client would send.
    pub(crate) fn raw(&self, head: &str) -> (u16, String) {
        read_reply(self.begin(head))
    }

    /// Like `raw`, with a body. The head must have its length.
    pub(crate) fn raw_with_body(&self, head: &str, body: &str) -> (u16, String) {
        let mut stream = self.begin(head);
        stream.write_all(body.as_bytes()).unwrap();
        read_reply(stream)
    }

    /// Like `raw`, but the response is read from the stream as it arrives.
    pub(crate) fn begin(&self, head: &str) -> TcpStream {
        let mut stream = TcpStream::connect(self.address).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        write!(stream, "{}\r\nConnection: close\r\n\r\n", head.replace('\n', "\r\n")).unwrap();
        stream
    }

    fn bearer(&self) -> String {
        format!("Bearer {TOKEN}")
    }

    /// A path is relative to `/api/v1`, unless it starts with `/~`, which stands for the root of the server.
    fn url(&self, path: &str) -> String {
        let prefix = if path.starts_with("/~") { "" } else { "/api/v1" };
        format!("http://{}{prefix}{}", self.address, path.trim_start_matches("/~"))
    }

    fn read(&self, response: Result<ureq::http::Response<ureq::Body>, ureq::Error>) -> HttpReply {
        let mut response = response.unwrap();
        let header = |name: &str| {
            response.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned()
        };
        let kind = header("content-type");
        let allow = header("allow");
        let bytes = response.body_mut().read_to_vec().unwrap();
        let text = String::from_utf8_lossy(&bytes).into_owned();
        HttpReply { status: response.status().as_u16(), kind, allow, bytes, text }
    }
}

fn read_reply(mut stream: TcpStream) -> (u16, String) {
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).unwrap();
    let text = String::from_utf8_lossy(&bytes).into_owned();
    let status = text.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0);
    (status, text)
}

impl Drop for TestGateway {
    fn drop(&mut self) {
        // The data folder stays locked as long as a handle to the controller exists.
        drop(self.controller.take());
        drop(self.stop.take());
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
            && !std::thread::panicking()
        {
            panic!("the server panicked");
        }
    }
}

/// A job that does nothing.
pub(crate) fn job() -> Value {
    json!({"command": "true"})
}
