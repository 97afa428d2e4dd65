//! States what cannot happen in a pass.
//!
//! Only debug builds check these conditions, which covers the tests, the explorer and the simulator. A release build
//! skips the affected decision instead: every new leader would meet the same state, and would panic in turn.

/// Returns the result of a lookup that cannot fail, such as that of a run whose id comes from the index.
#[track_caller]
pub(super) fn must_exist<T>(found: Option<T>) -> Option<T> {
    debug_assert!(
        found.is_some(),
        "the planner refers to a {} that does not exist",
        std::any::type_name::<T>()
    );
    found
}
