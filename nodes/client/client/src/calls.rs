//! One method of the client for each route. `/openapi.json` of a server describes the routes.

mod access;
mod assets;
mod backup;
mod bookings;
mod capacity;
mod cluster;
mod data;
mod endpoints;
mod homes;
mod notifications;
mod policy;
mod providers;
mod runs;
mod stalls;
mod tracking;

pub use access::AuditSelection;
pub use capacity::NodeSelection;
pub use runs::RunSelection;
pub use tracking::{PointSelection, TrackedSelection};
