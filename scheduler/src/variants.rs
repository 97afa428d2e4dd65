//! Keeps matches on the `#[non_exhaustive]` enums of `tidegate-types` complete.

/// The body of the wildcard arm that the compiler demands for a `#[non_exhaustive]` enum of another crate.
///
/// The core requires exactly its own version of `tidegate-types`, so it knows every variant. Put
/// `#[deny(clippy::wildcard_enum_match_arm)]` on the calling function, so that clippy reports a new variant that the
/// match does not handle.
#[track_caller]
pub(crate) fn unreachable_variant() -> ! {
    unreachable!("the match handles every variant")
}
