//! Places queued runs on ready nodes, and reserves capacity for those that must wait.

pub(super) mod claims;
pub(super) mod constraints;
pub(super) mod eligibility;
pub(super) mod excluded_nodes;
pub(super) mod gang;
mod gpu_choice;
pub(super) mod kept_starts;
mod node_map;
pub(super) mod node_timeline;
pub(super) mod other_users;
pub(super) mod place;
pub(super) mod reservation;
pub(super) mod running_limit;
mod scarcity;
mod spare;
pub(super) mod timeline;
pub(super) mod topology;
pub(super) mod unplaced;
