//! Reading job and pool files: results, REST bodies and error messages.

mod batch_ai;
mod bookings;
mod errors;
mod golden;
mod keys;
mod pipelines;
mod properties;
mod rest;
mod rest_resources;
mod schedules;
mod spark;
mod sweeps;
mod unhonoured;
mod written_values;
