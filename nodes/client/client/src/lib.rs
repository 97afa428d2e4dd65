//! A client for the REST API of a Tidegate cluster. It uses any controller that responds, and ensures that each change
//! is executed once.
//!
//! Start with [`Client`], which has a typed method for each route. `Client::choose` finds the cluster from options or
//! from a saved `Context`, and `Client::of` takes explicit `Servers`. A request goes to the current server. After a
//! transient failure it is retried on the next one, and a change keeps its idempotency key across retries. Failures are
//! returned as `ClientError`.
//!
//! To submit a job, `gather_files` replaces its local paths with content addresses, `Upload::send` uploads the content
//! that the server does not have, and `Client::submit` queues the run. `RunLogReader` and `BlobDownload` stream logs
//! and files, and resume on another controller if one fails.
//!
//! All calls block, except [`Client::open_exec`]. The crate prints nothing: notices and progress go to callbacks.

#![deny(clippy::print_stdout, clippy::print_stderr)]

mod background_reader;
mod blob_download;
mod calls;
mod choice;
mod client;
mod context;
mod doubt;
mod error;
mod fingerprint;
mod follow;
mod keepalive;
mod known_servers;
mod lend;
mod log_reader;
mod open_tries;
mod proxy;
mod request;
mod retry;
mod run_port;
mod send;
mod server_time;
mod servers;
mod shortcuts;
mod silence;
#[cfg(test)]
mod tests;
mod transfer;
mod trust;
mod upload;
mod websocket;

pub use blob_download::{BlobDownload, SharedServerBlobs};
pub use calls::{AuditSelection, NodeSelection, PointSelection, RunSelection, TrackedSelection};
pub use choice::ClusterChoice;
pub use client::Client;
pub use context::{Context, Contexts, user_folder};
pub use doubt::RequestKind;
pub use error::{ClientError, ConnectAdvice, ConnectFailure, ContextError, UploadError};
pub use fingerprint::{InvalidFingerprint, parse_fingerprint};
pub use lend::LendingGuard;
pub use log_reader::{LogAttempts, RunLogReader, RunOutputStream};
pub use proxy::{InvalidProxy, Proxy, find_proxy_variable};
pub use request::new_key;
pub use run_port::{RunPortError, log_from_run};
pub use servers::Servers;
pub use tidegate_api as api;
pub use trust::{ServerTrust, untrusted_ca};
pub use upload::{
    CodeOptions, IncludedPath, Upload, UploadEvent, gather_files, gather_files_as, gather_pipeline,
    preview_files,
};
pub use websocket::{ClientSocketReader, ServerMessage, SocketWriter};
