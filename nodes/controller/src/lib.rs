//! The controller: actors around the scheduler's core, and the controller's files.
//!
//! ```text
//! clients ───┐                    ┌─ disk       the durable log
//! nodes ─────┼─ Input ─▶ core ─▶ ─┼─ history    a projection of the log into SQLite
//! providers ─┘   (one actor)      ├─ node_link  one actor for each connected node
//!                  Effect         ├─ pool       one actor for each pool, drives its provider
//!                                 └─ peers      the links to the other controllers
//! ```
//!
//! `messages` and `core_handle` are below the actors, so that actors can address each other without naming each other. All
//! share one value of `handles`.

mod actors;
mod authority;
mod authority_renewal;
mod blob_requests;
mod bundle;
mod bundle_file;
mod certificate;
mod certificate_names;
mod clock;
mod config;
mod connections;
mod controller;
mod core_handle;
pub mod disk;
mod durable_state;
mod effects;
mod enter;
mod environment_blobs;
mod handles;
mod job_specs;
mod joining;
mod leader_watch;
mod leadership;
mod live_log;
mod log_copies;
mod machine_links;
mod membership;
mod messages;
mod network;
mod node_links;
mod output_expiry;
mod peers;
mod pending_replies;
mod piece_reader;
mod process;
mod providers;
mod recorder;
mod refusal_log;
mod replicate;
mod run_results;
mod secrets;
mod start;
mod start_error;
mod stop_signals;
mod upload_receipts;

pub use authority_renewal::RenewalError;
pub use bundle::{BundleError, JoinBundle, found};
pub use bundle_file::BundleFile;
pub use clock::wall;
pub use config::{ControllerConfig, NodeSetup, SetUpNode};
pub use controller::{Controller, InviteError, usual_boot_time};
pub use core_handle::Stopping;
pub use enter::NotEntered;
pub use joining::{JoinedMachine, MachineError, machine_key};
pub use leader_watch::{LEADER_TIMEOUT, LeaderWatch};
pub use leadership::Leadership;
pub use live_log::{LiveLog, LogPiece, LogUnavailable};
pub use membership::{Membership, MembershipError, read as membership};
pub use network::{NetworkError, stored_authority};
pub use process::{ProcessView, set_commit};
pub use replicate::blobs::{BlobError, ReplicatedBlobs};
pub use replicate::forward::{
    BodyReceiver, BodySender, ForwardError, ForwardHandler, ForwardedRequest, OutgoingRequest,
    PendingResponse, ResponseSender,
};
pub use replicate::leader_view::NotCaughtUp;
pub use secrets::SecretError;
pub use start::{RunningController, start};
pub use start_error::StartError;
pub use stop_signals::{FatalSignal, RemovalSignal};
pub use tidegate_provider::MachineSettings;
pub use upload_receipts::Uploader;

/// The program name and version that a controller sends in each handshake.
pub(crate) const BUILD: &str = concat!("tidegate ", env!("CARGO_PKG_VERSION"));
