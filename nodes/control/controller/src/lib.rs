//! The controller: the actors that connect the scheduler's core to the disk, the network and the providers, and the
//! files in the controller's data folder.
//!
//! `start` takes a `ControllerConfig` and returns a `RunningController`, which its owner uses to stop the controller
//! and to learn of fatal errors. `Controller` is the cloneable handle for all requests: `execute_on_leader` submits a
//! command, `read` inspects the core's state, `history` gives access to run history, and `blobs` returns the
//! `ReplicatedBlobs` that are shared with the other controllers.
//!
//! The core performs no I/O. One actor owns it and feeds it each `Input` from clients, nodes and providers. Each
//! `Effect` that the core returns is dispatched to the actor or handle that carries it out:
//!
//! ```text
//! clients ───┐                    ┌─ disk       the durable log
//! nodes ─────┼─ Input ─▶ core ─▶ ─┼─ history    a projection of the log into SQLite
//! providers ─┘   (one actor)      ├─ node_link  one actor for each connected node
//!                  Effect         ├─ pool       one actor for each pool, drives its provider
//!                                 └─ peers      the links to the other controllers
//! ```
//!
//! The modules `messages` and `core_handle` are layered below the actors, so that actors can send each other messages
//! without depending on each other's types. All actors share one instance of `Handles`, from the module `handles`.

mod actors;
mod audit_retention;
mod backup;
mod blobs;
mod clock;
mod config;
mod configuration;
mod controller;
mod core_handle;
mod damage;
mod disk_watch;
mod effects;
mod handles;
mod leader_watch;
mod leadership;
mod links;
mod membership;
mod messages;
mod pending_replies;
mod process;
mod program_digest;
mod providers;
mod recorder;
mod rentals;
mod replicate;
mod start;
mod stop_signals;
mod tracking;
mod transfer_error;
mod trust;
mod vitals;
mod webhooks;

pub use backup::NoBackup;
pub use backup::lost_majority::LostMajority;
pub use backup::restore::{RestorableCluster, RestoreError, RestoreOptions, RestoredFiles};
pub use backup::schedule::{StoredBackupSchedule, StoredBackupStatus};
pub use blobs::output_checks::OutputCheck;
pub use blobs::upload_receipts::Uploader;
pub use clock::wall;
pub use config::{CloudConfig, ControllerConfig, NodeSetup, SetUpNode};
pub use configuration::{ClusterSettings, InvalidConfig, OwnFile, config_view, describe_deletion};
pub use controller::{Controller, IncompleteHistory, InviteError, typical_boot_time};
pub use core_handle::Stopping;
pub use damage::ContentReaders;
pub use damage::acknowledged::AcknowledgeError;
pub use leader_watch::{LEADER_TIMEOUT, LeaderWatch};
pub use leadership::Leadership;
pub use links::enter::NotEntered;
pub use links::live_log::{LiveLog, LogChunk, LogUnavailable};
pub use links::network::{NetworkError, load_stored_authority};
pub use links::stacks::StacksUnavailable;
pub use membership::{Membership, MembershipError, read as membership};
pub use process::blockages::{PendingEntry, PendingWork};
pub use process::incidents::{IncidentBatch, name_machine};
pub use process::{ProcessView, set_commit};
pub use program_digest::compute_program_digest;
pub use rentals::on_thread;
pub use replicate::blobs::ReplicatedBlobs;
pub use replicate::forward::{
    BodyReceiver, BodySender, ForwardError, ForwardHandler, ForwardedRequest, OutgoingRequest,
    PendingResponse, RequestOrigin, ResponseSender,
};
pub use replicate::leader_view::NotCaughtUp;
pub use start::error::StartError;
pub use start::{RunningController, start};
pub use stop_signals::{FatalSignal, RemovalSignal};
pub use tidegate_disk as disk;
pub use tidegate_provider::{
    InvalidSettings, LocalSettings, MachineSettings, ProviderSettings, RentedSettings,
};
pub use tracking::TrackError;
pub use transfer_error::{BlobError, TransferError};
pub use trust::bundle::{BundleError, JoinBundle, create_cluster};
pub use trust::ca_renewal::RenewalError;
pub use trust::joining::{JoinedMachine, MachineError, machine_key};
pub use trust::secrets::SecretError;
pub use webhooks::email::SmtpStep;
pub use webhooks::message::summarize_event;
pub use webhooks::personal::{PersonalError, PersonalMessage};
pub use webhooks::settings::{
    AddressRefusal, InvalidNotificationSetting, NotificationSettings, SmtpEncryption, SmtpSettings,
};
pub use webhooks::text::{KeptLines, MessageSection, MessageText};

/// The program name and version that a controller sends in each handshake.
pub(crate) const BUILD: &str = concat!("tidegate ", env!("CARGO_PKG_VERSION"));
pub use vitals::{ControllerVitals, FolderVitals};
