//! Deliberate bugs that can be switched on at run time, in builds with the feature `mutants`.
//!
//! Each mutant proves that a check of the simulator detects the bug. Without the feature, `is` always returns `false`.

/// Declares `Mutant` and `Mutant::ALL` from one list of variants.
macro_rules! declare_mutants {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A deliberate bug that the simulator must find.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Mutant {
            $($(#[$doc])* $name,)*
        }

        impl Mutant {
            /// All mutants, in order of declaration.
            pub const ALL: [Mutant; [$(stringify!($name)),*].len()] = [$(Mutant::$name),*];
        }
    };
}

declare_mutants! {
    /// The end of a superseded attempt is accepted for another attempt on its node.
    DropFence,
    /// Messages that promise durability are sent before the data is on disk.
    AcknowledgeBeforeSync,
    /// A node that is gone still counts against its quota.
    SkipRefund,
    /// A run starts on a node that is no longer ready.
    StartAnywhere,
    /// Neither the planner nor `apply` checks quota before a node is requested.
    IgnoreQuota,
    /// The planner checks quota, but `apply` does not check it again.
    SkipQuotaCheck,
    /// A vote is not made durable.
    ForgetVote,
    /// A new term is not made durable.
    ForgetTerm,
    /// A presumed leader serves reads without confirming its leadership with the other controllers.
    StaleRead,
    /// Replies to keyed requests are not kept.
    ForgetKeys,
    /// The name of an earlier run is accepted for a new one.
    ForgetNames,
    /// The resources of an ended attempt are not returned to its node.
    LeakCapacity,
    /// An element of a lost node is not queued again.
    LoseElement,
    /// A client gets its reply as soon as the command is proposed.
    ReplyBeforeCommit,
    /// A leader does not request the list of attempts from agents.
    NeverAttach,
    /// A deposed leader continues as if it still led.
    NeverStepDown,
    /// A snapshot claims to end one entry earlier than it does.
    SnapshotOffByOne,
    /// The index is not updated for a run that is retried.
    IndexForgetsRetry,
    /// The index is not updated for a node on which an attempt ended.
    IndexForgetsNode,
    /// Every second replica applies an entry's commands in reverse order.
    DependOnReplica,
    /// An agent may forget a result before it is committed.
    AcknowledgeUncommitted,
    /// A run does not end when its last waiting element is cancelled.
    CancelForgetsToEnd,
    /// A client gets a success although leadership was lost while its entry was in flight.
    ReplyDespiteLoss,
    /// A snapshot replaces the state but not the index.
    KeepOldIndex,
    /// A pool counts a new run twice.
    MiscountOpenRuns,
    /// A program that fails is retried without limit.
    RetryForever,
    /// A node's quota charge is lost when the node enters its next phase.
    LoseCharge,
    /// Capacity that a plan took from the index is not returned.
    KeepPlanned,
    /// Messages that wait for the disk are never sent.
    MuteFollower,
    /// Removing an allowance has no effect.
    KeepLimit,
    /// An array loses its last element.
    ShortArray,
    /// A cancelled attempt is queued again when it is lost.
    RequeueCanceled,
    /// A pool that already has a node never requests another.
    GrowFromNoneAlone,
    /// The group never leaves joint consensus.
    StayJoint,
    /// A learner never becomes a voter.
    NeverPromote,
    /// Runs go to the emptiest node on which they fit, not to the fullest.
    WorstFit,
    /// An idle node is released at once.
    ReleaseEarly,
    /// Borrowed quota is not charged to the parent account.
    KeepCharge,
    /// Borrowed quota is not refunded to the parent account.
    KeepRefund,
    /// Quota that an account never lends is not kept for it.
    LendLocal,
    /// A dependent run starts however the other run ended.
    StartInVain,
    /// One element more than `max_concurrent` runs at once.
    OneMoreAtOnce,
    /// Ended attempts still count for their workspace.
    KeepRunning,
    /// Ended attempts still count for their team.
    KeepTeamUse,
    /// Fair share between teams is ignored.
    IgnoreShares,
    /// A budget is never used up.
    EndlessBudget,
    /// A gang starts although some members do not wait or have no placement.
    PartialGang,
    /// When a member of a gang is lost, the others continue.
    LeaveMembers,
    /// More runs are stopped for another run than it needs.
    PreemptTooMany,
    /// An element continues from its first checkpoint, not from its last.
    KeepFirstCheckpoint,
    /// Runs are stopped for others that are not more entitled.
    PreemptEquals,
    /// A run that has risen to a higher band by waiting preempts runs of its own priority.
    PreemptByAge,
    /// Preempted runs get no time to end.
    KillAtOnce,
    /// Later runs may use nodes that are reserved for an earlier one.
    IgnorePromises,
    /// The members of a gang may be in any domains, whatever its topology requires.
    ScatterGang,
    /// An eviction counts as a failure of the run or of the system.
    BlameEvicted,
    /// New runs still start on an evicted node.
    StayReady,
    /// A GPU that is in use can be given to another run.
    ShareDevices,
    /// Gang members without a checkpoint ignore the one of the first member.
    LoneCheckpoint,
    /// After a failure a pool requests no node for an hour.
    EndlessPause,
    /// A request that a provider refused because of a shortage is retried immediately.
    ForgetScarcity,
    /// A drained node is not released when its last run has ended.
    KeepDrained,
    /// Fair-share drains give nodes to any account, however small the share of the present one.
    GiveAll,
    /// A run that is queued again keeps its earlier waiting time.
    KeepWaiting,
    /// `apply` starts a gang beyond its workspace's `max_running`.
    CrowdWorkspace,
    /// A budget counts use from before its period.
    CarryUseOver,
    /// A cancel is forgotten if the attempt was already being stopped.
    ForgetCancel,
    /// A leader acts before it has raised the machine version far enough.
    LogTooEarly,
    /// A snapshot omits the settings of runs.
    DropSettings,
    /// A run that is submitted without settings gets the settings of the previous run.
    InheritSettings,
    /// A run rises to the next band after a minute instead of a day.
    RiseEarly,
    /// Runs move to the fallbacks of a pool before its `fallback_after` has passed.
    FallBackEarly,
    /// Runs move to a pool that has no capacity for them.
    MoveToFullPool,
    /// A run that is behind its deadline still waits for a low-priority VM.
    MissDeadline,
    /// A pool ignores its `headroom`.
    SkipHeadroom,
    /// When a pool moves to another team, its nodes still count for the previous one.
    KeepAccount,
    /// A workspace may have more runs than `max_open`.
    OpenTooMany,
    /// A gang that did not get all its nodes requests them again at once.
    AskAgainAtOnce,
    /// The members of a gang get each other's addresses in the wrong order.
    ShiftAddresses,
    /// The work of a run with a deadline is not counted.
    LoseWork,
    /// A held run starts.
    StartHeld,
    /// What an ended attempt has used is not counted for its user.
    LoseUse,
    /// Nodes above a lowered quota stay, and take new runs.
    KeepOverQuota,
    /// A node stays in use although work fails there that succeeds elsewhere.
    KeepBadNode,
    /// A node is quarantined for work that fails everywhere.
    BlameAnyNode,
    /// The attempts of an element are numbered from 1 again after a client's retry.
    NumberAnew,
    /// A stalled run is stopped before the time of its rule has passed.
    StopStalledEarly,
    /// A stalled run is restarted although it has reached `max_restarts`.
    RestartStalledForever,
    /// A VM is deleted as soon as it has notice of its eviction.
    DeleteAtNotice,
    /// A zone that was out of stock is never tried again.
    CloseZoneForEver,
    /// The second VM of a node is not deleted.
    KeepDoubles,
    /// Of two VMs of a node the first one stays, although the other has joined.
    KeepFirstDouble,
    /// A deletion that had no effect is not repeated.
    DeleteOnce,
    /// A VM counts as gone as soon as its deletion is requested.
    GoneWhenAsked,
    /// A VM that is missing from a listing counts as gone.
    TrustListing,
    /// A VM counts as gone once its deletion is confirmed, although it is still listed.
    TrustConfirmation,
    /// A VM that is shutting down keeps its node, and is billed.
    BillEndingVm,
    /// A deletion that never ends is not reported.
    SilentDeletion,
    /// A step of the wall clock is billed.
    BillClockSteps,
    /// The time without a leader is not billed.
    ForgetOutage,
    /// An outage that a wrong clock has measured stays in the ledger after the clock is corrected.
    KeepFalseOutage,
    /// Runs continue although a monthly limit that is a cap is reached.
    RunPastCap,
    /// VMs are requested although a monthly limit is reached.
    RentPastLimit,
    /// A position that has a step gets another one.
    StepTwice,
    /// A step is submitted although one that it needs has failed.
    StepAfterFailure,
    /// A parent completes although a step has failed.
    HideFailedStep,
    /// The end of a step does not trigger a new decision about its parent.
    MissEndOfStep,
    /// A parent ends as was decided before a retry.
    StaleDecision,
    /// A run that was cancelled still gets children.
    ChildAfterCancel,
    /// A cancel is not propagated to a run's children.
    ShallowCancel,
    /// A hold is not propagated to a run's children.
    ShallowHold,
    /// A parent ends while its children are still running.
    EndBeforeChildren,
    /// A child is dropped while its parent is remembered.
    ForgetChild,
    /// A trial that is still stopping no longer counts against the concurrency limit.
    StoppingTrialIsFree,
    /// A sweep continues beyond its cost limit.
    SweepOverspends,
    /// NaN counts in the means of trials.
    NanIsAValue,
    /// The trial with the best value can be stopped.
    StopBestTrial,
    /// A young trial is compared with the last reports of older ones.
    CompareUnequalReports,
    /// The retry of a sweep resumes trials that were stopped as poor.
    RetryPoorTrial,
    /// The retry of a sweep opens all its failed trials at once.
    RetryAllTrials,
    /// What a preemption has freed is not held for the run that it was freed for.
    ForgetClaim,
    /// A reservation begins only when a node is empty.
    ReserveEmptyNodes,
    /// The planner starts runs beyond the quota on what runs hold, and `apply` does not check it.
    IgnoreRunQuota,
    /// The planner checks the quota on what runs hold, but `apply` does not check it again.
    SkipRunQuotaCheck,
    /// An attempt that has ended still counts against the quota on what runs hold.
    KeepRunCharge,
    /// The people of a team are served by the age of their runs, not by their shares.
    IgnorePeople,
    /// A team does not get its guarantee back from borrowers.
    NeverReclaim,
    /// Attempts within their team's guarantee are stopped for other teams.
    PreemptOwners,
    /// Runs without GPUs take the CPUs and memory that a node's GPUs need.
    StrandGpus,
    /// Every user is exempt from the limits of pools.
    SkipPoolLimits,
    /// A reservation bars all of its nodes, not only the resources that it needs.
    ReserveWholeNodes,
    /// A forecast expects attempts to end after half of their remaining time.
    ForecastEarlyEnds,
    /// A leader whose disk hangs does not step down.
    LeadWithHungDisk,
    /// A follower responds to heartbeats only after its writes.
    HoldHeartbeats,
    /// An election starts again while its votes are being written.
    HurryElections,
    /// A leader with a slow disk steps down as early as it did the last time.
    StepDownInALoop,
    /// A request for a read replaces the one before it, whose response is then dropped.
    DropLateReads,
    /// A response also confirms the reads that began after its request was sent.
    ConfirmLaterReads,
    /// The election timeout does not follow the round trip.
    FixElectionTimeout,
    /// Time in which a controller did not run counts towards its election timeout.
    CountPausedTime,
    /// A run that a node has rejected uses up one of its tries.
    ChargeRejection,
    /// A node that has rejected a run gets the next one.
    UseRejectingNode,
    /// A node that sends heartbeats is trusted to end the attempts that it must stop.
    TrustHeartbeats,
    /// A GPU whose check has failed gets runs.
    UseSickGpu,
    /// A GPU gets runs although its foreign use is large.
    UseExcludedGpu,
    /// A GPU model matches any part of a machine's label, so `A10` is an `A100`.
    MatchAnyPart,
    /// A run starts on a machine that it excludes, or that is not among those that it names.
    IgnoreMachineNames,
    /// The members of a gang share a machine although the run forbids it.
    ShareDistinctNodes,
    /// A GPU with foreign use is taken although another one is free.
    TakeForeignGpuFirst,
    /// Any run may start on resources that are booked before it ends.
    CrossBookings,
    /// Runs start on a node during its maintenance.
    IgnoreMaintenance,
    /// Runs on booked resources get no notice.
    KeepIntruders,
    /// A booking by number keeps GPUs that have failed.
    KeepFailedBookedGpus,
    /// A booking is not compared with the others.
    AcceptOverlap,
    /// A run starts before its earliest start.
    BeginEarly,
    /// A run yields or moves however old its checkpoint is.
    YieldAnyTime,
    /// A run also yields to a team or a person that has the larger share.
    YieldBeyondShare,
    /// An elastic run restarts to grow long after its last checkpoint.
    GrowAnyTime,
    /// An elastic run is resized any number of times in an hour.
    ResizeWithoutLimit,
    /// An elastic run that is resized gets no claim on the places of its minimum.
    ResizeWithoutClaim,
    /// A child of a waiting parent takes free capacity that is reserved for another run.
    LendReservedCapacity,
    /// A run yields although quota does not let it start again.
    YieldWithoutQuota,
    /// Resources are collected for a run that waits for the end of a deployment.
    ReserveBehindEndless,
    /// Fractions add up in guarantees and limits.
    AddFractionsUp,
    /// An owner of devices does not reclaim their CPUs and memory.
    LeaveCpusToGuests,
    /// A serverless run rents a VM at any price.
    IgnorePriceBound,
    /// A run returns to low-priority VMs without having just saved.
    ReturnAnyTime,
    /// A run leaves a half-empty VM without having just saved.
    MergeAnyTime,
    /// A retry keeps a team that its owner has left.
    RetryWithLostTeam,
    /// A deadline moves a run to a pool that its owner may not use.
    MoveToForeignPool,
}

impl std::fmt::Display for Mutant {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{self:?}")
    }
}

