//! Types of the REST API: the JSON that the gateway and its clients exchange.
//!
//! The types are plain serde structs and enums, which the gateway and the client library both use. A client sends a
//! request body such as `SubmitRequest` or `BookingPut`, and gets back a view of a resource such as `RunDetails`,
//! `PoolView` or `NodeView`. Long lists come as a `Page` at a time, and every error is a `Problem`. The schemas in
//! `/openapi.json` are derived from these types and their doc comments.
//!
//! The crate also has the small formats that both sides must agree on, such as the text of a join token
//! (`JoinTokenText`) and the messages of the `exec` WebSocket (`ExecRequest` and `ExecEvent`).
//!
//! Within `/api/v1` a release may add keys and never removes one. Clients must ignore keys that they do not know.

mod advice;
mod amounts;
mod asset;
mod backup;
mod booking;
mod configuration;
mod controller;
mod damage;
mod diagnosis;
mod exec;
mod folder;
mod gpu;
mod home;
mod job;
mod join;
mod join_token;
mod keep;
mod model;
mod node;
mod output;
mod page;
mod policy;
mod pool;
mod problem;
mod provider;
mod quota;
mod release;
mod resource_use;
mod run;
mod run_change;
mod run_name;
mod secret;
mod spelling;
mod status;
mod submit;
mod times;
mod tracking;
mod user;
mod vitals;
mod webhook;
mod workspace;

