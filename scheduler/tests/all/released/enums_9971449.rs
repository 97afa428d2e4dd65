//! The enums that a driver of release 9971449 constructs. This file is generated and final.

use super::any;
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use tidegate_scheduler::access::{
    AccessReport, AccessRole, Act, GroupRights, NewSignIn, PersonId, Roles, UserChange,
};
use tidegate_scheduler::allowance::{Allowance, Period};
use tidegate_scheduler::asset::{AssetKey, AssetKind, KeptBlob, Ownership};
use tidegate_scheduler::authority::NewAuthority;
use tidegate_scheduler::booking::{BookedResources, Booking, BookingCommand, BookingHolder, BookingWindow};
use tidegate_scheduler::command::{
    AccountTerms, AssetChange, AssetCommand, ClientCommand, CloudLimit, ClusterDrain, ConfigCommand,
    ConfigFile, ExpectedAsset, LoanOffer, NotificationCommand, PersonalChannel, PoolSettings, QueueOrder,
    QuotaKey, Reminder, RentalCommand, RentalTerms, RunAnnouncement, RunLimits, RunResult, RunSelector,
    StepRecord, Subscription, TreeCommand, TrialVerdict, TroubleKey, UserRequest, WebhookCommand,
    WebhookEvent,
};
use tidegate_scheduler::consensus::{EntryKind, SnapshotPoint};
use tidegate_scheduler::gpu_record::{GpuHealth, GpuRecord};
use tidegate_scheduler::ids::{
    ClientToken, ContentId, ControllerId, Fence, NodeId, PoolId, RequestKey, RunId,
};
use tidegate_scheduler::input::{Input, ProviderEvent};
use tidegate_scheduler::job::{
    DependsOn, Ending, Job, Milestone, OnDisconnect, ResumeFrom, RunRepair, RunSetting, Submit,
};
use tidegate_scheduler::machine::{Admits, JoinToken, JoiningMachine};
use tidegate_scheduler::message::{End, FromWorker, Phase, Progress, Report};
use tidegate_scheduler::policy::{Backfill, PoolOptions, Preemption, Scarcity, Topology};
use tidegate_scheduler::resources::{Need, Resources, Tier};
use tidegate_scheduler::run_quota::{PoolSelector, QuotaHolder, QuotaUnit, RunQuotaChange, TeamChange};
use tidegate_scheduler::stall::{StallAction, StallKind, StallReport, StallRules};
use tidegate_scheduler::time::{Millis, WallMicros};

const _: fn() -> AccessRole = || AccessRole::Contributor;
const _: fn() -> AccessRole = || AccessRole::Operator;
const _: fn() -> AccessRole = || AccessRole::Owner;
const _: fn() -> AccessRole = || AccessRole::Reader;
const _: fn() -> Act = || Act::CreateBackup;
const _: fn() -> Act = || Act::DeleteVms { provider: any::<String>(), cluster: any::<String>() };
const _: fn() -> Act = || Act::DrainCluster { ends: any::<bool>() };
const _: fn() -> Act =
    || Act::EnterRun { workspace: any::<String>(), run: any::<String>(), program: any::<String>() };
const _: fn() -> Act = || Act::TransferLeadership { to: any::<String>() };
const _: fn() -> Admits = || Admits::Controllers { voter: any::<bool>() };
const _: fn() -> Admits = || Admits::Successor { of: any::<ControllerId>() };
const _: fn() -> Admits = || Admits::Workers {
    workspace: any::<String>(),
    pool: any::<String>(),
    node: any::<Option<Resources>>(),
};
const _: fn() -> AssetChange = || AssetChange::Append {
    definition: any::<Vec<u8>>(),
    blobs: any::<Vec<KeptBlob>>(),
    labels: any::<BTreeMap<String, String>>(),
};
const _: fn() -> AssetChange = || AssetChange::Create { labels: any::<BTreeMap<String, String>>() };
const _: fn() -> AssetChange = || AssetChange::Delete { version: any::<Option<String>>() };
const _: fn() -> AssetChange = || AssetChange::Label {
    version: any::<Option<String>>(),
    labels: any::<BTreeMap<String, Option<String>>>(),
};
const _: fn() -> AssetChange = || AssetChange::Move {
    version: any::<String>(),
    key: any::<String>(),
    value: any::<String>(),
    others: any::<Option<String>>(),
};
const _: fn() -> AssetChange = || AssetChange::Put {
    version: any::<Option<String>>(),
    definition: any::<Vec<u8>>(),
    blobs: any::<Vec<KeptBlob>>(),
};
const _: fn() -> AssetChange = || AssetChange::Rename { to: any::<String>() };
const _: fn() -> Backfill = || Backfill::Conservative;
const _: fn() -> Backfill = || Backfill::Easy;
const _: fn() -> Backfill = || Backfill::None;
const _: fn() -> Backfill = || Backfill::Predicted;
const _: fn() -> BookedResources =
    || BookedResources::Gpus { count: any::<u32>(), model: any::<Option<String>>() };
