//! The public names that the crate page of release 0037fe1 promised. A program that uses one must still compile, so a name
//! is never removed from here: a better name stands beside it.

#![allow(unused_imports, reason = "to import a name proves that it exists")]

use tidegate_scheduler::command::{
    After, ClientCommand, Command, DependsOn, Entry, Observation, OnDisconnect, Place, PlanCommand,
    PoolSettings, QueueOrder, QuotaKey, ReleaseReason, RunLimits, RunSelector, Scheduling, Submit,
};
use tidegate_scheduler::consensus::{ConsensusError, Persist, Restored};
use tidegate_scheduler::event::{Ending, Event, NodeChange, What};
use tidegate_scheduler::forecast::{
    Advice, Blocked, Change, Estimate, Fork, Instead, Position, Preview, Price, Suggestion, dry_run, explain,
};
use tidegate_scheduler::ids::{
    ClientToken, ContentId, ControllerId, Fence, NodeId, PoolId, RequestKey, RunId, Slot, WorkspaceId,
};
use tidegate_scheduler::message::{
    Assignment, End, FromWorker, Phase, Progress, Rendezvous, Report, StopCause, ToWorker,
};
use tidegate_scheduler::policy::{Backfill, Gang, PoolPolicy, Preemption, Scarcity, Serverless, Topology};
use tidegate_scheduler::resources::{Need, Resources, Tier, VmSize};
use tidegate_scheduler::state::elements::{ElementState, Elements};
use tidegate_scheduler::state::nodes::{Node, NodePhase};
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::state::quota::{Account, Allowance, Budget, Now, Period, Quota};
use tidegate_scheduler::state::runs::{Attempt, Band, Run, Runs, Terms};
use tidegate_scheduler::state::scarce::{Scarce, Scarcities};
use tidegate_scheduler::state::workspaces::Workspace;
use tidegate_scheduler::time::{Millis, Moment, WallMicros};
use tidegate_scheduler::{
    Core, Effect, Input, Limits, Loaded, Member, Outcome, ProviderEvent, Refusal, State,
};

/// What a program does with a state: it reads runs, pools, nodes, workspaces and quota.
#[test]
fn public_state_accessors_keep_their_stable_names() {
    let state = State::founded(&[1]);
    let fork = state.fork();
    let _quota: &Quota = fork.quota();
    let _runs: &Runs = fork.runs();
    let _scarcities: &Scarcities = fork.scarce();
    let _times: (Millis, WallMicros, Now) = (fork.now(), fork.wall(), fork.moment());
    assert_eq!((fork.applied(), fork.refused()), (0, 0));
    assert!(fork.pools().next().is_none() && fork.nodes().next().is_none());
    assert!(fork.attempts().next().is_none() && fork.find_run("default", "train").is_none());
    assert!(fork.controller(ControllerId(1)).is_some() && !fork.has_left(ControllerId(1)));
    assert_eq!(fork.workspaces().count(), state.workspaces().count());
}
