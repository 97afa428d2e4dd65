//! What all parts of Tidegate need of the operating system. Nothing here is asynchronous.

pub mod atomic_file;
pub mod clock;
pub mod closed_folders;
pub mod command;
pub mod env_vars;
pub mod erased;
pub mod large_files;
pub mod parallel;
pub mod program;
pub mod restarts;
pub mod search_path;
pub mod unix_user;

use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex whose value stays consistent if a holder panics.
pub fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether an operation failed because the disk is full, or the user's disk quota is.
pub fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
