"""The bodies of the REST API, which `/openapi.json` describes. `make python-types` writes this file."""

from typing import Any, Literal

from typing_extensions import NotRequired, TypedDict

Timestamp = str

RunState = Literal[
    "Queued",
    "Preparing",
    "Starting",
    "Running",
    "Finalizing",
    "NotResponding",
    "CancelRequested",
    "Completed",
    "Failed",
    "Canceled",
]


class ElementView(TypedDict):
    element: int
    ended_at: NotRequired[Timestamp | None]
    exit_code: NotRequired[int | None]
    node: NotRequired[str | None]
    result: NotRequired[str | None]
    started_at: NotRequired[Timestamp | None]
    state: RunState


class EstimateView(TypedDict):
    depends_on: NotRequired[list[str]]
    earliest_ms: NotRequired[int | None]
    latest_ms: NotRequired[int | None]
    p50_ms: NotRequired[int | None]
    p90_ms: NotRequired[int | None]
    text: str
    unsure: NotRequired[dict[str, Any] | None]


class PositionView(TypedDict):
    ahead: int
    pool: str
    waiting: int


class Reason(TypedDict):
    action: NotRequired[dict[str, Any] | None]
    details: Any
    hint: NotRequired[str | None]
    text: str


class SuggestionView(TypedDict):
    actions: NotRequired[list[dict[str, Any]]]
    changes: list[dict[str, Any]]
    commands: list[str]
    delays: NotRequired[list[str]]
    starts_in_ms: int
    stops: NotRequired[list[str]]
    text: str


class AdviceView(TypedDict):
    estimate: NotRequired[EstimateView | None]
    position: NotRequired[PositionView | None]
    reasons: list[Reason]
    suggestions: NotRequired[list[SuggestionView]]


class Explanation(AdviceView):
    held_up_by: NotRequired[str | None]
    name: str
    notes: NotRequired[list[str]]
    state: RunState
    summary: str


class KeepAnswer(TypedDict):
    keep_until: NotRequired[Timestamp | None]


GpuState = Literal["unhealthy", "drained", "foreign", "busy", "unavailable", "free"]


class GpuIssueView(TypedDict):
    device: int
    reason: NotRequired[str | None]
    state: GpuState


class BookingWindowView(TypedDict):
    until: Timestamp


class MaintenanceView(BookingWindowView):
    booking: str


class IncidentView(TypedDict):
    ended: NotRequired[Timestamp | None]
    run: str
    stalled: bool


class QuarantineView(TypedDict):
    attempts: int
    attempts_elsewhere: int
    failures: int
    failures_elsewhere: int
    incidents: list[IncidentView]


NodeState = Literal["requested", "booting", "idle", "running", "silent", "draining", "unusable", "leaving", "drained"]


class NodeGpuView(TypedDict):
    index: int
    load_percent: NotRequired[int | None]
    memory_mib: NotRequired[int | None]
    total_memory_mib: NotRequired[int | None]


class NodeUseView(TypedDict):
    gpu_problem: NotRequired[str | None]
    gpus: list[NodeGpuView]
    memory_mib: int
    total_memory_mib: int
    total_vcpu: int
    vcpu: float


class NodeView(TypedDict):
    address: NotRequired[str | None]
    age_seconds: float
    domain: NotRequired[str | None]
    drain_deadline: NotRequired[Timestamp | None]
    for_seconds: float
    free_gpus: float
    free_memory_mib: int
    free_vcpu: int
    gpu_issues: NotRequired[list[GpuIssueView]]
    gpus: NotRequired[float]
    hourly_price: NotRequired[float | None]
    labels: NotRequired[dict[str, str]]
    machine: NotRequired[str | None]
    maintenance: NotRequired[MaintenanceView | None]
    memory_mib: NotRequired[int]
    name: str
    pool: str
    quarantine: NotRequired[QuarantineView | None]
    reason: NotRequired[str | None]
    reserved_gpus: NotRequired[float]
    reserved_vcpu: NotRequired[float]
    runs: list[str]
    state: NodeState
    usage: NotRequired[NodeUseView | None]
    vcpu: NotRequired[int]
    version: NotRequired[str | None]
    vm: NotRequired[str | None]
    workspace: str


