//! Checks the planner against an executable specification of the scheduling rules. See `docs/design/explorer.md`.

mod case;
mod draft;
mod driver;
mod exploration;
mod features;
mod fixed_cases;
#[cfg(feature = "mutants")]
mod mutants;
mod regressions;
mod shrink;
mod soak;
mod spec;

/// The search makes many small allocations.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
