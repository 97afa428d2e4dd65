//! The structs that a driver of release 9971449 constructs. This file is generated and final.

use super::any;
use std::collections::BTreeMap;
use tidegate_scheduler::Member;
use tidegate_scheduler::access::{
    AccessReport, AccessRole, AuditedRefusal, GroupRights, NewSignIn, PersonId, Requester, Roles,
};
use tidegate_scheduler::allowance::{Allowance, Budget, Period};
use tidegate_scheduler::asset::{AssetKey, AssetKind};
use tidegate_scheduler::authority::NewAuthority;
use tidegate_scheduler::booking::BookingWindow;
use tidegate_scheduler::command::{
    AccountTerms, AssetChange, AssetCommand, ClientCommand, CloudLimit, ClusterDrain, ConfigFile,
    ExpectedAsset, LoanOffer, PoolSettings, QueueOrder, QuotaKey, Reminder, RentalTerms, RunAnnouncement,
    RunLimits, RunResult, RunSelector, SpendingLimits, StepRecord, TrialRecord, TrialVerdict, TroubleKey,
    UserRequest, WebhookEvent,
};
use tidegate_scheduler::consensus::{EntryKind, HardState, LogEntry, Members, Restored, SnapshotPoint};
use tidegate_scheduler::ids::{ContentId, Fence, RequestKey, RunId};
use tidegate_scheduler::job::{After, DependsOn, Ending, NodeSpread, OnDisconnect, Scheduling, Submit};
use tidegate_scheduler::limits::Limits;
use tidegate_scheduler::machine::{Admits, JoinToken, JoiningMachine};
use tidegate_scheduler::message::{End, Progress, Report};
use tidegate_scheduler::policy::{Backfill, Gang, PoolPolicy, Preemption, Serverless, Topology};
use tidegate_scheduler::resources::{Need, Resources, Tier, VmSize};
use tidegate_scheduler::stall::{StallAction, StallKind, StallReport, StallRule, StallRules};
use tidegate_scheduler::time::{Millis, Moment, WallMicros};

const _: fn() -> AccessReport =
    || AccessReport { used: any::<Vec<(String, ContentId)>>(), refused: any::<Vec<AuditedRefusal>>() };
const _: fn() -> AccountTerms =
    || AccountTerms { location: any::<String>(), limits: any::<SpendingLimits>(), max_vms: any::<u32>() };
const _: fn() -> After = || After { run: any::<String>(), on: any::<DependsOn>() };
const _: fn() -> Allowance = || Allowance {
    nominal: any::<u64>(),
    borrowing_limit: any::<Option<u64>>(),
    lending_limit: any::<Option<u64>>(),
    weight: any::<u32>(),
    budget: any::<Option<Budget>>(),
};
const _: fn() -> AssetCommand = || AssetCommand {
    key: any::<AssetKey>(),
    expected: any::<Option<ExpectedAsset>>(),
    change: any::<AssetChange>(),
};
const _: fn() -> AssetKey =
    || AssetKey { workspace: any::<String>(), kind: any::<AssetKind>(), name: any::<String>() };
const _: fn() -> AuditedRefusal =
    || AuditedRefusal { by: any::<Requester>(), workspace: any::<Option<String>>(), what: any::<String>() };
const _: fn() -> BookingWindow = || BookingWindow { from: any::<WallMicros>(), until: any::<WallMicros>() };
const _: fn() -> Budget = || Budget { vcpu_hours: any::<u64>(), period: any::<Period>() };
const _: fn() -> CloudLimit =
    || CloudLimit { family: any::<Option<String>>(), tier: any::<Tier>(), vcpu: any::<u64>() };
const _: fn() -> ClusterDrain = || ClusterDrain { force: any::<bool>(), persists: any::<bool>() };
const _: fn() -> ConfigFile =
    || ConfigFile { shared: any::<BTreeMap<String, String>>(), compared: any::<BTreeMap<String, String>>() };
const _: fn() -> ContentId = || ContentId(any::<[u8; 32]>());
const _: fn() -> Fence = || Fence(any::<u64>());
const _: fn() -> Gang = || Gang { topology: any::<Topology>() };
const _: fn() -> GroupRights =
    || GroupRights { roles: any::<Roles>(), teams: any::<BTreeMap<String, Vec<String>>>() };
const _: fn() -> HardState = || HardState { term: any::<u64>(), vote: any::<u64>(), commit: any::<u64>() };
const _: fn() -> JoinToken =
    || JoinToken { admits: any::<Admits>(), expires: any::<WallMicros>(), uses: any::<u32>() };