class OutputView(TypedDict):
    bytes: int
    files: int
    name: str
    tree: str


class MachineSizeView(TypedDict):
    count: int
    gpus: float
    memory_mib: int
    vcpu: int


class NodeCounts(TypedDict):
    coming: int
    drained: NotRequired[int]
    idle: int
    leaving: int
    running: int
    unusable: int


class SpendingView(TypedDict):
    hourly_cost: float
    max_hourly_cost: NotRequired[float | None]
    max_monthly_cost: NotRequired[float | None]
    monthly_cost: float


class RentalView(TypedDict):
    hourly_price: NotRequired[float | None]
    image: str
    image_failure: NotRequired[str | None]
    spending: SpendingView
    tags: NotRequired[dict[str, str]]
    warnings: NotRequired[list[str]]


class PoolView(TypedDict):
    backfill: NotRequired[str]
    boot_failures: int
    boot_seconds: NotRequired[float | None]
    deleting: bool
    drained: NotRequired[str | None]
    evictions: NotRequired[int]
    fallbacks: NotRequired[list[str]]
    family: str
    gpus: float
    headroom: NotRequired[int]
    idle_time_before_scale_down: float
    is_default: NotRequired[bool]
    last_failure: NotRequired[str | None]
    location: str
    machine_sizes: NotRequired[list[MachineSizeView] | None]
    max_instances: int
    memory_mib: int
    min_instances: int
    min_run_time: NotRequired[float]
    name: str
    nodes: NodeCounts
    open_runs: int
    order: str
    preemption: NotRequired[str]
    provider: NotRequired[str]
    queued_elements: int
    rental: NotRequired[RentalView | None]
    size: str
    team: NotRequired[str | None]
    tidegate: NotRequired[Any]
    tier: str
    vcpu: int
    warnings: NotRequired[list[str]]
    workspace: str


class PriceView(TypedDict):
    hourly: NotRequired[float | None]
    is_dedicated_price: NotRequired[bool]
    nodes: int
    price_date: NotRequired[str | None]
    size: str
    tier: str
    total: NotRequired[float | None]


class StepPreview(TypedDict):
    not_reused: NotRequired[str | None]
    pool: NotRequired[str | None]
    reused_from: NotRequired[str | None]
    starts_in_ms: NotRequired[int | None]
    step: str
    takes_ms: NotRequired[int | None]


class Preview(AdviceView):
    ends_in_ms: NotRequired[int | None]
    known: bool
    pool: str
    price: PriceView
    steps: NotRequired[list[StepPreview]]
    stops: NotRequired[list[str]]
    warnings: NotRequired[list[str]]


class Finding(TypedDict):
    detail: str
    key: NotRequired[str | None]


class Problem(TypedDict):
    action: NotRequired[dict[str, Any] | None]
    detail: str
    findings: NotRequired[list[Finding]]
    hint: NotRequired[str | None]
    key: NotRequired[str | None]
    status: int
    title: str
    type: str


DependsOnName = Literal["completed", "failed", "ended"]


class RunDependency(TypedDict):
    on: DependsOnName
    run: str


class RunChange(TypedDict):
    after: NotRequired[list[RunDependency] | None]
    begin: NotRequired[Timestamp | None]
    expected_time: NotRequired[int | None]
    instance_count: NotRequired[int | None]
    keep_files: NotRequired[int | None]
    max_concurrent: NotRequired[int | None]
    partitions: NotRequired[list[str] | None]
    pool: NotRequired[str | None]
    priority: NotRequired[int | None]
    scratch: NotRequired[list[str] | None]
    team: NotRequired[str | None]
    timeout: NotRequired[int | None]


class ElementCounts(TypedDict):
    canceled: int
    completed: int
    failed: int
    queued: int
    running: int


class ProgressView(TypedDict):
    done: float
    message: NotRequired[str]


class StallView(TypedDict):
    element: NotRequired[int | None]
    run: str
    since: Timestamp


