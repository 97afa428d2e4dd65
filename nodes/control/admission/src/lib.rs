//! Admission turns a submitted job into a checked one whose references are pinned. This crate knows nothing of HTTP.
//!
//! A server has one `Admission`, which holds its controller and its `AdmissionConfig`. The jobs of one request go
//! through a `Submissions`, which caches the lookups that they share. [`Submissions::parse`] parses a job, which is a
//! typed value from then on.
//!
//! Single runs, batches and dry runs all go through [`Submissions::admit`]. It checks the user's role, replaces names
//! with what they currently refer to (environments, models, tags of images, mirrored inputs), and checks secrets and
//! content. It returns an `AdmittedJob`, which only the core can still refuse, or an `AdmissionError` that names the
//! key at fault. Nothing is queued here: the caller sends the job to the core, or to a forecast.
//!
//! Versions of assets go through [`Admission::admit_asset`].
//!
//! [`shares`] admits work of any kind to the memory and the threads of the server.

mod admission;
mod assets;
mod content_access;
mod data;
mod earlier_job;
mod environment;
mod error;
mod gpu_numbers;
#[cfg(test)]
mod greedy_tests;
mod image_digest;
mod job;
mod limit_warnings;
mod local_inputs;
mod locality;
mod model_inputs;
mod obvious_pool;
mod once_cache;
mod optional_gpu;
mod passwords;
mod pipeline;
mod pool_fit;
mod pool_preparation;
mod programs;
mod reference;
mod registry;
mod rented_sizes;
mod request;
mod request_scope;
mod secrets;
mod serverless;
pub mod shares;
mod stored_content;
mod submissions;
mod target_pool;
mod this_machine;
mod try_out;
mod unmet_requirements;
mod vm_gpus;
mod wanted_gpus;

pub use admission::{Admission, AdmissionConfig};
pub use assets::data::{check_data, read_data, read_datastore};
pub use assets::environment::check_environment;
pub use assets::model::check_model;
pub use assets::{CheckedDefinition, model};
pub use content_access::{content_of_version, may_read_private};
pub use data::own_store::OwnDatastore;
pub use data::places::{DataPlace, DataPlaces};
pub use data::rules::DataRules;
pub use error::{
    AdmissionError, AdmissionFault, LocalCopyError, PathError, TreeFault, UnusableEnvironment, UnusableImage,
};
pub use programs::PROGRAMS_INPUT;
pub use reference::{ContentReference, collect_references, content_of_job, parse_reference, parse_session};
pub use request::{CommandRequest, JobRequest};
pub use request_scope::RequestScope;
pub use serverless::check_team_change;
pub use submissions::{AdmittedCommand, AdmittedJob, SharedLookups, Submissions, SubmitPurpose};
