//! Operating system utilities that all parts of Tidegate share. Nothing here is asynchronous.
//!
//! The modules are largely independent of each other:
//!
//! - Files: `atomic_file` replaces files atomically, `closed_folders` deletes folders without crossing mounts, and
//!   `large_files` and `parallel` speed up work on large files. `permissions` and `reserved_file` keep secrets private.
//!   `text` turns their bytes into text.
//! - Processes: `command` runs a program with a timeout, `search_path` finds other programs, `program` finds this
//!   program's own file, `procfs` reads `/proc`, and `restarts` computes the back-off before a restart.
//! - Users: `unix_user` looks up Unix accounts, and runs commands and accesses files with their rights. `sandbox`
//!   hides files and processes from a command.
//! - Others: `env_vars` has the names of all environment variables, `clock` reads the boot clock, `url` reads and
//!   escapes parts of URLs, and `erased` erases the types of closures for other threads.
//!
//! The client also builds for macOS and Windows. Modules that only nodes and controllers need exist only on Linux.

pub mod atomic_file;
pub mod clock;
#[cfg(target_os = "linux")]
pub mod closed_folders;
pub mod command;
pub mod env_vars;
pub mod erased;
#[cfg(target_os = "linux")]
pub mod large_files;
pub mod parallel;
pub mod permissions;
#[cfg(target_os = "linux")]
pub mod procfs;
#[cfg(target_os = "linux")]
pub mod program;
pub mod reserved_file;
pub mod restarts;
#[cfg(target_os = "linux")]
pub mod sandbox;
pub mod search_path;
pub mod text;
#[cfg(target_os = "linux")]
pub mod unix_user;
pub mod url;

use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks `mutex`, ignoring poisoning. Use this only for a value that stays consistent if a holder of the lock panics.
pub fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns `true` if `error` means that the disk is full, or that the user's disk quota is exceeded.
pub fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