class RunSummary(TypedDict):
    children: NotRequired[ElementCounts | None]
    command: NotRequired[str | None]
    command_inputs: NotRequired[dict[str, str]]
    count: int
    deferred_until: NotRequired[Timestamp | None]
    display_name: NotRequired[str | None]
    elements: ElementCounts
    ended_at: NotRequired[Timestamp | None]
    exit_code: NotRequired[int | None]
    experiment: str
    gpus: NotRequired[float | None]
    held: NotRequired[bool]
    last_error: NotRequired[str | None]
    name: str
    owner: NotRequired[str]
    parent: NotRequired[str | None]
    pool: str
    progress: NotRequired[ProgressView | None]
    result: NotRequired[str | None]
    stall: NotRequired[StallView | None]
    started_at: NotRequired[Timestamp | None]
    starts_in_ms: NotRequired[int | None]
    state: RunState
    steps: NotRequired[int | None]
    stopped_early: NotRequired[bool]
    submitted_at: NotRequired[Timestamp | None]
    total_cost: NotRequired[float | None]
    wait_details: NotRequired[list[Any]]
    wait_reason: NotRequired[str | None]
    waits_for: NotRequired[list[str]]
    warnings: NotRequired[list[str]]
    workspace: str


class RunSettings(TypedDict):
    begin: NotRequired[Timestamp | None]
    code_times: NotRequired[str | None]
    cross_bookings: NotRequired[bool | None]
    dedicated_after_seconds: NotRequired[int | None]
    distinct_machines: NotRequired[bool]
    exclude_machines: NotRequired[list[str]]
    gpu_memory_mib: NotRequired[int | None]
    keep_files: NotRequired[int | None]
    keep_until: NotRequired[Timestamp | None]
    machines: NotRequired[list[str]]
    max_price: NotRequired[float | None]
    outputs_removed_after: NotRequired[Timestamp | None]
    partition: NotRequired[str | None]
    partitions: NotRequired[list[str]]
    removed_after: NotRequired[Timestamp | None]
    require: NotRequired[dict[str, str]]
    same_gpu_model: NotRequired[bool]
    scratch: NotRequired[list[str]]
    timeout: NotRequired[int | None]


class AfterView(TypedDict):
    ended: NotRequired[RunState | None]
    on: DependsOnName
    run: str


class GaugeView(TypedDict):
    mean: float
    now: NotRequired[float | None]
    peak: float


class GpuUseView(TypedDict):
    index: int
    load_percent: NotRequired[GaugeView | None]
    memory_mib: NotRequired[GaugeView | None]
    shared: bool
    total_memory_mib: NotRequired[int | None]


class AttemptUseView(TypedDict):
    gpus: list[GpuUseView]
    measured_seconds: float
    memory_mib: GaugeView
    vcpu: GaugeView


class AttemptView(TypedDict):
    attempt: int
    confinement: NotRequired[str | None]
    cpu_seconds: NotRequired[float | None]
    ended_at: NotRequired[Timestamp | None]
    environment: NotRequired[str | None]
    exceeded_memory_mib: NotRequired[int | None]
    exit_code: NotRequired[int | None]
    fence: str
    has_stacks: NotRequired[bool]
    instances: NotRequired[int | None]
    log_may_lack_end: NotRequired[bool]
    max_rss_mib: NotRequired[float | None]
    node: str
    result: NotRequired[str | None]
    started_at: NotRequired[Timestamp | None]
    state: RunState
    stop_reason: NotRequired[str | None]
    timed_out: NotRequired[bool]
    usage: NotRequired[AttemptUseView | None]


BandName = Literal["low", "medium", "high"]


class CostView(TypedDict):
    boot: float
    failed_boots: NotRequired[float]
    idle: float
    lost: float
    merge_saving: NotRequired[float]
    spot_saving: NotRequired[float]
    total: float
    unstarted_gangs: NotRequired[float]
    vm_seconds: float
    without_work: NotRequired[float]
    work: float


class InstanceRange(TypedDict):
    max: int
    min: int
    step: int


