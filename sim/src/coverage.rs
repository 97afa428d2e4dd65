//! Counts the situations and faults that occurred in simulations. A sweep in which something never happened proves
//! nothing about it.

use std::collections::BTreeMap;
use std::fmt;

macro_rules! marks {
    ($($(#[$doc:meta])* $name:ident = $description:literal, $required:literal;)*) => {
        /// A situation that a sweep should have reached.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Mark {
            $($(#[$doc])* $name,)*
        }

        impl Mark {
            pub const ALL: &[Mark] = &[$(Mark::$name,)*];

            /// Returns the mark's description. It is also a JSON key of `tidegate sim fuzz`, so it must not change.
            pub fn description(self) -> &'static str {
                match self { $(Mark::$name => $description,)* }
            }

            /// Returns `true` if a sweep fails when this situation never occurred.
            pub fn is_required(self) -> bool {
                match self { $(Mark::$name => $required,)* }
            }
        }
    };
}

marks! {
    Elected = "a controller began to lead", true;
    LeaderLostInFlight = "a leader was lost with work in flight", true;
    TornWrite = "a crash tore a write", true;
    /// The write reached the disk, but the crash came before the core was notified.
    UnacknowledgedWrite = "a crash left a write whole that nobody was told of", true;
    LostWrite = "a crash took unsynced writes", true;
    CrashedBetweenEffects = "a crash came between two effects of one step", true;
    SnapshotSaved = "a snapshot was saved", true;
    SnapshotInstalled = "a snapshot of another controller was installed", true;
    SnapshotRefused = "a damaged snapshot was refused and the one before it used", true;
    DiskRefused = "a damaged disk was refused", true;
    /// The log does not reach the newest snapshot, so it is restarted after the snapshot.
    LogRestarted = "a log began anew after a snapshot that it did not lead to", true;
    VersionRaised = "the machine version was raised", true;
    ReleaseTooOld = "a controller of too old a release stopped", true;
    HeardAfterRemoval = "something came to a controller that was removed", true;
    Replaced = "a controller was replaced by a new one", true;
    MembersChanged = "membership changed", true;
    /// Joint consensus: while membership changes, two majorities must agree.
    JointConsensus = "two majorities decided together", true;
    Removed = "a controller was removed", true;
    Transferred = "leadership was given away", true;
    Restarted = "a controller started again from its disk", true;
    WorkerLostMidRun = "a worker was lost with a run on it", true;
    SupersededRefused = "a superseded attempt's report was refused", true;
    ReportedTwice = "a result was reported twice", true;
    OldLeaderIgnored = "a worker took no notice of an earlier leader", true;
    Forwarded = "a follower passed a request on", true;
    FollowerRead = "a follower answered a linearizable read", true;
    /// The client could not learn whether its request was applied.
    Uncertain = "a client was left uncertain and asked again", true;
    SameKeyTwice = "one key arrived twice and had one effect", true;
    CancelTooLate = "a cancel lost its race", true;
    QuotaUsedUp = "a quota was used up", true;
    QuotaCut = "a quota was cut below use", true;
    Borrowed = "a workspace or team borrowed quota", true;
    BudgetUsedUp = "a budget was used up", true;
    BudgetRenewed = "a new period of a budget began", true;
    /// All runs that a run depends on have ended as required.
    DependenciesMet = "a run's prerequisites were met", true;
    /// A run was cancelled because one that it depends on did not end as required.
    DependencyNotMet = "a run waited for another in vain", true;
    ConcurrencyLimitReached = "max_concurrent held elements back", true;
    WorkspaceLimitReached = "a workspace ran as much as it may", true;
    TooManyRuns = "a workspace had as many runs as it may", true;
    TeamsShared = "several teams waited for one fair pool", true;
    PeopleShared = "several people of a team waited for one pool", true;
    TeamRefused = "a run was refused for its team", true;
    RunQuotaReached = "a start reached a limit on what runs hold", true;
    LendingLimitReached = "a start took the last of what other teams lend", true;
    /// Runs used up a budget. Not required, because a budget is at least an hour of its unit, which few simulations
    /// spend.
    RunBudgetUsedUp = "runs used up a budget", false;
    GuestStopped = "a guest was stopped for an owner", true;
    ProtectedGuestStopped = "a guest that was not preemptible was stopped", true;
    StartedBesideGpus = "a run without GPUs started on what GPUs leave", true;
    StrictOrder = "something started in strict order", true;
    Backfilled = "something passed a run for which nodes are kept", true;
    OrderChanged = "a pool's order changed while runs waited", true;
    PoolMoved = "a pool with nodes went to another team", true;
    /// That takes a day of waiting, so only the simulation of starvation gets there.
    RunPromoted = "a run rose to the next band", true;
    FullDisk = "a full disk refused work", true;
    OrphanReaped = "a VM that nobody knew was reaped", true;
    TwoVms = "two VMs were made for one node", true;
    NodeFailed = "a node could not be made", true;
    Retried = "a client retried a run", true;
    GangStarted = "a gang started", true;
    EvictedMidRun = "a VM was taken away while something ran on it", true;
    Preempted = "a run was stopped for another one", true;
    StartedOnFreed = "a run started on what was freed for it", true;
    StartedOnFreedBySeveral = "a run started after several were stopped for it", true;
    GangStartedOnFreed = "a gang started on what was freed for it", true;
    BackfillJudged = "backfill was checked against the first run's earliest start", true;
    BackfillOnUnequalNodes = "checked backfill passed a run that shares unequal machines", true;
    BackfillPassedGang = "checked backfill passed a gang", true;
    BackfillPassedArray = "checked backfill passed an array", true;
    BackfillWithGpuFraction = "checked backfill involved a fraction of a GPU", true;
    BackfillWithoutEnd = "checked backfill had no expected time", true;
    WaitJudged = "the wait of a run that fits was checked", true;
    LatestStartJudged = "a wait was checked against its forecast", true;
    /// A latest start was checked beside runs of unknown duration. Not required, because forecasts give this bound only
    /// if they draw no duration in any pool, which is rare in a simulation.
    LatestStartBesideUnknownEnds = "a checked forecast depended on runs of unknown duration", false;
    Postponed = "a run that was ahead of its deadline went back to low-priority VMs", true;
    StartedOnOtherOffer = "a serverless run started on a paid VM of another offer", true;
    LeftSpot = "a serverless run took a dedicated VM in place of a low-priority one", true;
    ReturnedToSpot = "a run returned to low-priority VMs at a save", true;
    Merged = "a run left a half-empty VM at a save", true;
    Reclaimed = "lent quota was taken back", true;
    ReclaimJudged = "both sides of a reclaim were checked", true;
    /// A node was drained for an account with a smaller share.
    FairShareDrain = "a node gave way to who had less", true;
    Resumed = "an attempt went on from kept work", true;
    GangRestarted = "a member of a gang that had completed started anew", true;
    RunHeld = "a client held a run", true;
    NodeDrained = "a client drained a node", true;
    NodeSetAside = "a failing node was set aside", true;
    StallRestarted = "a rule restarted a stalled run", true;
    StallFailed = "a rule failed a stalled run", true;
    GangStalled = "a rule stopped a stalled gang", true;
    UnequalMachines = "a run started in a pool of unequal machines", true;
    DrainDeadline = "a run was stopped at the deadline of a drain", true;
    StartedBesideGpuOutage = "a run started beside a GPU that was out of service", true;
    StartedBesideOtherModel = "a run started beside a GPU that did not suit it", true;
    StartedOnChosenMachine = "a run with a choice of machines started", false;
    StartedOnUnconfinedMachine = "a run started on a machine that takes one user", true;
    KeptToOneGpuModel = "a run kept to one model on a machine with several", true;
    ForeignGpuJudged = "the choice between a foreign GPU and others was checked", true;
    LinkedGpusJudged = "the choice of a linked pair of GPUs was checked", true;
    BookingRefused = "a booking was refused for a conflict", true;
    BookingMoved = "a booking by number got other GPUs", true;
    StartedBeforeBooking = "a run started that was to end before a booking", true;
    BookingCrossed = "a run started that was to cross a booking", true;
    BookingLent = "a run borrowed what a holder left idle", true;
    StoppedForBooking = "a run was stopped for a booking", true;
    StoppedForMaintenance = "a run was stopped for maintenance", true;
    HolderStarted = "a run started within its own booking", true;
    HolderPassedQuota = "a run started within its own booking, beyond its quota", false;
    StartedAfterEarliestStart = "a run started after it had waited for its earliest start", true;
    BackfilledByPrediction = "a run was backfilled in a pool that predicts run times", true;
    Yielded = "a run yielded at a checkpoint", true;
    GangYielded = "a gang yielded at a checkpoint", false;
    YieldedBetweenShares = "a run yielded to another team or person", true;
    ProgressConfirmed = "the progress of a run that had yielded was confirmed", true;
    /// A run was moved to free capacity for another. Not required, because few seeds leave their servers fragmented for
    /// so long that a move pays off.
    Relocated = "a run moved to make room for another", false;
    BorrowedAtStart = "an elastic run started with more than its minimum", true;
    BorrowedBesideReservation = "an elastic run borrowed while resources were reserved", true;
    Grew = "an elastic run restarted with more members", true;
    ShrankForPlaces = "an elastic run shrank for a run that lacked places", true;
    ShrankForQuota = "an elastic run shrank for a run that lacked quota", true;
    ShrinkJudged = "the outcome of a shrink was checked", true;
    ContinuedAfterLoss = "an elastic run went on with fewer members after it had lost a node", true;
    ResizesUsedUp = "an elastic run was resized so often that it could not grow", true;
    SettlingJudged = "a stop in an undisturbed copy of the cluster was checked for cycles", true;
    NodeChoiceJudged = "the choice of a node was checked", true;
    ReservationPinned = "a reservation was pinned against changes of shares", true;
    NeverFits = "a run that fits nowhere was refused", true;
    Forgotten = "an old run was forgotten", true;
    PlanRefused = "a planned command no longer fitted", false;
    StallJustified = "work was left for a good reason", false;
}

/// Counts of the marks that were reached, and of the faults that took effect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    seen: BTreeMap<Mark, u64>,
    faults: BTreeMap<&'static str, u64>,
}

impl Coverage {
    pub(crate) fn mark(&mut self, mark: Mark) {
        *self.seen.entry(mark).or_default() += 1;
    }

    /// Counts the marks whose conditions hold.
    pub(crate) fn mark_each(&mut self, cases: &[(Mark, bool)]) {
        cases.iter().filter(|(_, applies)| *applies).for_each(|(mark, _)| self.mark(*mark));
    }

    pub(crate) fn fault(&mut self, name: &'static str) {
        *self.faults.entry(name).or_default() += 1;
    }

    pub fn count(&self, mark: Mark) -> u64 {
        self.seen.get(&mark).copied().unwrap_or_default()
    }

    /// Returns how often faults of the kind called `name` took effect.
    pub fn faults(&self, name: &str) -> u64 {
        self.faults.get(name).copied().unwrap_or_default()
    }

    /// Adds the counts of another simulation.
    pub fn add(&mut self, other: &Coverage) {
        for (mark, count) in &other.seen {
            *self.seen.entry(*mark).or_default() += count;
        }
        for (name, count) in &other.faults {
            *self.faults.entry(name).or_default() += count;
        }
    }

    /// Describes the required marks and the kinds of faults that never occurred.
    pub fn missing(&self) -> Vec<String> {
        let marks = Mark::ALL.iter().filter(|mark| mark.is_required() && self.count(**mark) == 0);
        let kinds = crate::faults::FaultKind::ALL.iter().filter(|kind| self.faults(kind.name()) == 0);
        let marks = marks.map(|mark| mark.description().to_owned());
        marks.chain(kinds.map(|kind| format!("the fault {kind}"))).collect()
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for mark in Mark::ALL {
            writeln!(f, "{:>9}  {}", self.count(*mark), mark.description())?;
        }
        for kind in crate::faults::FaultKind::ALL {
            writeln!(f, "{:>9}  fault {kind}", self.faults(kind.name()))?;
        }
        Ok(())
    }
}
