//! Requests to an instance of a deployment. Each has a bulk stream of its own, which the agent joins to the instance's socket.
//!
//! | a controller sends | the instance sends |
//! |---|---|
//! | `Watch`, and later perhaps `Retire` | `Status`, at each change and at intervals |
//! | `Offer`, with a whole request | the answer, as below, if a slot is free at once; otherwise `Declined` |
//! | `Reserve` | `Reserved`, when a slot is free |
//! | then `Request`, `Data`…, `End` | `Answer`, `Data`…, `End`; or `Broken` at any time |
//! | `Data`…, after an `Answer` with status 101 | `Data`…, `End`: the bytes of a WebSocket |
//!
//! A request that has to wait is not sent before it has the slot. So a controller can ask several instances, take the first slot,
//! and never have a request computed twice. It gives up a place in the queue, or a request, by dropping the stream.

use serde::{Deserialize, Serialize};

use crate::payload::BlobData;
use crate::peer::{HttpRequest, HttpResponse};

/// The name of the instance's socket, in the temporary folder of its run.
pub const INSTANCE_SOCKET: &str = "tidegate-instance.sock";

/// The most bytes in one message.
pub const INSTANCE_FRAME_BYTES: usize = 512 << 10;

/// From a controller to an instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToInstance {
    Watch,
    /// Take no more requests, and end after the open ones.
    Retire,
    /// A small request with its body. It saves the round trip of `Reserve`.
    Offer(HttpRequest, BlobData),
    Reserve {
        /// The request waits at another instance too, which counts it as load.
        is_repeated: bool,
    },
    /// Its path is what the caller wrote after the name of the endpoint.
    Request(HttpRequest),
    Data(BlobData),
    End,
}

/// From an instance to a controller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FromInstance {
    Status(InstanceReport),
    /// The model has not seen the request, and never will. The agent says so if the instance has read nothing.
    Declined,
    Reserved,
    Answer(HttpResponse),
    Data(BlobData),
    End,
    /// The model's server gave no whole answer, for this reason.
    Broken(String),
}

/// What an instance says of itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceReport {
    pub is_ready: bool,
    pub is_stopping: bool,
    /// The requests of all controllers that it computes, or that wait for it.
    pub open: u32,
    /// The mean of `open` over the last few seconds, in thousandths. Above 0 if any request was open.
    pub load: u64,
}

/// How an instance runs its server. The job carries it as JSON, so new fields need a default.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceSettings {
    pub concurrency: u32,
    pub request_timeout_ms: u64,
    pub start_timeout_seconds: u64,
    /// The server is the built-in one for scoring scripts. It chooses its port, and writes it to a file.
    pub tells_port: bool,
    pub scoring: ServerRoute,
    pub readiness: ServerProbe,
    pub liveness: ServerProbe,
    /// Another name for the model's folder, within itself.
    pub model_name: String,
    /// Where the program of an image finds the model.
    pub model_mount: String,
    /// The deployment names no path for probes, so they try `/health` first and accept a server that knows neither path.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub guesses_health_path: bool,
}

/// A path of the model's server. Port 0 is a free one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerRoute {
    pub port: u16,
    pub path: String,
}

/// A request that tests the model's server. Times are seconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerProbe {
    pub route: ServerRoute,
    pub period: u64,
    pub timeout: u64,
    pub failure_threshold: u32,
    pub success_threshold: u32,
}

/// The path and query of a URL, if it is at this host and port. Both the instance and the controller rewrite redirects with it.
pub fn path_at_host(url: &[u8], host: &str) -> Option<Vec<u8>> {
    let rest = ["http://", "https://", "//"].iter().find_map(|scheme| url.strip_prefix(scheme.as_bytes()))?;
    match rest.strip_prefix(host.as_bytes())? {
        path @ [b'/', ..] => Some(path.to_vec()),
        query @ ([] | [b'?' | b'#', ..]) => Some([b"/".as_slice(), query].concat()),
        _ => None,
    }
}
