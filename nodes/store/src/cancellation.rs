//! Ends long reads whose result nobody waits for any more.

use std::cell::RefCell;
use std::sync::{Arc, Weak};

thread_local! {
    /// The interest in what this thread does now, if that work can be cancelled.
    static INTEREST: RefCell<Option<Weak<()>>> = const { RefCell::new(None) };
}

/// Held by the task that waits for work on another thread. Dropping it cancels that work.
#[derive(Default)]
pub struct CancelOnDrop(Arc<()>);

impl CancelOnDrop {
    /// The same work, in which [`is_cancelled`] tells whether this value was dropped. Cancelled work may give an incomplete
    /// result, which must not be used.
    pub fn attach<T, W: FnOnce() -> T>(&self, work: W) -> impl FnOnce() -> T + use<T, W> {
        let interest = Arc::downgrade(&self.0);
        move || {
            let _earlier = EarlierInterest(INTEREST.replace(Some(interest)));
            work()
        }
    }
}

/// Restores the thread's state even after a panic, because a pool uses the thread again.
struct EarlierInterest(Option<Weak<()>>);

impl Drop for EarlierInterest {
    fn drop(&mut self) {
        INTEREST.set(self.0.take());
    }
}

/// Whether the work of this thread was cancelled.
pub fn is_cancelled() -> bool {
    INTEREST.with_borrow(|interest| interest.as_ref().is_some_and(|interest| interest.strong_count() == 0))
}

/// Ends a cancelled query between two rows.
pub(crate) fn check() -> rusqlite::Result<()> {
    if is_cancelled() {
        return Err(rusqlite::Error::SqliteFailure(
            rusqlite::ffi::Error::new(rusqlite::ffi::SQLITE_INTERRUPT),
            None,
        ));
    }
    Ok(())
}
