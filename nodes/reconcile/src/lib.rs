//! The reconcilers: loops that move pipelines, sweeps, schedules and deployments towards what the state asks for.
//!
//! They know nothing of HTTP. A loop reads the state and run history, admits jobs, and sends commands to the core. The gateway's
//! routes call [`runs`] and [`assets`] too, so that work which a user can also ask for is written once.

pub mod assets;
mod error;
mod leading;
pub mod rights;
pub mod runs;
pub mod sampler;
pub mod schedules;
mod services;
pub mod serving;
mod submission;
pub mod trees;

pub use error::{ReconcileError, ReconcileFault, ReconcileResult};
pub use services::{Services, Trial};
pub use submission::admit_request;

use leading::while_leading;

/// Runs all loops until it is dropped.
pub async fn reconcile(services: std::sync::Arc<Services>) {
    let app = &*services;
    tokio::select! {
        () = sampler::keep_sampling(app) => {}
        () = while_leading(app, trees::lead) => {}
        () = while_leading(app, trees::publishable::lead) => {}
        () = while_leading(app, trees::published::lead) => {}
        () = while_leading(app, schedules::lead) => {}
        () = while_leading(app, serving::lead::lead) => {}
        () = app.serving.follow_state(&app.controller) => {}
        () = serving::collector::keep_storing(app) => {}
    }
}
