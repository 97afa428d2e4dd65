//! What the instances of a run have saved, and what the next attempt resumes from.
//!
//! Each instance stores a [`CheckpointRecord`] with its last saves. A node cannot know whether a save is whole: the program may
//! pause between two files, and other instances have the rest. So nodes store what they see, and [`resumable`] judges later,
//! with the records of all instances.

mod choice;
mod layout;
mod record;
mod save;
#[cfg(test)]
mod tests;

pub use choice::{Resumable, resumable};
pub use layout::{INCOMPLETE_MARKER, OUTPUTS, SavedRole, WORKING_COPY, step_directory};
pub use record::{CheckpointRecord, DamagedCheckpoint};
pub use save::{CheckpointSave, OTHER_RUN, SavedEntry};
