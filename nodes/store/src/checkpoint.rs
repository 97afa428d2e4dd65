//! Records what the instances of a run have saved, and chooses what the next attempt resumes from.
//!
//! Each instance stores a [`CheckpointRecord`] with its last saves, each of which is its whole directory at one
//! instant. A node cannot know whether the program was between two files then, or whether other instances have stored
//! their parts. So [`resumable`] chooses among the saves later, with the records of all instances.

mod choice;
mod layout;
mod record;
mod save;

pub use choice::{Resumable, resumable};
pub use layout::{OUTPUTS, SavedRole, WORKING_COPY, is_reserved_name, step_directory};
pub use record::{CheckpointRecord, DamagedCheckpoint};
pub use save::{CheckpointSave, EntryOrigin, OTHER_RUN, SaveStatus, SavedEntry};
