//! Checks the guarantees about the individual GPUs that a run gets.

pub(super) mod best_gpus_are_taken;
pub(super) mod gpus_are_usable;
