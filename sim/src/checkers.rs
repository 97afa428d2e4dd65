//! The checkers of the simulator's guarantees, with one file for each guarantee. They run after every applied entry
//! unless a file says otherwise.

pub(crate) mod attempts_end_or_are_reported;
mod bookings;
mod elastic;
mod gpus;
mod money;
mod overdue;
pub(crate) mod placement;
mod planned_stops;
mod policy_coverage;
pub(crate) mod pools;
mod quota;
pub(crate) mod replication;
pub(crate) mod requests;
mod runs;
mod sharing;
mod stops_cease;

pub(crate) use replication::index_is_derived::compare as compare_index;

use crate::coverage::Coverage;
use std::collections::BTreeSet;
use tidegate_scheduler::command::Command;
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::state::apply::Changes;
use tidegate_scheduler::{Limits, State};

/// An applied log entry, with the states before and after it.
pub(crate) struct AppliedEntry<'a> {
    pub(crate) index: u64,
    pub(crate) commands: &'a [Command],
    pub(crate) before: &'a State,
    pub(crate) after: &'a State,
    pub(crate) changes: &'a Changes,
    /// The nodes that were silent when the leader planned the entry, or `None` if that is not known.
    pub(crate) silent: Option<&'a BTreeSet<NodeId>>,
    pub(crate) limits: &'a Limits,
}

/// A checker of one guarantee about the committed history. Each problem that it reports begins with the guarantee's
/// title.
pub(crate) trait Checker {
    /// Checks the applied entry `at`, and appends any violations to `problems`.
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>);

    /// Checks the whole state again once the simulation is at rest.
    fn at_rest(&mut self, _: &State, _: &mut Vec<String>) {}
}

/// Creates all checkers that need only the committed history.
pub(crate) fn all() -> Vec<Box<dyn Checker>> {
    vec![
        Box::new(gpus::gpus_are_usable::GpusAreUsable),
        Box::new(placement::machine_choices_are_kept::MachineChoicesAreKept),
        Box::new(placement::users_are_kept_apart::UsersAreKeptApart::default()),
        Box::new(gpus::best_gpus_are_taken::BestGpusAreTaken),
        Box::new(bookings::bookings_are_respected::BookingsAreRespected::default()),
        Box::new(bookings::bookings_are_cleared::BookingsAreCleared::default()),
        Box::new(bookings::booked_gpus_work::BookedGpusWork::default()),
        Box::new(runs::earliest_starts_are_kept::EarliestStartsAreKept::default()),
        Box::new(sharing::yields_are_justified::YieldsAreJustified::default()),
        Box::new(elastic::sizes_are_in_range::SizesAreInRange::default()),
        Box::new(elastic::resizes_are_bounded::ResizesAreBounded::default()),
        Box::new(elastic::growth_has_effect::GrowthHasEffect::default()),
        Box::new(placement::freed_capacity_is_kept::FreedCapacityIsKept::default()),
        Box::new(placement::backfill_delays_nothing::BackfillDelaysNothing),
        Box::new(placement::harmless_runs_start::HarmlessRunsStart::default()),
        Box::new(placement::latest_starts_are_met::LatestStartsAreMet::default()),
        Box::new(sharing::run_quota_is_counted::RunQuotaIsCounted::default()),
        Box::new(sharing::run_quota_is_kept::RunQuotaIsKept),
        Box::new(sharing::gpus_keep_their_cpus::GpusKeepTheirCpus),
        Box::new(sharing::shares_decide_turns::SharesDecideTurns),
        Box::new(placement::plan_is_repeatable::PlanIsRepeatable::default()),
        Box::new(placement::best_nodes_are_taken::BestNodesAreTaken),
        Box::new(quota::quota_is_kept::QuotaIsKept::default()),
        Box::new(quota::budgets_restart::BudgetsRestart),
        Box::new(quota::limits_are_kept::LimitsAreKept::default()),
        Box::new(quota::limits_are_rechecked::LimitsAreRechecked),
        Box::new(runs::holds_are_kept::HoldsAreKept::default()),
        Box::new(runs::dependencies_are_kept::DependenciesAreKept::default()),
        Box::new(pools::pools_keep_their_bounds::PoolsKeepTheirBounds),
        Box::new(placement::order_is_kept::OrderIsKept),
        Box::new(placement::allocations_fit::AllocationsFit::default()),
        Box::new(runs::no_run_is_lost::NoRunIsLost::default()),
        Box::new(runs::states_follow_the_graph::StatesFollowTheGraph::default()),
        Box::new(runs::one_attempt_is_accepted::OneAttemptIsAccepted::default()),
        Box::new(pools::rejections_are_free::RejectionsAreFree::default()),
        Box::new(runs::tries_are_counted::TriesAreCounted::default()),
        Box::new(quota::use_is_counted::UseIsCounted),
        Box::new(runs::cancels_are_final::CancelsAreFinal),
        Box::new(runs::waiting_times_restart::WaitingTimesRestart),
        Box::new(runs::stalls_follow_rules::StallsFollowRules::default()),
        Box::new(runs::gangs_are_whole::GangsAreWhole),
        Box::new(runs::grace_is_given::GraceIsGiven),
        Box::new(placement::preemption_is_justified::PreemptionIsJustified),
        Box::new(placement::waiting_gives_no_right::WaitingGivesNoRight::default()),
        Box::new(pools::taken_nodes_are_justified::TakenNodesAreJustified),
        Box::new(pools::reclaims_are_entitled::ReclaimsAreEntitled),
        Box::new(placement::moves_are_justified::MovesAreJustified),
        Box::new(placement::late_runs_move::LateRunsMove::default()),
        Box::new(money::prices_are_bounded::PricesAreBounded),
        Box::new(money::savings_lose_no_work::SavingsLoseNoWork),
        Box::new(runs::work_is_resumed::WorkIsResumed::default()),
        Box::new(runs::work_is_counted::WorkIsCounted::default()),
        Box::new(runs::attempts_are_numbered::AttemptsAreNumbered::default()),
        Box::new(pools::failing_nodes_are_set_aside::FailingNodesAreSetAside::default()),
        Box::new(pools::back_off_ends::BackOffEnds::default()),
        Box::new(pools::pools_do_not_flap::PoolsDoNotFlap::default()),
        Box::new(replication::state_is_consistent::StateIsConsistent),
        Box::new(replication::old_releases_can_read::OldReleasesCanRead),
        Box::new(stops_cease::StopsCease::default()),
        Box::new(policy_coverage::PolicyCoverage),
    ]
}

/// Returns `true` if the whole state should be checked after entry `index`: always for small states, and periodically
/// for large ones.
pub(crate) fn is_due(index: u64, state: &State) -> bool {
    let every = 1 + state.runs().len() as u64 / 24;
    index.is_multiple_of(every)
}
