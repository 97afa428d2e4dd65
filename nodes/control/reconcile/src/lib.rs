//! The reconcilers: background loops that move pipelines, sweeps, schedules and deployments towards what the state
//! specifies.
//!
//! A loop reads the state and run history, admits jobs, and sends commands to the core, as a client does.
//! `Reconcilers::start` starts each loop in a supervised actor, which restarts it after a panic. Most loops run only on
//! the leader; others, such as the routing table of endpoints and the `AccessLog`, run on every controller.
//! `ReconcilerHealth` reports their failures.
//!
//! All loops share one `Services`, which holds the controller and admission. They fail with a `ReconcileError`, which
//! tells transient failures from final ones.
//!
//! The crate knows nothing of HTTP. The gateway's routes call [`runs`] and [`assets`] too, so that work which a user
//! can also request is implemented once.

mod access_log;
pub mod assets;
pub mod backups;
pub mod bookings;
pub mod capacity;
mod certificates;
pub mod conditions;
mod error;
pub mod goodput;
pub mod homes;
mod indexing;
mod notifications;
pub mod policy;
mod resumptions;
pub mod retention;
pub mod rights;
pub mod runs;
pub mod sampler;
pub mod schedules;
mod services;
pub mod serving;
pub mod sign_ins;
pub mod storage;
pub mod stored_job;
mod submission;
mod supervision;
pub mod trees;
pub mod upgrade;
pub mod waste;

pub use access_log::AccessLog;
pub use certificates::CertificateRenewal;
pub use error::{ReconcileError, ReconcileFault, ReconcileResult};
pub use services::{CONTENT_READERS, Services, Trial};
pub use submission::admit_request;
pub use supervision::health::ReconcilerHealth;
pub use supervision::{OtherLoop, Reconcilers};
