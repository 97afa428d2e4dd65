//! Evictions, runs that need several nodes at once, and plans for them.

mod checkpoint_resume;
mod elastic;
mod evictions;
mod gangs;
mod gpu_plans;
mod planner;
mod prices;
mod purchase_plans;