const _: fn() -> BookedResources = || BookedResources::Machines(any::<BTreeSet<String>>());
const _: fn() -> BookedResources = || BookedResources::Nodes(any::<BTreeSet<NodeId>>());
const _: fn() -> BookedResources = || BookedResources::WholePool;
const _: fn() -> BookingCommand =
    || BookingCommand::Delete { workspace: any::<String>(), name: any::<String>() };
const _: fn() -> BookingCommand = || BookingCommand::Extend {
    workspace: any::<String>(),
    name: any::<String>(),
    revision: any::<u64>(),
    windows: any::<Vec<BookingWindow>>(),
};
const _: fn() -> BookingCommand = || BookingCommand::Put(any::<Booking>());
const _: fn() -> BookingHolder = || BookingHolder::Nobody;
const _: fn() -> BookingHolder = || BookingHolder::Team(any::<String>());
const _: fn() -> BookingHolder = || BookingHolder::Users(any::<BTreeSet<String>>());
const _: fn() -> ClientCommand = || ClientCommand::Act(any::<Act>());
const _: fn() -> ClientCommand =
    || ClientCommand::AddController { voter: any::<bool>(), replaces: any::<Option<ControllerId>>() };
const _: fn() -> ClientCommand = || ClientCommand::AddEnvironment {
    workspace: any::<String>(),
    name: any::<String>(),
    version: any::<Option<String>>(),
    definition: any::<Vec<u8>>(),
};
const _: fn() -> ClientCommand =
    || ClientCommand::AddJoinToken { id: any::<ContentId>(), token: any::<JoinToken>() };
const _: fn() -> ClientCommand = || ClientCommand::ApplyMachinePool(any::<Box<PoolSettings>>());
const _: fn() -> ClientCommand = || ClientCommand::ApplyPool(any::<Box<PoolSettings>>());
const _: fn() -> ClientCommand = || ClientCommand::Asset(any::<Box<AssetCommand>>());
const _: fn() -> ClientCommand = || ClientCommand::Booking(any::<Box<BookingCommand>>());
const _: fn() -> ClientCommand = || ClientCommand::Cancel(any::<RunSelector>());
const _: fn() -> ClientCommand = || ClientCommand::ChangeTeam(any::<Box<TeamChange>>());
const _: fn() -> ClientCommand = || ClientCommand::ChangeUser(any::<UserChange>());
const _: fn() -> ClientCommand = || ClientCommand::Configure(any::<Box<ConfigCommand>>());
const _: fn() -> ClientCommand = || ClientCommand::ConfirmProgress { fence: any::<Fence>() };
const _: fn() -> ClientCommand = || ClientCommand::DeleteEnvironment {
    workspace: any::<String>(),
    name: any::<String>(),
    version: any::<String>(),
};
const _: fn() -> ClientCommand =
    || ClientCommand::DeletePool { workspace: any::<String>(), pool: any::<String>(), force: any::<bool>() };
const _: fn() -> ClientCommand =
    || ClientCommand::DeleteRun { workspace: any::<String>(), run: any::<String>() };
const _: fn() -> ClientCommand =
    || ClientCommand::DeleteSecret { workspace: any::<String>(), name: any::<String>() };
const _: fn() -> ClientCommand = || ClientCommand::DrainNodeWithin {
    node: any::<NodeId>(),
    reason: any::<String>(),
    time: any::<Millis>(),
};
const _: fn() -> ClientCommand =
    || ClientCommand::DrainNode { node: any::<NodeId>(), reason: any::<String>() };
