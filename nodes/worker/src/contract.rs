//! Files by which a command and its node exchange messages while the command runs, without a network or a token. Variables
//! hold their paths.
//!
//! | variable | path |
//! |---|---|
//! | `TIDEGATE_CHECKPOINT_DIR` | a folder for checkpoints, from which the next attempt continues |
//! | `TIDEGATE_CHECKPOINT_REQUEST` | a file that appears when the command should save, and go on |
//! | `TIDEGATE_NOTICE_FILE` | a file that appears when the command must stop: `{"why":"evicted","seconds":20}` |
//! | `TIDEGATE_PROGRESS_FILE` | a file for the command's progress: `40% epoch 4`; `tidegate progress` writes it |
//!
//! **The rule for checkpoints.** Everything in the folder is complete, except for top-level names that begin with a dot.
//! So write to such a name, and rename it. Files that belong together go into one file or one folder, which is renamed
//! once. The next attempt finds the folder as it was last stored, on whichever node it runs.

mod notice;
pub mod progress;
mod snapshot;

pub(crate) use notice::{Notice, NoticeReason};
pub(crate) use snapshot::{FileStamps, Snapshot, relative_target};
