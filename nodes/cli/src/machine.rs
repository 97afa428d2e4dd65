//! This machine as a member of a cluster: it joins with a token, runs the agents of its nodes, and leaves.

mod agents;
mod clock;
mod controller_client;
mod folder;
mod joining;
mod leaving;
mod node_files;
mod standing;
mod start_help;

pub(crate) use agents::run;
pub(crate) use folder::MachineFolder;
pub(crate) use joining::{JoinOptions, ask_to_join, join};
pub(crate) use leaving::leave;

pub(crate) use start_help::{how_to_start, unit};