const _: fn() -> ClientCommand = || ClientCommand::DrainPool {
    workspace: any::<String>(),
    pool: any::<String>(),
    reason: any::<String>(),
};
const _: fn() -> ClientCommand = || ClientCommand::EndAuthorityRenewal { id: any::<ContentId>() };
const _: fn() -> ClientCommand =
    || ClientCommand::EvictNode { node: any::<NodeId>(), notice: any::<Millis>() };
const _: fn() -> ClientCommand =
    || ClientCommand::Hold { workspace: any::<String>(), run: any::<String>(), held: any::<bool>() };
const _: fn() -> ClientCommand = || ClientCommand::JoinController { token: any::<ContentId>() };
const _: fn() -> ClientCommand = || ClientCommand::JoinMachine(any::<Box<JoiningMachine>>());
const _: fn() -> ClientCommand = || ClientCommand::Keep {
    workspace: any::<String>(),
    run: any::<String>(),
    until: any::<Option<WallMicros>>(),
};
const _: fn() -> ClientCommand = || ClientCommand::Kill(any::<RunSelector>());
const _: fn() -> ClientCommand = || ClientCommand::Lend(any::<Box<LoanOffer>>());
const _: fn() -> ClientCommand =
    || ClientCommand::LimitStorage { workspace: any::<String>(), max_bytes: any::<Option<u64>>() };
const _: fn() -> ClientCommand = || ClientCommand::MachineStopped { node: any::<NodeId>() };
const _: fn() -> ClientCommand = || ClientCommand::RemoveController { id: any::<ControllerId>() };
const _: fn() -> ClientCommand = || ClientCommand::RemoveJoinToken { id: any::<ContentId>() };
const _: fn() -> ClientCommand = || ClientCommand::RenewAuthority(any::<Box<NewAuthority>>());
const _: fn() -> ClientCommand = || ClientCommand::Rental(any::<Box<RentalCommand>>());
const _: fn() -> ClientCommand = || ClientCommand::ReportAccess(any::<Box<AccessReport>>());
const _: fn() -> ClientCommand =
    || ClientCommand::ReportStorage { workspace: any::<String>(), bytes: any::<u64>() };
const _: fn() -> ClientCommand = || ClientCommand::Requested(any::<Box<UserRequest>>());
const _: fn() -> ClientCommand = || ClientCommand::ResumeNode { node: any::<NodeId>() };
const _: fn() -> ClientCommand =
    || ClientCommand::ResumePool { workspace: any::<String>(), pool: any::<String>() };
const _: fn() -> ClientCommand = || ClientCommand::Retry(any::<RunSelector>());
const _: fn() -> ClientCommand = || ClientCommand::RevokeMachine { node: any::<NodeId>() };
const _: fn() -> ClientCommand = || ClientCommand::SetDrain(any::<Option<ClusterDrain>>());
const _: fn() -> ClientCommand = || ClientCommand::SetGpuDrain {
    node: any::<NodeId>(),
    device: any::<u8>(),
    reason: any::<Option<String>>(),
};
const _: fn() -> ClientCommand = || ClientCommand::SetPoolOptions {
    workspace: any::<String>(),
    pool: any::<String>(),
    options: any::<Box<PoolOptions>>(),
};
const _: fn() -> ClientCommand = || ClientCommand::SetPoolOrigin {
    workspace: any::<String>(),
    pool: any::<String>(),
    origin: any::<String>(),
};
const _: fn() -> ClientCommand =
    || ClientCommand::SetQuota { key: any::<QuotaKey>(), allowance: any::<Option<Allowance>>() };
const _: fn() -> ClientCommand = || ClientCommand::SetRunQuota(any::<Box<RunQuotaChange>>());
const _: fn() -> ClientCommand = || ClientCommand::SetRun {
    workspace: any::<String>(),
    run: any::<String>(),
    settings: any::<Vec<RunSetting>>(),
};
const _: fn() -> ClientCommand = || ClientCommand::SetSecret {
    workspace: any::<String>(),
    name: any::<String>(),
    key: any::<Vec<u8>>(),
    value: any::<Vec<u8>>(),
};
const _: fn() -> ClientCommand = || ClientCommand::SetStallRules {
    workspace: any::<String>(),
    pool: any::<String>(),
    rules: any::<Box<StallRules>>(),
};
const _: fn() -> ClientCommand =
    || ClientCommand::SetWorkspace { workspace: any::<String>(), limits: any::<RunLimits>() };
