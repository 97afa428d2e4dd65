//! Translates Slurm's batch scripts into jobs.

mod begin;
mod dependency;
mod gpu_binding;
mod host_list;
mod job;
mod mail;
mod options;
mod policy;
mod script;
mod settings;
#[cfg(test)]
mod tests;
mod values;

pub use begin::{format_slurm_now, resolve_begin, resolve_slurm_begin};
pub use dependency::SlurmDependency;
pub use gpu_binding::GpuBinding;
pub use host_list::{HostListError, compress_host_list, expand_host_list};
pub use options::{SLURM_MEMORY_OPTIONS, SlurmOption, SlurmOptionError, parse_slurm_options};
pub use policy::{SlurmPolicy, SlurmPolicyError};
pub(crate) use script::convert;
pub use script::{SbatchCall, is_batch_script, split_slurm_words};
pub use settings::{SPLIT_ARRAY_LIMIT, SlurmSettings};
pub use values::{LimitSignal, clock_time, shorten_sacctmgr_names, split_exports};
