//! Configuration of the gateway.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use tidegate_admission::DataRules;
use tidegate_api::BuildTool;
use tidegate_oidc::SignInSettings;
use tidegate_scheduler::gpu_record::GpuRecord;
use tidegate_spec::OutsideAccess;
use tidegate_transport::tls::ClusterCa;

#[derive(Clone)]
pub struct GatewayConfig {
    /// The bearer token that clients must send.
    pub token: String,
    /// Host names, besides loopback names, under which clients may reach the gateway.
    pub names: Vec<String>,
    pub limits: BodyLimits,
    /// The GPUs that the server's own machine offers, as they were at its start.
    pub own_gpus: Vec<GpuRecord>,
    /// The addresses for which this server has local content.
    pub outside: OutsideAccess,
    /// The hosts and folders that workspaces may name.
    pub data: DataRules,
    /// The program that machines without one download.
    pub program: PathBuf,
    /// Looks which tools local nodes have now, so that one that is installed later needs no restart.
    pub local_tools: Arc<dyn Fn() -> Vec<BuildTool> + Send + Sync>,
    /// Settings for the agents of machines that join, which the gateway passes on.
    pub machine_settings: serde_json::Value,
    /// The issuer at which people sign in.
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
    /// A configuration with default limits.
    pub fn new(token: impl Into<String>) -> GatewayConfig {
        GatewayConfig {
            token: token.into(),
            names: Vec::new(),
            limits: BodyLimits::default(),
            own_gpus: Vec::new(),
            outside: OutsideAccess::default(),
            data: DataRules::default(),
            // This program as it runs, even if its file was replaced.
            program: PathBuf::from("/proc/self/exe"),
            local_tools: Arc::new(Vec::new),
            machine_settings: serde_json::Value::Null,
            sign_in: None,
        }
    }
}

/// How the gateway serves HTTPS, which it does at every address but loopback.
#[derive(Clone, Debug, Default)]
pub struct HttpsConfig {
    /// Serve HTTPS on loopback too.
    pub on_loopback: bool,
    /// The files of a certificate with its chain, and of its key, for clients that do not know the cluster's CA.
    pub files: Option<(PathBuf, PathBuf)>,
    /// Host names for the cluster's certificate, besides those of the machine.
    pub names: Vec<String>,
    /// The cluster's CA, if there is one before the controller starts. Without it, clients get no answer until then.
    pub authority: Option<Arc<ClusterCa>>,
}

/// Largest request bodies that the gateway accepts, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BodyLimits {
    /// A JSON request.
    pub json: usize,
    /// A batch of submissions.
    pub batch: usize,
    /// A single blob.
    pub blob: u64,
    /// A folder that is uploaded as an archive, and the total size of its files.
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
