//! Forecasts what would happen, and explains why a run waits. Forecasts are computed on forks of the state, and change
//! nothing.
//!
//! [`Fork::of`] is cheap and runs on the core's thread; everything else is slow and belongs on another thread.
//! [`explain`] is for a waiting run, and [`dry_run`] for a run that is not submitted yet. Both use [`Simulation`],
//! which simulates a fork in virtual time.

mod advice;
mod audience;
mod blocker;
mod booking_blockers;
mod boot_times;
mod change;
mod cost_to_others;
mod dry_run;
mod duration_model;
mod estimate;
mod expected_durations;
mod extension;
mod fallbacks;
mod find_blockers;
mod fork;
mod gpu_blockers;
mod isolation_blockers;
mod misfits;
mod overtaking;
mod policy_effects;
mod pool_use;
mod queue_position;
mod quota_blockers;
mod quota_increase;
mod run_time_distribution;
mod scattered_runs;
mod sharing_blockers;
mod shortage;
mod simulation;
mod start_range;
mod steps;
mod suggest;
mod troubles;
mod usable_capacity;
mod wording;
mod workspace_view;

pub use crate::action::{SUBMIT, in_workspace, quoted};
pub use advice::{Advice, Position, explain};
pub use audience::Audience;
pub use blocker::{
    Blocker, BookedPeriod, GpuOutageCause, GpuStock, MissingResource, PersonShare, ResourceKind, TeamShare,
};
pub use boot_times::BootTimes;
pub use change::{Change, Raise, Resubmission, quota_command};
pub use dry_run::{DryRun, Price, dry_run};
pub use duration_model::{DurationModel, NodeLoss};
pub use estimate::schedule::{ExpectedSchedule, ScheduledAttempt, forecast_schedule, forecast_starts};
pub use estimate::{Estimate, EstimateEffort, UnknownStart, estimate};
pub use expected_durations::{LikelyDurations, NothingEnds};
pub use find_blockers::{choose_main_reason, find_quick_reasons, reasons};
pub use fork::{Fork, IndexedFork};
pub use policy_effects::{list_newly_blocked, list_newly_stopped};
pub use pool_use::{ShareFractions, TeamFractions, list_shares};
pub use run_time_distribution::UnknownDuration;
pub use simulation::Simulation;
pub use start_range::StartRange;
pub use steps::{StepsForecast, dry_run_steps, holding_run};
pub use suggest::Suggestion;
pub use troubles::changed_troubles;
pub use wording::money;
pub use workspace_view::OTHER_RUN;
