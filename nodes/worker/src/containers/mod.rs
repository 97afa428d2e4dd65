//! Container images in which commands run.
//!
//! ```text
//! agent ── podman or docker ──▶ an image, unpacked into a folder once for the machine      `images`, `engine`, `fetch`, `build`
//!   └─ plan ─▶ keeper ──▶ `tidegate contained PLAN` ── exec ──▶ the command                `plan`, `launcher`
//!                           └─ namespaces, a writable layer, folders of the host           `layers`, `host_part`, `etc`, `gpu_driver`
//! ```
//!
//! No container runtime takes part in a run. Its command is a child of the keeper like any other, so limits, signals, logs, time
//! limits and checkpoints need nothing special, and nothing outlives the run. People enter a run by its namespaces (`inside`).

mod build;
mod engine;
mod etc;
mod fetch;
mod fetch_failure;
mod gpu_driver;
mod host_part;
mod image;
mod images;
mod inside;
mod launcher;
mod layers;
mod login;
mod own_program;
mod plan;
mod private;
mod swapped_ids;
#[cfg(test)]
mod tests;

pub(crate) use image::{PreparedImage, shell_in};
pub(crate) use images::Images;
pub(crate) use inside::Container;
pub(crate) use launcher::NOT_STARTED;
pub use launcher::run_contained;
pub(crate) use login::LoginSource;
pub(crate) use plan::{ContainerFiles, ContainerPlan};

use tidegate_scheduler::message::End;

fn cannot_start(reason: impl Into<String>) -> End {
    End::CannotStart { reason: reason.into() }
}

/// Digits that tell contents apart in the names of files, images and containers.
fn short_digest(content: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(&tidegate_store::Digest::of(content).as_bytes()[..16])
}