const _: fn() -> JoiningMachine = || JoiningMachine {
    token: any::<ContentId>(),
    name: any::<String>(),
    key: any::<ContentId>(),
    capacity: any::<Resources>(),
    labels: any::<BTreeMap<String, String>>(),
};
const _: fn() -> Limits = || Limits {
    lease: any::<Millis>(),
    lost_after: any::<Millis>(),
    boot_timeout: any::<Millis>(),
    watch_every: any::<Millis>(),
    commands_per_entry: any::<usize>(),
    bytes_per_entry: any::<usize>(),
    placements_per_pass: any::<usize>(),
    patience: any::<Millis>(),
    entries_per_snapshot: any::<u64>(),
    bytes_per_snapshot: any::<u64>(),
    tail_bytes: any::<u64>(),
    replicated_tail_bytes: any::<u64>(),
    lagging_bytes: any::<u64>(),
    retention: any::<Millis>(),
    retained_runs: any::<u64>(),
    machine_version: any::<u32>(),
    needs_surveys: any::<bool>(),
};
const _: fn() -> LoanOffer = || LoanOffer {
    lender: any::<Fence>(),
    child: any::<RunId>(),
    waiting: any::<Vec<Fence>>(),
    is_last_resort: any::<bool>(),
};
const _: fn() -> LogEntry =
    || LogEntry { index: any::<u64>(), term: any::<u64>(), kind: any::<EntryKind>(), data: any::<Vec<u8>>() };
const _: fn() -> Member = || Member { id: any::<u64>(), founders: any::<Vec<u64>>() };
const _: fn() -> Members = || Members {
    voters: any::<Vec<u64>>(),
    learners: any::<Vec<u64>>(),
    outgoing: any::<Vec<u64>>(),
    learners_next: any::<Vec<u64>>(),
};
const _: fn() -> Millis = || Millis(any::<u64>());
const _: fn() -> Moment = || Moment { elapsed: any::<Millis>(), wall: any::<WallMicros>() };
const _: fn() -> NewAuthority = || NewAuthority {
    id: any::<ContentId>(),
    sealed: any::<Vec<u8>>(),
    secrets_key: any::<Vec<u8>>(),
    new_secrets_key: any::<Vec<u8>>(),
};
const _: fn() -> NewSignIn = || NewSignIn {
    name: any::<String>(),
    person: any::<PersonId>(),
    rights: any::<GroupRights>(),
    token_name: any::<String>(),
    token: any::<ContentId>(),
    refresh_token: any::<Vec<u8>>(),
    lifetime: any::<Millis>(),
    longest: any::<Millis>(),
};
const _: fn() -> NodeSpread = || NodeSpread { group: any::<u64>(), grows_pool: any::<bool>() };
const _: fn() -> PersonId = || PersonId { issuer: any::<String>(), subject: any::<String>() };
const _: fn() -> PoolPolicy = || PoolPolicy {
    backfill: any::<Backfill>(),
    preemption: any::<Preemption>(),
    min_run_time: any::<Millis>(),
    headroom: any::<u32>(),
    fallbacks: any::<Vec<String>>(),
};
const _: fn() -> PoolSettings = || PoolSettings {
    workspace: any::<String>(),
    name: any::<String>(),
    team: any::<Option<String>>(),
    region: any::<String>(),
    size: any::<VmSize>(),
    tier: any::<Tier>(),
    min_instances: any::<u32>(),
    max_instances: any::<u32>(),
    idle_time_before_scale_down: any::<Millis>(),
    order: any::<QueueOrder>(),
    policy: any::<PoolPolicy>(),
    provider: any::<Vec<u8>>(),
};
const _: fn() -> Progress = || Progress { permille: any::<u16>(), message: any::<String>() };
const _: fn() -> QuotaKey = || QuotaKey {
    region: any::<String>(),
    family: any::<Option<String>>(),
    tier: any::<Tier>(),
    workspace: any::<Option<String>>(),
    team: any::<Option<String>>(),
};
const _: fn() -> Reminder = || Reminder {
    key: any::<String>(),
    until: any::<WallMicros>(),
    user: any::<Option<String>>(),
    event: any::<WebhookEvent>(),
};
const _: fn() -> RentalTerms =
    || RentalTerms { limits: any::<SpendingLimits>(), boot_timeout: any::<Millis>(), image: any::<String>() };