class NeedView(TypedDict):
    gpus: float
    memory_mib: int
    vcpu: int
    whole_node: bool


class RunVmView(TypedDict):
    account: NotRequired[str | None]
    hourly_part: NotRequired[float | None]
    hourly_price: NotRequired[float | None]
    size: str
    tier: str
    zone: NotRequired[str | None]


class RunDetails(RunSummary, RunSettings):
    after: NotRequired[list[AfterView]]
    attempts: list[AttemptView]
    band: BandName
    checkpointed_at: NotRequired[Timestamp | None]
    cost: NotRequired[CostView | None]
    datastores: NotRequired[list[str]]
    dedicated_after: NotRequired[int | None]
    defaults: NotRequired[dict[str, str]]
    description: NotRequired[str | None]
    due_at: NotRequired[Timestamp | None]
    element: int
    evictions: NotRequired[int]
    expected_seconds: NotRequired[float | None]
    gang: NotRequired[str | None]
    grace_seconds: float
    instance_range: NotRequired[InstanceRange | None]
    job: Any
    max_concurrent: NotRequired[int | None]
    need: NeedView
    notes: list[str]
    outputs: list[str]
    preemptions: NotRequired[int]
    priority: int
    private_variables: NotRequired[dict[str, str]]
    properties: dict[str, str | None]
    protected: NotRequired[bool]
    remote_outputs: NotRequired[list[str]]
    resumes: NotRequired[bool]
    retries: int
    save_count: NotRequired[int | None]
    tags: dict[str, str | None]
    team: NotRequired[str | None]
    unconfirmed_yields: NotRequired[int]
    vm: NotRequired[RunVmView | None]


class RunStatus(TypedDict):
    count: int
    elements: ElementCounts
    exit_code: NotRequired[int | None]
    is_pipeline: NotRequired[bool]
    name: str
    notes: NotRequired[list[str]]
    result: NotRequired[str | None]
    state: RunState


class MemberView(TypedDict):
    connected: bool
    machine: NotRequired[str | None]
    name: str


class RenewalView(TypedDict):
    ends_in_s: int
    former: NotRequired[str | None]
    missing: list[MemberView]
    missing_count: int


class AuthorityView(TypedDict):
    certificate: str
    fingerprint: str
    renewal: NotRequired[RenewalView | None]


class MissingData(TypedDict):
    age_seconds: NotRequired[int | None]
    error: NotRequired[str | None]
    files: int
    history: bool
    lost_files: int


ControllerRole = Literal["voter", "learner", "joining", "leaving"]


class ControllerView(TypedDict):
    address: str
    heard: NotRequired[bool | None]
    http: str
    id: int
    lag: NotRequired[int | None]
    leader: bool
    matched: NotRequired[int | None]
    missing: NotRequired[MissingData | None]
    replaces: NotRequired[int | None]
    role: ControllerRole
    supports: NotRequired[int]
    waiting: NotRequired[str | None]


BuildTool = Literal["uv", "conda", "containers"]


class LocalPreparationView(TypedDict):
    packages: bool
    search_path: NotRequired[str | None]
    serverless: bool
    tools: list[BuildTool]


class PreparationView(TypedDict):
    addresses: NotRequired[list[str]]
    conda: bool
    containers: bool
    local: NotRequired[LocalPreparationView | None]


class MachineView(TypedDict):
    booked_vcpu: NotRequired[int]
    gpus: float
    memory_mib: int
    vcpu: int


class StatusView(TypedDict):
    applied: int
    authority: NotRequired[AuthorityView | None]
    commit: NotRequired[str | None]
    controller: int
    controllers: list[ControllerView]
    data: str
    drain_persists: NotRequired[bool]
    draining: bool
    ended_runs: int
    environments: NotRequired[list[str] | None]
    evictions: NotRequired[int]
    idle_machines: NotRequired[int]
    leader: bool
    machine_version: NotRequired[int]
    nodes: NodeCounts
    open_runs: int
    pools: int
    preparation: NotRequired[PreparationView | None]
    queued_elements: int
    refusing: NotRequired[str | None]
    running_elements: int
    standby: NotRequired[bool]
    term: int
    this_machine: NotRequired[MachineView | None]
    uptime_seconds: float
    version: str


