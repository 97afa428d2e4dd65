//! Long comparisons of the planner with theory and with real traces. They run with `make soak`.

mod closed_forms;
mod elastic;
mod forecast;
mod kth;
mod policies;
mod short_waits;