const _: fn() -> Report = || Report {
    fence: any::<Fence>(),
    end: any::<End>(),
    started: any::<WallMicros>(),
    ended: any::<WallMicros>(),
    cpu_micros: any::<u64>(),
    max_rss_kib: any::<u64>(),
    artifacts: any::<Vec<u8>>(),
    notes: any::<Vec<String>>(),
};
const _: fn() -> RequestKey = || RequestKey(any::<[u8; 16]>());
const _: fn() -> Requester = || Requester { user: any::<String>(), from: any::<String>() };
const _: fn() -> Resources =
    || Resources { vcpu: any::<u32>(), memory_mib: any::<u64>(), gpu_milli: any::<u32>() };
const _: fn() -> Restored = || Restored {
    hard_state: any::<HardState>(),
    point: any::<SnapshotPoint>(),
    entries: any::<Vec<LogEntry>>(),
};
const _: fn() -> Roles =
    || Roles { cluster: any::<Option<AccessRole>>(), workspaces: any::<BTreeMap<String, AccessRole>>() };
const _: fn() -> RunAnnouncement = || RunAnnouncement {
    run: any::<RunId>(),
    kind: any::<String>(),
    reason: any::<String>(),
    unless_since: any::<Millis>(),
};
const _: fn() -> RunLimits =
    || RunLimits { max_running: any::<Option<u32>>(), max_open: any::<Option<u32>>() };
const _: fn() -> RunResult = || RunResult {
    ending: any::<Ending>(),
    why: any::<String>(),
    artifacts: any::<Vec<u8>>(),
    reused: any::<Option<RunId>>(),
};
const _: fn() -> RunSelector =
    || RunSelector { workspace: any::<String>(), run: any::<String>(), element: any::<Option<u32>>() };
const _: fn() -> Scheduling = || Scheduling {
    team: any::<Option<String>>(),
    after: any::<Vec<After>>(),
    max_concurrent: any::<Option<u32>>(),
    gang: any::<Option<Gang>>(),
    expected_time: any::<Option<Millis>>(),
    protected: any::<bool>(),
    dedicated_after: any::<Option<u16>>(),
    deadline: any::<Option<Millis>>(),
    serverless: any::<Option<Box<Serverless>>>(),
};
const _: fn() -> Serverless = || Serverless {
    tier: any::<Tier>(),
    region: any::<String>(),
    sizes: any::<Vec<VmSize>>(),
    provider: any::<Vec<u8>>(),
};
const _: fn() -> SnapshotPoint =
    || SnapshotPoint { index: any::<u64>(), term: any::<u64>(), members: any::<Members>() };
const _: fn() -> SpendingLimits =
    || SpendingLimits { hourly: any::<Option<u64>>(), monthly: any::<Option<u64>>(), is_cap: any::<bool>() };
const _: fn() -> StallReport =
    || StallReport { fence: any::<Fence>(), kind: any::<StallKind>(), quiet: any::<Millis>() };
const _: fn() -> StallRule =
    || StallRule { after: any::<Millis>(), action: any::<StallAction>(), max_restarts: any::<u16>() };
const _: fn() -> StallRules =
    || StallRules { no_progress: any::<Option<StallRule>>(), idle_gpus: any::<Option<StallRule>>() };
const _: fn() -> StepRecord = || StepRecord {
    position: any::<u32>(),
    marks: any::<Vec<ContentId>>(),
    reused_from: any::<Option<String>>(),
    why_run: any::<Option<String>>(),
    trial: any::<Option<TrialRecord>>(),
};
const _: fn() -> Submit = || Submit {
    name: any::<String>(),
    workspace: any::<String>(),
    experiment: any::<String>(),
    pool: any::<Option<String>>(),
    count: any::<u32>(),
    need: any::<Need>(),
    priority: any::<u8>(),
    scheduling: any::<Scheduling>(),
    retries: any::<u16>(),
    on_disconnect: any::<OnDisconnect>(),
    grace: any::<Millis>(),
    digest: any::<ContentId>(),
    body: any::<Vec<u8>>(),
};
const _: fn() -> TrialRecord =
    || TrialRecord { values: any::<String>(), verdict: any::<Option<TrialVerdict>>() };
const _: fn() -> TroubleKey = || TroubleKey { workspace: any::<String>(), subject: any::<String>() };
const _: fn() -> UserRequest = || UserRequest { by: any::<Requester>(), command: any::<ClientCommand>() };
const _: fn() -> VmSize = || VmSize {
    name: any::<String>(),
    family: any::<String>(),
    capacity: any::<Resources>(),
    hourly_price_micros: any::<u64>(),
};
const _: fn() -> WallMicros = || WallMicros(any::<u64>());
const _: fn() -> WebhookEvent =
    || WebhookEvent { kind: any::<String>(), data: any::<BTreeMap<String, String>>() };