class Touched(TypedDict):
    canceled_behind: NotRequired[list[str]]
    elements: int


RoleName = Literal["reader", "contributor", "operator", "owner"]


class PersonView(TypedDict):
    issuer: str
    subject: str
    teams: dict[str, list[str]]


class UserView(TypedDict):
    cluster: NotRequired[RoleName | None]
    created_at: NotRequired[Timestamp | None]
    expires_at: NotRequired[Timestamp | None]
    name: str
    person: NotRequired[PersonView | None]
    requests_per_second: NotRequired[int | None]
    teams: NotRequired[dict[str, list[str]]]
    unix_user: NotRequired[str | None]
    workspaces: dict[str, RoleName]


class AssetView(TypedDict):
    added_at: NotRequired[Timestamp | None]
    aliases: NotRequired[list[str]]
    author: NotRequired[str | None]
    definition: NotRequired[dict[str, Any] | None]
    description: NotRequired[str | None]
    is_prompt: NotRequired[bool]
    lacks_files: NotRequired[bool]
    latest: bool
    name: str
    owner: NotRequired[str | None]
    run: NotRequired[str | None]
    run_id: NotRequired[str | None]
    stage: NotRequired[str | None]
    tags: NotRequired[dict[str, str]]
    version: str
    workspace: str


MetricValue = Any


class MetricSummary(TypedDict):
    count: int
    last: MetricValue
    max: MetricValue
    min: MetricValue
    step: int


class TrackedRun(TypedDict):
    array_index: NotRequired[int | None]
    element: NotRequired[int | None]
    ended: NotRequired[Timestamp | None]
    experiment: str
    held: NotRequired[bool]
    id: str
    input_params: NotRequired[list[str]]
    is_job: NotRequired[bool]
    job: NotRequired[str | None]
    job_tags: NotRequired[dict[str, str]]
    metrics: dict[str, MetricSummary]
    name: str
    never_started: NotRequired[bool]
    params: dict[str, str]
    parent: NotRequired[str | None]
    started: NotRequired[Timestamp | None]
    state: NotRequired[RunState | None]
    status: str
    stopped_early: NotRequired[bool]
    sweep: NotRequired[str | None]
    tags: dict[str, str]
    user: str


class ScheduledTime(TypedDict):
    due: str
    missed: int
    reason: NotRequired[str | None]
    reused: bool
    run: NotRequired[str | None]
    state: NotRequired[RunState | None]


class ScheduleStatus(TypedDict):
    last_times: list[ScheduledTime]
    name: str
    next_times: list[str]
    owner: str
    paused: bool
    unusable: NotRequired[str | None]
    warnings: NotRequired[list[str]]
    workspace: str


class DeploymentFailure(TypedDict):
    at: NotRequired[Timestamp | None]
    reason: str
    run: NotRequired[str | None]


class InstanceView(TypedDict):
    latest: bool
    model: NotRequired[str | None]
    open_requests: int
    run: str
    state: str


class RollbackTarget(TypedDict):
    model: NotRequired[str | None]
    version: str


DeploymentState = Literal["Starting", "Ready", "Updating", "Idle", "Failed", "Deleting"]


class DeploymentStatus(TypedDict):
    collected_data: NotRequired[str | None]
    errors: int
    failure: NotRequired[DeploymentFailure | None]
    instances: list[InstanceView]
    last_run: NotRequired[str | None]
    max_instances: int
    mean_latency_micros: int
    min_instances: int
    model: NotRequired[str | None]
    name: str
    pending_model: NotRequired[str | None]
    requests: int
    rollback: NotRequired[RollbackTarget | None]
    state: DeploymentState
    waiting: int
    warnings: NotRequired[list[str]]


class EndpointStatus(TypedDict):
    deployments: list[DeploymentStatus]
    keys: list[str]
    mirror_traffic: dict[str, int]
    name: str
    owner: str
    scoring_path: str
    takes_keys: bool
    traffic: dict[str, int]
    warnings: NotRequired[list[str]]
    workspace: str