const _: fn() -> ClientCommand = || ClientCommand::Submit(any::<Box<Submit>>());
const _: fn() -> ClientCommand = || ClientCommand::SubmitJob(any::<Box<Job>>());
const _: fn() -> ClientCommand = || ClientCommand::TakeOver;
const _: fn() -> ClientCommand = || ClientCommand::Track(any::<Vec<u8>>());
const _: fn() -> ClientCommand = || ClientCommand::Tree(any::<Box<TreeCommand>>());
const _: fn() -> ClientCommand = || ClientCommand::Webhook(any::<Box<WebhookCommand>>());
const _: fn() -> ConfigCommand = || ConfigCommand::EndLongLeases { revision: any::<u64>() };
const _: fn() -> ConfigCommand =
    || ConfigCommand::File { controller: any::<ControllerId>(), file: any::<ConfigFile>() };
const _: fn() -> ConfigCommand =
    || ConfigCommand::Set { key: any::<String>(), value: any::<Option<String>>() };
const _: fn() -> DependsOn = || DependsOn::Completed;
const _: fn() -> DependsOn = || DependsOn::Ended;
const _: fn() -> DependsOn = || DependsOn::Failed;
const _: fn() -> End = || End::CannotStart { reason: any::<String>() };
const _: fn() -> End = || End::Exited { code: any::<i32>() };
const _: fn() -> End = || End::GivenBack { reason: any::<String>() };
const _: fn() -> End = || End::Signaled { signal: any::<i32>(), out_of_memory: any::<bool>() };
const _: fn() -> End = || End::Stalled { reason: any::<String>() };
const _: fn() -> End = || End::Stopped;
const _: fn() -> End = || End::Succeeded;
const _: fn() -> End = || End::System { reason: any::<String>() };
const _: fn() -> End = || End::TimedOut;
const _: fn() -> Ending = || Ending::Canceled;
const _: fn() -> Ending = || Ending::Completed;
const _: fn() -> Ending = || Ending::Failed;
const _: fn() -> EntryKind = || EntryKind::Commands;
const _: fn() -> EntryKind = || EntryKind::Membership;
const _: fn() -> ExpectedAsset = || ExpectedAsset::Absent;
const _: fn() -> ExpectedAsset = || ExpectedAsset::Revision(any::<u64>());
const _: fn() -> FromWorker =
    || FromWorker::Attach { incarnation: any::<u64>(), attempts: any::<Vec<(Fence, Phase, WallMicros)>>() };
const _: fn() -> FromWorker =
    || FromWorker::Checkpoint { fence: any::<Fence>(), content: any::<ContentId>() };
const _: fn() -> FromWorker = || FromWorker::Ended(any::<Box<Report>>());
const _: fn() -> FromWorker = || FromWorker::Evicted { notice: any::<Millis>() };
const _: fn() -> FromWorker = || FromWorker::Gpus(any::<Vec<GpuRecord>>());
const _: fn() -> FromWorker =
    || FromWorker::Health { problem: any::<Option<String>>(), clock: any::<WallMicros>() };
const _: fn() -> FromWorker = || FromWorker::Heartbeat;
const _: fn() -> FromWorker =
    || FromWorker::Phase { fence: any::<Fence>(), phase: any::<Phase>(), at: any::<WallMicros>() };
