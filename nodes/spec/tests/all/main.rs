//! Reading job and pool files: results, REST bodies and error messages.

mod errors;
mod golden;
mod pipelines;
mod properties;
mod rest;
mod schedules;
mod sweeps;
