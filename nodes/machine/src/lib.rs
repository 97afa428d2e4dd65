//! This machine as a member of a cluster: it joins with a token, runs the agents of its nodes, and leaves.

mod agents;
mod clock;
mod controller_client;
mod error;
mod folder;
mod joining;
mod leaving;
mod node_files;
mod reach;
mod rented;
mod service;
mod standing;
mod start_help;

pub use agents::run;
pub use error::MemberError;
pub use folder::{MachineFile, MachineFolder};
pub use joining::{JoinOptions, NodeOptions, join, send_join_request};
pub use leaving::leave;
pub use service::{SystemdUnit, add_service_user};
pub use start_help::format_start_help;

/// Takes the notices for people, such as that a request is being retried.
pub type Notify = fn(String);