/// The error returned when parsing a name that no `Mutant` has.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown mutant {name}; choose one of {}", Mutant::ALL.map(|known| known.to_string()).join(", "))]
pub struct UnknownMutant {
    name: String,
}

impl std::str::FromStr for Mutant {
    type Err = UnknownMutant;

    fn from_str(name: &str) -> Result<Mutant, UnknownMutant> {
        let known = Mutant::ALL.into_iter().find(|mutant| mutant.to_string().eq_ignore_ascii_case(name));
        known.ok_or_else(|| UnknownMutant { name: name.to_owned() })
    }
}

#[cfg(feature = "mutants")]
mod switch {
    use super::Mutant;
    use std::cell::Cell;

    thread_local! {
        static ACTIVE: Cell<Option<Mutant>> = const { Cell::new(None) };
    }

    /// Calls `simulate` with `mutant` switched on for the current thread, and restores the previous mutant afterwards.
    pub fn with<T>(mutant: Option<Mutant>, simulate: impl FnOnce() -> T) -> T {
        struct Restore(Option<Mutant>);
        impl Drop for Restore {
            fn drop(&mut self) {
                ACTIVE.set(self.0);
            }
        }
        let _restore = Restore(ACTIVE.replace(mutant));
        simulate()
    }

    pub(crate) fn is(mutant: Mutant) -> bool {
        ACTIVE.get() == Some(mutant)
    }
}

#[cfg(feature = "mutants")]
pub(crate) use switch::is;
#[cfg(feature = "mutants")]
pub use switch::with;

/// Returns whether the given mutant is switched on, which is always `false` without the feature `mutants`.
#[cfg(not(feature = "mutants"))]
#[inline(always)]
pub(crate) const fn is(_: Mutant) -> bool {
    false
}