pub use advice::{AdviceView, EstimateView, Explanation, PositionView, Preview, PriceView, SuggestionView};
pub use amounts::{format_count, format_dollars, format_size};
pub use asset::batch::{BatchDefaults, BatchDeploymentDefinition, BatchEndpointDefinition, BatchInvocation};
pub use asset::data::{
    DataCopied, DataCopy, DataDefinition, DataEntry, DataLineage, DataListing, DataOrigin, DataUse,
};
pub use asset::endpoint::{
    DEPLOYMENT_HEADER, DEPLOYMENT_TAG, DeploymentChange, DeploymentFailure, DeploymentState,
    DeploymentStatus, EndpointKey, EndpointStatus, ExampleRequest, InstanceView, MODEL_HEADER,
    RollbackTarget, TrafficChange, extract_deployment_settings,
};
pub use asset::schedule::{
    ScheduleDefinition, ScheduleSettings, ScheduleStatus, ScheduleTriggered, ScheduledTime,
};
pub use asset::{AssetPut, AssetView, PutEffect, PutPreview};
pub use backup::{
    BackupOutcome, BackupSchedule, BackupScheduleView, BackupTrigger, LostFileView, TakeoverEffect,
    TakeoverReport, TakeoverRun,
};
pub use booking::{
    BookedNodeView, BookingApplied, BookingPut, BookingState, BookingUsageView, BookingView,
    BookingWindowView, DisplacedRunView, MaintenanceView,
};
pub use configuration::{ConfigDifference, ConfigItem, ConfigPut, ConfigSource, ConfigView};
pub use controller::{
    CONTROLLERS_HEADER, ControllerRole, ControllerView, Drain, DrainEnd, DrainView, Invite, MissingData,
    RESTORED_HEADER, token_path,
};
pub use damage::{
    DamageView, DamagedFileView, DamagedFiles, LossAcknowledgement, LossesAcknowledged, RepairState,
};
pub use diagnosis::{
    CONTROLLER_CLOCK, ConditionRecord, ConditionView, ControllerResponse, Diagnosis, MachineGrouping,
    Severity, describe_spent_budget, diagnose, report_full_workspace,
};
pub use exec::{ExecEvent, ExecRequest, ExecStart, ExecTerminal, STDERR_BYTE, STDOUT_BYTE, TerminalSize};
pub use folder::UploadedFolder;
pub use gpu::timeline::{GpuSpan, GpuSpanKind, GpuTimeline};
pub use gpu::{GpuHolderView, GpuIssueView, GpuState, GpuView};
pub use home::{HomeCheckout, HomeEntry, HomeView, SessionCode, SessionCodeCreate};
pub use join::{
    ControllerMember, CreatedToken, JoinAnswer, JoinRequest, Joins, MachineMember, MachineRequest,
    MemberNode, NodeOffer, ProgramView, RenewAnswer, RenewRequest, TokenCreate, TokenView,
};
pub use join_token::{JoinTokenError, JoinTokenText, read_secret, write_secret};
pub use keep::{KeepAnswer, KeepRequest};
pub use model::{MODEL_PROPERTY, ModelChange, ModelDefinition, ModelLineage};
pub use node::capacity::{
    NodeMapGroup, PlanAnswer, PlanOrder, PlanPoint, PlanReply, PoolHolder, PoolHolders,
};
pub use node::{Eviction, IncidentView, NodeDrain, NodeState, NodeView, QuarantineView};
pub use output::{
    DivergenceView, OutputList, OutputView, PathList, ResumePoint, SaveList, SaveView, WorkdirView,
};
pub use page::Page;
pub use policy::{
    AffectedRunView, KeyDifference, PolicyApplied, PolicyChange, PolicyConsequence, PolicyItem,
    PolicyItemEffect, PolicyKind, PolicyPut, PolicyQuota, PrunedPoolView,
};
pub use pool::{MachineSizeView, NodeCounts, PoolDelete, PoolView, SizeView, format_amounts};
pub use problem::{Finding, Problem};
pub use provider::{
    BootLogView, CostGroup, CostQuery, CostReport, CostRow, CostView, ForeignVms, ProviderFinding,
    ProviderView, RentalView, SpendingView,
};
pub use quota::runs::{
    RunAllowance, RunBudget, RunQuotaPut, RunQuotaView, format_quota_unit, parse_quota_unit,
};
pub use quota::shares::{
    FairShareView, GpuModelView, PersonShareView, PoolShareView, ShareView, TeamShareView,
};
pub use quota::{QuotaAllowance, QuotaBudget, QuotaPeriod, QuotaPut, QuotaView};
pub use release::{Release, ReleaseGap, USER_AGENT, VERSION, VERSION_HEADER};
pub use resource_use::{AttemptUseView, GaugeView, GpuUseView, NodeGpuView, NodeUseView, TopItem};
pub use run::goodput::{AttemptGoodput, GoodputReport, GoodputView, GroupGoodput, RunGoodput, SaveAdvice};
pub use run::many::{
    ChosenElements, ChosenRuns, ElementRange, ElementSummary, FailureGroup, FailuresOnNode, RefusedRun,
    RunCounts, TouchedRuns,
};
pub use run::outcome::advice::{FailureFacts, LimitRaise};
pub use run::outcome::{BestTrial, FailedPart, LogExcerpt, OutcomeQuery, RunAdvice, RunOutcome, StreamEnd};
pub use run::stalls::{PoolStalls, RunStacks, StackFrame, StackGroup, StackProcess, StackThread, StallView};
pub use run::tree::{ChildView, StepPreview};
pub use run::trials::{SweepView, TrialCounts, TrialOrder, TrialState, TrialView, TrialsQuery};
pub use run::vm::RunVmView;
pub use run::{
    AfterView, AttemptView, BandName, DependsOnName, ElementCounts, ElementView, InstanceRange, JobNumbers,
    LoanAnswer, NeedView, ProgressView, Reason, RunDetails, RunSettings, RunState, RunStatus, RunSummary,
    Touched,
};
pub use run_change::{DrainReason, PoolChange, RunChange, RunDependency};
pub use run_name::{friendly_name, name_from_seed};
pub use secret::{PrivateValues, SecretPut, SecretView, ShellCreate, ShellView};
pub use spelling::{UnknownWord, read_region, read_tier};
pub use status::history::{
    ChangeDigest, EventView, InterruptionKind, InterruptionReport, InterruptionSum, InterruptionView,
    SeriesView, SpanKind, TimelineSpan,
};
pub use status::{
    AuthorityView, BuildTool, LocalPreparationView, MachineView, MemberView, PreparationView, RenewalView,
    StatusView,
};
pub use submit::submission::{
    OUTDATED_SETTINGS, SubmissionAnswer, SubmissionFacts, SubmissionRequest, SubmitSettings,
};
pub use submit::{
    BatchAnswer, BatchItem, BatchSubmit, BlobUpload, JobCopy, MissingBlobs, ResubmitRequest, SubmitAnswer,
    SubmitRequest, UPLOAD_OFFSET_HEADER, VERIFY_HEADER, WantedBlobs,
};
pub use times::{Timestamp, format_wall};
pub use tracking::experiment::{
    AttemptMark, CurveBucket, ExperimentView, LoggedKey, MetricCurve, TrackedRunKeys,
};
pub use tracking::{MetricHistories, MetricPoint, MetricSummary, MetricValue, MoveTrackedRun, TrackedRun};
pub use user::notifications::{
    ChannelStatus, KnownEvent, NotificationsPut, NotificationsView, PersonalWebhook, WeeklyReportScope,
};
pub use user::session::{
    BrowserCertificate, BrowserLink, BrowserLinkCreate, BrowserTool, PortalFeatures, SessionCreate,
    SessionEnd, SessionView, SessionsClose, SignInCode, SignInRequest, TicketCreate, TicketView,
};
pub use user::sign_in::{
    IssuerView, PersonView, SIGN_IN_PATH, SignInBegin, SignInFinish, SignInFlow, SignInMethods,
    SignInProgress, SignInView,
};
pub use user::team::{TeamPut, TeamView};
pub use user::waste::{ReservedHours, WasteReport, WasteRow};
pub use user::{
    AuditEntry, NamedTokenCreate, RequestLimit, RoleName, RolePut, UnixUserPut, UsageView, UserCreate,
    UserToken, UserTokenCreate, UserTokenView, UserView,
};
pub use vitals::{
    BlockageSubject, BlockageView, DiskView, NodeVitalsView, ReconcilerView, UnconfinedNode, VitalsView,
};
pub use webhook::{WebhookDefinition, WebhookFormat, WebhookStatus, WebhookTest};
pub use workspace::{StorageItemView, StorageLimitPut, StorageView, WorkspaceLimits, WorkspaceView};
