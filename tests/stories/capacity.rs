//! Evictions, runs that need several nodes at once, and plans for them.

mod buying;
mod elastic;
mod evictions;
mod gangs;
mod gpu_plans;
mod planner;
mod resuming;