const _: fn() -> FromWorker = || FromWorker::Progress { fence: any::<Fence>(), progress: any::<Progress>() };
const _: fn() -> FromWorker = || FromWorker::Reachable { address: any::<String>() };
const _: fn() -> FromWorker = || FromWorker::Renew { sent: any::<Millis>() };
const _: fn() -> FromWorker = || FromWorker::SaveCaptured { fence: any::<Fence>(), age: any::<Millis>() };
const _: fn() -> FromWorker = || FromWorker::Snapshot { fence: any::<Fence>(), content: any::<ContentId>() };
const _: fn() -> FromWorker = || FromWorker::Stalls(any::<Vec<StallReport>>());
const _: fn() -> GpuHealth = || GpuHealth::Healthy;
const _: fn() -> GpuHealth = || GpuHealth::Unhealthy(any::<String>());
const _: fn() -> GpuHealth = || GpuHealth::Unknown;
const _: fn() -> Input = || Input::Client {
    token: any::<ClientToken>(),
    key: any::<Option<RequestKey>>(),
    command: any::<ClientCommand>(),
};
const _: fn() -> Input = || Input::Drain { force: any::<bool>() };
const _: fn() -> Input = || Input::Fitness { problem: any::<Option<String>>() };
const _: fn() -> Input = || Input::LogsSalvaged { node: any::<NodeId>(), report: any::<Box<Report>>() };
const _: fn() -> Input = || Input::PeerUnreachable { peer: any::<u64>() };
const _: fn() -> Input = || Input::Persisted { number: any::<u64>() };
const _: fn() -> Input = || Input::ProbeDisk;
const _: fn() -> Input = || Input::Provider { node: any::<NodeId>(), event: any::<ProviderEvent>() };
const _: fn() -> Input = || Input::Read { token: any::<ClientToken>() };
const _: fn() -> Input = || Input::Resume;
const _: fn() -> Input = || Input::SnapshotFailed;
const _: fn() -> Input = || Input::SnapshotSaved { point: any::<SnapshotPoint>() };
const _: fn() -> Input = || Input::SnapshotSent { to: any::<u64>(), delivered: any::<bool>() };
const _: fn() -> Input = || Input::Storage { pressure: any::<Option<String>>() };
const _: fn() -> Input = || Input::Transfer { to: any::<Option<ControllerId>>() };
const _: fn() -> Input = || Input::Wake;
const _: fn() -> Input = || Input::WorkerCertified { node: any::<NodeId>(), authority: any::<ContentId>() };
const _: fn() -> Input = || Input::WorkerConnected { node: any::<NodeId>() };
const _: fn() -> Input = || Input::WorkerDisconnected { node: any::<NodeId>() };
const _: fn() -> Input = || Input::WorkerIdentified { node: any::<NodeId>(), protocol: any::<u32>() };
const _: fn() -> Input = || Input::Worker { node: any::<NodeId>(), message: any::<FromWorker>() };
const _: fn() -> KeptBlob = || KeptBlob::File(any::<ContentId>());
const _: fn() -> KeptBlob = || KeptBlob::Folder(any::<ContentId>());
const _: fn() -> Milestone = || Milestone::ElementEnded { element: any::<u32>(), on: any::<DependsOn>() };
const _: fn() -> Milestone = || Milestone::Started;
const _: fn() -> Need = || Need::Part(any::<Resources>());
const _: fn() -> Need = || Need::WholeNode;
const _: fn() -> NotificationCommand = || NotificationCommand::Announce {
    runs: any::<Vec<RunAnnouncement>>(),
    reminders: any::<Vec<Reminder>>(),
};
const _: fn() -> NotificationCommand = || NotificationCommand::Subscribe {
    user: any::<String>(),
    subscription: any::<Option<Subscription>>(),
    secrets_key: any::<Option<Vec<u8>>>(),
};
const _: fn() -> NotificationCommand = || NotificationCommand::Test { user: any::<String>() };
const _: fn() -> NotificationCommand = || NotificationCommand::Tried {
    user: any::<String>(),
    channel: any::<PersonalChannel>(),
    done: any::<Vec<u64>>(),
    delivered: any::<u64>(),
    failure: any::<Option<(u64, String)>>(),
};
const _: fn() -> OnDisconnect = || OnDisconnect::Continue;
const _: fn() -> OnDisconnect = || OnDisconnect::Stop;
const _: fn() -> Ownership = || Ownership::FirstAuthor;
const _: fn() -> Ownership = || Ownership::LatestAuthor;
const _: fn() -> Ownership = || Ownership::OpenToVersions;
const _: fn() -> Ownership = || Ownership::PartOf(any::<&'static AssetKind>());
const _: fn() -> Period = || Period::Day;
const _: fn() -> Period = || Period::Month;
const _: fn() -> Period = || Period::Week;
const _: fn() -> PersonalChannel = || PersonalChannel::Email;
const _: fn() -> PersonalChannel = || PersonalChannel::Webhook;
const _: fn() -> Phase = || Phase::Finalizing;
const _: fn() -> Phase = || Phase::Preparing;
const _: fn() -> Phase = || Phase::Running;
const _: fn() -> Phase = || Phase::Starting;
const _: fn() -> PoolSelector = || PoolSelector::All;
const _: fn() -> PoolSelector =
    || PoolSelector::Machines { family: any::<Option<String>>(), tier: any::<Tier>() };
const _: fn() -> PoolSelector = || PoolSelector::Named(any::<String>());
const _: fn() -> Preemption = || Preemption::Bands;
const _: fn() -> Preemption = || Preemption::None;
const _: fn() -> Preemption = || Preemption::Shares;
const _: fn() -> ProviderEvent = || ProviderEvent::Booting;
const _: fn() -> ProviderEvent = || ProviderEvent::Created { vm: any::<String>(), ago: any::<Millis>() };
const _: fn() -> ProviderEvent = || ProviderEvent::Evicted { notice: any::<Millis>() };
const _: fn() -> ProviderEvent = || ProviderEvent::Failed { reason: any::<String>() };
const _: fn() -> ProviderEvent = || ProviderEvent::Gone;
const _: fn() -> ProviderEvent = || ProviderEvent::Overused { reason: any::<String>() };
const _: fn() -> ProviderEvent = || ProviderEvent::Placed { domain: any::<String>() };
const _: fn() -> ProviderEvent =
    || ProviderEvent::Refused { scarce: any::<Scarcity>(), reason: any::<String>() };
const _: fn() -> QueueOrder = || QueueOrder::Fair;
const _: fn() -> QueueOrder = || QueueOrder::People;
const _: fn() -> QueueOrder = || QueueOrder::Strict;
const _: fn() -> QuotaHolder = || QuotaHolder::EachUser;
const _: fn() -> QuotaHolder = || QuotaHolder::Everyone;
const _: fn() -> QuotaHolder = || QuotaHolder::Team(any::<String>());
const _: fn() -> QuotaHolder = || QuotaHolder::User(any::<String>());
const _: fn() -> QuotaUnit = || QuotaUnit::Gpus;
const _: fn() -> QuotaUnit = || QuotaUnit::GpusOfModel(any::<String>());
const _: fn() -> QuotaUnit = || QuotaUnit::MemoryGib;
const _: fn() -> QuotaUnit = || QuotaUnit::QueuedRuns;
const _: fn() -> QuotaUnit = || QuotaUnit::RunningRuns;
const _: fn() -> QuotaUnit = || QuotaUnit::Sessions;
const _: fn() -> QuotaUnit = || QuotaUnit::Vcpus;
const _: fn() -> RentalCommand =
    || RentalCommand::ApplyPool { settings: any::<PoolSettings>(), terms: any::<RentalTerms>() };
const _: fn() -> RentalCommand = || RentalCommand::ImportQuota {
    account: any::<String>(),
    limits: any::<Vec<CloudLimit>>(),
    is_refresh: any::<bool>(),
};
const _: fn() -> RentalCommand = || RentalCommand::Join {
    node: any::<NodeId>(),
    key: any::<ContentId>(),
    labels: any::<BTreeMap<String, String>>(),
};
const _: fn() -> RentalCommand = || RentalCommand::SetAccount {
    account: any::<String>(),
    terms: any::<AccountTerms>(),
    cluster: any::<String>(),
    key: any::<Vec<u8>>(),
};
const _: fn() -> RentalCommand = || RentalCommand::SetPrice { pool: any::<PoolId>(), price: any::<u64>() };
const _: fn() -> RentalCommand =
    || RentalCommand::SetProblem { account: any::<String>(), problem: any::<Option<String>>() };
const _: fn() -> ResumeFrom = || ResumeFrom::Latest;
const _: fn() -> ResumeFrom = || ResumeFrom::Nothing;
const _: fn() -> ResumeFrom = || ResumeFrom::Previous;
const _: fn() -> ResumeFrom = || ResumeFrom::Save(any::<u32>());
const _: fn() -> RunSetting = || RunSetting::ExpectedTime(any::<Option<Millis>>());
const _: fn() -> RunSetting = || RunSetting::MaxConcurrent(any::<Option<u32>>());
const _: fn() -> RunSetting = || RunSetting::Priority(any::<u8>());
const _: fn() -> RunSetting = || RunSetting::Repair(any::<Box<RunRepair>>());
const _: fn() -> RunSetting =
    || RunSetting::Resume { element: any::<Option<u32>>(), from: any::<ResumeFrom>() };
const _: fn() -> RunSetting = || RunSetting::Team(any::<Option<String>>());
const _: fn() -> RunSetting = || RunSetting::TimeLimit(any::<Millis>());
const _: fn() -> Scarcity = || Scarcity::Family;
const _: fn() -> Scarcity = || Scarcity::Stock;
const _: fn() -> Scarcity = || Scarcity::Throttled;
const _: fn() -> StallAction = || StallAction::Fail;
const _: fn() -> StallAction = || StallAction::Report;
const _: fn() -> StallAction = || StallAction::Restart;
const _: fn() -> StallKind = || StallKind::IdleGpus;
const _: fn() -> StallKind = || StallKind::NoProgress;
const _: fn() -> StallKind = || StallKind::Silent;
const _: fn() -> Tier = || Tier::Dedicated;
const _: fn() -> Tier = || Tier::LowPriority;
const _: fn() -> Topology = || Topology::Any;
const _: fn() -> Topology = || Topology::Preferred;
const _: fn() -> Topology = || Topology::Required;
const _: fn() -> TreeCommand =
    || TreeCommand::Cancel { parent: any::<RunId>(), revision: any::<u64>(), positions: any::<Vec<u32>>() };
const _: fn() -> TreeCommand =
    || TreeCommand::End { parent: any::<RunId>(), revision: any::<u64>(), result: any::<RunResult>() };
const _: fn() -> TreeCommand =
    || TreeCommand::Resume { parent: any::<RunId>(), positions: any::<Vec<u32>>() };
const _: fn() -> TreeCommand = || TreeCommand::Step {
    parent: any::<RunId>(),
    job: any::<Box<Job>>(),
    record: any::<StepRecord>(),
    result: any::<Option<RunResult>>(),
};
const _: fn() -> TreeCommand =
    || TreeCommand::Stop { parent: any::<RunId>(), trials: any::<Vec<(u32, TrialVerdict)>>() };
const _: fn() -> TrialVerdict = || TrialVerdict::Again;
const _: fn() -> TrialVerdict = || TrialVerdict::OverLimit(any::<String>());
const _: fn() -> TrialVerdict = || TrialVerdict::Poor(any::<String>());
const _: fn() -> UserChange = || UserChange::AddToken {
    name: any::<String>(),
    token_name: any::<String>(),
    token: any::<ContentId>(),
    lifetime: any::<Millis>(),
    ceiling: any::<AccessRole>(),
};
const _: fn() -> UserChange = || UserChange::Add {
    name: any::<String>(),
    token: any::<ContentId>(),
    roles: any::<Roles>(),
    requests_per_second: any::<Option<u32>>(),
    unix_user: any::<Option<String>>(),
    lifetime: any::<Option<Millis>>(),
};
const _: fn() -> UserChange = || UserChange::Remove { name: any::<String>() };
const _: fn() -> UserChange = || UserChange::RenewSignIn {
    name: any::<String>(),
    token_name: any::<String>(),
    refresh_token: any::<Vec<u8>>(),
    lifetime: any::<Option<Millis>>(),
};
const _: fn() -> UserChange = || UserChange::RevokeServerToken { token: any::<ContentId>() };
const _: fn() -> UserChange =
    || UserChange::RevokeToken { name: any::<String>(), token_name: any::<String>() };
const _: fn() -> UserChange = || UserChange::SetGroupRights {
    name: any::<String>(),
    person: any::<Box<PersonId>>(),
    rights: any::<GroupRights>(),
};
const _: fn() -> UserChange =
    || UserChange::SetRate { name: any::<String>(), requests_per_second: any::<Option<u32>>() };
const _: fn() -> UserChange = || UserChange::SetRole {
    name: any::<String>(),
    workspace: any::<Option<String>>(),
    role: any::<Option<AccessRole>>(),
};
const _: fn() -> UserChange = || UserChange::SetToken {
    name: any::<String>(),
    token: any::<ContentId>(),
    lifetime: any::<Option<Millis>>(),
};
const _: fn() -> UserChange =
    || UserChange::SetUnixUser { name: any::<String>(), unix_user: any::<Option<String>>() };
const _: fn() -> UserChange = || UserChange::SignIn(any::<Box<NewSignIn>>());
const _: fn() -> WebhookCommand = || WebhookCommand::Notification(any::<NotificationCommand>());
const _: fn() -> WebhookCommand = || WebhookCommand::Tried {
    webhook: any::<AssetKey>(),
    done: any::<Vec<u64>>(),
    delivered: any::<u64>(),
    failure: any::<Option<(u64, String)>>(),
};
const _: fn() -> WebhookCommand = || WebhookCommand::Troubles {
    begun: any::<Vec<(TroubleKey, WebhookEvent)>>(),
    ended: any::<Vec<TroubleKey>>(),
};
