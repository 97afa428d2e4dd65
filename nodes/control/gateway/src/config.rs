//! Configuration of the gateway.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use tidegate_admission::DataRules;
use tidegate_oidc::SignInSettings;
use tidegate_scheduler::build_tools::BuildTools;
use tidegate_scheduler::gpu_record::GpuRecord;
use tidegate_spec::OutsideAccess;
use tidegate_transport::tls::ClusterCa;

#[derive(Clone)]
pub struct GatewayConfig {
    /// The bearer token that clients must send.
    pub token: String,
    /// Host names, besides loopback names, under which clients may reach the gateway.
    pub names: Vec<String>,
    /// The domain, in lower case, under which each notebook gets a host name. `None` if notebooks are off.
    pub notebook_domain: Option<String>,
    /// The addresses of the reverse proxies whose `X-Forwarded-For` is believed.
    pub trusted_proxies: Vec<IpAddr>,
    pub limits: BodyLimits,
    /// The GPUs that the server's own machine offers, as they were at its start.
    pub own_gpus: Vec<GpuRecord>,
    /// The outside addresses for which this server has local content.
    pub outside: OutsideAccess,
    /// The hosts and folders that workspaces may refer to.
    pub data: DataRules,
    /// The path of the program that machines download if they do not have it.
    pub program: PathBuf,
    /// A function that returns the build tools that local nodes have now, so that installing one later needs no
    /// restart.
    pub local_tools: Arc<dyn Fn() -> BuildTools + Send + Sync>,
    /// Settings for the agents of machines that join, which the gateway passes on.
    pub machine_settings: serde_json::Value,
    /// The settings of the OpenID Connect issuer at which people sign in. `None` if there is none.
    pub sign_in: Option<SignInSettings>,
}

impl fmt::Debug for GatewayConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The token must not appear in any log.
        f.debug_struct("GatewayConfig")
            .field("names", &self.names)
            .field("limits", &self.limits)
            .finish_non_exhaustive()
    }
}

impl GatewayConfig {
    /// Creates a configuration with `token` and default limits.
    pub fn new(token: impl Into<String>) -> GatewayConfig {
        GatewayConfig {
            token: token.into(),
            names: Vec::new(),
            notebook_domain: None,
            trusted_proxies: Vec::new(),
            limits: BodyLimits::default(),
            own_gpus: Vec::new(),
            outside: OutsideAccess::default(),
            data: DataRules::default(),
            // This path refers to the running executable, even if its file has been replaced.
            program: PathBuf::from("/proc/self/exe"),
            local_tools: Arc::new(BuildTools::default),
            machine_settings: serde_json::Value::Null,
            sign_in: None,
        }
    }
}

/// The HTTPS settings of the gateway, which serves HTTPS on every address except loopback.
#[derive(Clone, Debug, Default)]
pub struct HttpsConfig {
    /// Whether to serve HTTPS on loopback too.
    pub on_loopback: bool,
    /// The files of a certificate with its chain, and of its key, for clients that do not know the cluster's CA.
    pub files: Option<(PathBuf, PathBuf)>,
    /// Host names for the cluster's certificate, besides those of the machine.
    pub names: Vec<String>,
    /// The cluster's CA, if it exists before the controller starts. Without it, clients get no response until the
    /// controller has started.
    pub authority: Option<Arc<ClusterCa>>,
}

/// The maximum sizes of the request bodies that the gateway accepts, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BodyLimits {
    /// The limit for a JSON request.
    pub json: usize,
    /// The limit for a batch of submissions.
    pub batch: usize,
    /// The limit for a single blob.
    pub blob: u64,
    /// The limit for a folder that is uploaded as an archive, and for the total size of its files.
    pub folder: u64,
}

impl Default for BodyLimits {
    fn default() -> BodyLimits {
        BodyLimits { json: 1 << 20, batch: 64 << 20, blob: 64 << 30, folder: 64 << 30 }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// Another program listens on this port.
    #[error(
        "port {} of {} is in use by another program; stop it, or choose another port: `tidegate up --http {}:PORT`",
        .0.port(), .0.ip(), .0.ip()
    )]
    InUse(SocketAddr),
    /// Any other error of the operating system.
    #[error("cannot listen on {listen}: {error}")]
    Io { listen: SocketAddr, error: std::io::Error },
}