TrialState = Literal["Queued", "Running", "Completed", "Stopped", "Failed", "Canceled"]


class TrialView(TypedDict):
    ended_at: NotRequired[Timestamp | None]
    last_step: NotRequired[int | None]
    last_value: NotRequired[float | None]
    name: str
    number: int
    reports: int
    result: NotRequired[str | None]
    reused_from: NotRequired[str | None]
    started_at: NotRequired[Timestamp | None]
    state: TrialState
    step: NotRequired[int | None]
    value: NotRequired[float | None]
    values: dict[str, Any]


class DataCopied(TypedDict):
    bytes: int
    files: int
    to: str
    warnings: list[str]


class DataEntry(TypedDict):
    is_folder: bool
    modified: NotRequired[str | None]
    path: str
    size: int


class DataUse(TypedDict):
    name: str
    state: NotRequired[RunState | None]
    submitted_at: NotRequired[Timestamp | None]


class DataLineage(TypedDict):
    made_by: NotRequired[str | None]
    tag: str
    used_by: list[DataUse]


class GpuModelView(TypedDict):
    free: float
    model: str
    total: float
    used: float


class FairShareView(TypedDict):
    entitled: float
    present: float
    recent: float
    weight: int


QuotaPeriod = Literal["day", "week", "month"]


class RunBudget(TypedDict):
    hours: int
    period: QuotaPeriod


class RunAllowance(TypedDict):
    borrowing_limit: NotRequired[int | None]
    budget: NotRequired[RunBudget | None]
    lending_limit: NotRequired[int | None]
    nominal: NotRequired[int]
    weight: NotRequired[int]


class RunQuotaView(TypedDict):
    allowance: NotRequired[RunAllowance | None]
    budget: NotRequired[RunBudget | None]
    budget_resets_in: NotRequired[float | None]
    each_user: NotRequired[bool]
    except_classes: NotRequired[list[str]]
    except_partitions: NotRequired[list[str]]
    limit: NotRequired[int | None]
    partition: NotRequired[str | None]
    pool: NotRequired[str | None]
    spent_hours: NotRequired[float | None]
    team: NotRequired[str | None]
    unit: str
    used: float
    user: NotRequired[str | None]
    warnings: NotRequired[list[str]]
    workspace: str


class ShareView(TypedDict):
    fair_share: NotRequired[FairShareView | None]
    gpu_models: dict[str, float]
    gpus: float
    queued: int
    quotas: list[RunQuotaView]
    running: int
    vcpu: int


class PersonShareView(TypedDict):
    share: ShareView
    user: str


class TeamShareView(TypedDict):
    people: list[PersonShareView]
    share: ShareView
    team: NotRequired[str | None]


class PoolShareView(TypedDict):
    gpu_models: list[GpuModelView]
    order: str
    pool: str
    teams: list[TeamShareView]
    workspace: str


class GpuHolderView(TypedDict):
    element: NotRequired[int | None]
    owner: str
    run: str
    share: float


class GpuView(TypedDict):
    device: int
    free: float
    holders: list[GpuHolderView]
    index: NotRequired[int | None]
    is_drained: bool
    is_exclusive: NotRequired[bool]
    links: list[int]
    load_percent: NotRequired[int | None]
    machine: NotRequired[str | None]
    memory_mib: NotRequired[int | None]
    model: NotRequired[str | None]
    node: str
    pool: str
    power_watts: NotRequired[int | None]
    reason: NotRequired[str | None]
    state: GpuState
    temperature_celsius: NotRequired[int | None]
    throttling: NotRequired[list[str] | None]
    total_memory_mib: NotRequired[int | None]
    uuid: NotRequired[str | None]
    workspace: str


class SaveView(TypedDict):
    attempt: int
    bytes: int
    declared: bool
    diverged: NotRequired[bool]
    files: int
    metrics: NotRequired[dict[str, Any]]
    number: int
    saved_at: Timestamp
    step: NotRequired[int | None]
