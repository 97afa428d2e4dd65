//! Literals that programs written against a release contain. They only have to compile.
//!
//! If one fails, undo the change to the type: the crate's documentation says where new settings belong.
//! `make record-release` generates the modules, and `make test-releases` detects edits to them.

#![allow(clippy::type_complexity, reason = "the literals spell out the released type of each field")]

/// Stands for a value of exactly this type.
fn any<T>() -> T {
    unreachable!("the literals are never evaluated")
}

mod enums_846a018;
mod enums_9971449;
mod enums_e9a3432;
mod structs_846a018;
mod structs_9971449;
mod structs_e9a3432;
