//! Cancels long reads whose result nobody waits for any more.

use std::cell::RefCell;
use std::sync::{Arc, Weak};

thread_local! {
    /// A weak reference to the `CancelOnDrop` of the work that this thread is doing, if that work can be cancelled.
    static INTEREST: RefCell<Option<Weak<()>>> = const { RefCell::new(None) };
}

/// A guard for the task that waits for work on another thread. Dropping it cancels that work.
#[derive(Default)]
pub struct CancelOnDrop(Arc<()>);

impl CancelOnDrop {
    /// Wraps `work` so that, while it runs, [`is_cancelled`] returns whether this guard was dropped. Cancelled work may
    /// give an incomplete result, which must not be used.
    pub fn attach<T, W: FnOnce() -> T>(&self, work: W) -> impl FnOnce() -> T + use<T, W> {
        let interest = Arc::downgrade(&self.0);
        move || {
            let _earlier = EarlierInterest(INTEREST.replace(Some(interest)));
            work()
        }
    }
}

/// A guard that restores the thread's previous `INTEREST` even after a panic, because a pool uses the thread again.
struct EarlierInterest(Option<Weak<()>>);

impl Drop for EarlierInterest {
    fn drop(&mut self) {
        INTEREST.set(self.0.take());
    }
}

/// Returns `true` if the work of this thread was cancelled.
pub fn is_cancelled() -> bool {
    INTEREST.with_borrow(|interest| interest.as_ref().is_some_and(|interest| interest.strong_count() == 0))
}

/// Returns SQLite's interrupt error if the work of this thread was cancelled. Queries call this between rows.
#[cfg(feature = "database")]
pub fn check() -> rusqlite::Result<()> {
    if is_cancelled() {
        return Err(rusqlite::Error::SqliteFailure(
            rusqlite::ffi::Error::new(rusqlite::ffi::SQLITE_INTERRUPT),
            None,
        ));
    }
    Ok(())
}
