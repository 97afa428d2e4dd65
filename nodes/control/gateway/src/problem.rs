//! Converts errors of all crates into problem documents (RFC 9457).

use crate::guard::{other_workspace, refusals};
use crate::routes::mlflow;
use actix_web::body::{BoxBody, MessageBody};
use actix_web::dev::ResponseHead;
use actix_web::error::JsonPayloadError;
use actix_web::http::{StatusCode, header};
use actix_web::{HttpRequest, HttpResponse, ResponseError};
use std::fmt;
use std::ops::Deref;
use tidegate_admission::shares::ShareRefusal;
use tidegate_admission::{AdmissionError, AdmissionFault};
use tidegate_api::{Finding, Problem, UnknownWord};
use tidegate_controller::{
    BlobError, IncompleteHistory, InviteError, MachineError, NotCaughtUp, SecretError, Stopping,
};
use tidegate_history::HistoryError;
use tidegate_reconcile::{ReconcileError, ReconcileFault};
use tidegate_scheduler::Refusal;
use tidegate_scheduler::action::Hint;
use tidegate_spec::changes::JobChangeError;
use tidegate_spec::{SpecError, hide_passwords};
use tidegate_store::StoreError;

const NOT_LEADER: &str = "not-leader";
const UNCERTAIN: &str = "uncertain";
const NOT_KNOWN: &str = "Whether it was done is not known";
const NO_BOOT_LOG: &str = "no-boot-log";
const BEHIND: &str = "history-behind";
const BLOB_ELSEWHERE: &str = "blob-elsewhere";

/// Result of an HTTP handler.
pub(crate) type ApiResult<T = HttpResponse> = Result<T, ApiError>;

/// Rewrites a problem document as the JSON of another API. Any other response stays as it is.
pub(crate) fn rewrite(
    response: HttpResponse,
    form: impl FnOnce(&mut ResponseHead, Problem) -> serde_json::Value,
) -> HttpResponse {
    if response.headers().get(header::CONTENT_TYPE).is_none_or(|kind| kind != "application/problem+json") {
        return response;
    }
    response.map_body(|head, body| {
        let bytes = match body.try_into_bytes() {
            Ok(bytes) => bytes,
            Err(stream) => return stream,
        };
        let Ok(problem) = serde_json::from_slice(&bytes) else { return BoxBody::new(bytes) };
        head.headers.insert(header::CONTENT_TYPE, header::HeaderValue::from_static("application/json"));
        BoxBody::new(form(head, problem).to_string())
    })
}

/// A problem document as an error response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ApiError(pub(crate) Box<Problem>);

impl ApiError {
    pub(crate) fn new(status: u16, code: &str, title: &str, detail: impl Into<String>) -> ApiError {
        ApiError(Problem::new(status, code, title, hide_passwords(&detail.into())).into())
    }

    /// Adds the dotted path of the wrong key in the request's body.
    #[must_use]
    pub(crate) fn at(self, key: impl Into<String>) -> ApiError {
        ApiError(self.0.at(key).into())
    }

    /// Adds advice. Clients that know no `hint` find it at the end of `detail`.
    #[must_use]
    pub(crate) fn with_hint(mut self, hint: Hint) -> ApiError {
        self.0.detail = format!("{}; {}", self.detail, hide_passwords(&hint.text));
        self.with_hint_fields(Some(hint))
    }

    fn with_hint_fields(mut self, hint: Option<Hint>) -> ApiError {
        let Some(Hint { text, action }) = hint else { return self };
        self.0.hint = Some(hide_passwords(&text).into_owned());
        self.0.action = action.map(|action| serde_json::json!(action));
        self
    }
}

impl Deref for ApiError {
    type Target = Problem;

    fn deref(&self) -> &Problem {
        &self.0
    }
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl ResponseError for ApiError {
    fn status_code(&self) -> StatusCode {
        StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    fn error_response(&self) -> HttpResponse {
        // The detail is left out, because it may repeat parts of the request.
        tracing::debug!(status = self.status, problem = self.word(), "request refused");
        let mut response = HttpResponse::build(self.status_code());
        if refusals::is_refusal(self.status_code()) {
            // Attach the error for the audit log, which needs the reason even after the body is rewritten into another
            // API's format.
            response.extensions_mut().insert(self.clone());
        }
        match self.status {
            401 => response.insert_header((header::WWW_AUTHENTICATE, "Bearer realm=\"tidegate\"")),
            429 | 503 => response.insert_header((header::RETRY_AFTER, "1")),
            _ => &mut response,
        };
        response.content_type("application/problem+json").body(serde_json::json!(self.0).to_string())
    }
}

/// Returns a 400 error for a malformed request.
pub(crate) fn bad_request(detail: impl Into<String>) -> ApiError {
    ApiError::new(400, "bad-request", "The request cannot be understood", detail)
}

/// Returns a 401 error for a request without a valid token.
pub(crate) fn unauthorized(detail: &str) -> ApiError {
    ApiError::new(401, "unauthorized", "The request needs a token", detail)
}

/// Returns a 404 error for an object that does not exist.
pub(crate) fn not_found(detail: impl Into<String>) -> ApiError {
    ApiError::new(404, "not-found", "Not found", detail)
}

/// Returns a 413 error for a request that exceeds a limit.
pub(crate) fn too_large(detail: impl Into<String>) -> ApiError {
    ApiError::new(413, "too-large", "The request is too large", detail)
}

/// Converts an error in reading a JSON body to a 400 or 413 error.
pub(crate) fn bad_json(error: JsonPayloadError, request: &HttpRequest) -> ApiError {
    let path = request.path();
    match error {
        JsonPayloadError::Overflow { limit } | JsonPayloadError::OverflowKnownLength { limit, .. } => {
            too_large(format!("{path} accepts at most {limit} bytes"))
        }
        JsonPayloadError::Deserialize(error) => {
            bad_request(format!("the body is not valid for {path}: {error}"))
        }
        other => bad_request(format!("the body cannot be read: {other}")),
    }
}

/// Returns a 503 error for when no controller can serve the request now. Nothing was changed.
pub(crate) fn no_leader(detail: impl fmt::Display) -> ApiError {
    ApiError::new(503, "no-leader", "No controller can answer now", detail.to_string()).with_hint(
        Hint::plain(
            "a majority of the controllers may be down; `tidegate status` names those that are missing",
        ),
    )
}

/// Returns a 503 error for when this controller's disk hangs. Nothing was changed. The error has the same problem type
/// as [`no_leader`], on which every client fails over.
pub(crate) fn disk_hangs() -> ApiError {
    let detail = "the disk of this controller does not answer".to_owned();
    ApiError::new(503, "no-leader", "This controller cannot answer now", detail)
        .with_hint(Hint::plain("use another controller; `tidegate doctor` names the disk"))
}

/// Returns a 503 error for when too many requests are in progress. Nothing was changed.
pub(crate) fn crowded(detail: impl fmt::Display) -> ApiError {
    ApiError::new(503, "crowded", "Too many requests are under way", detail.to_string())
        .with_hint(Hint::plain("use another controller, or try again when some of them have ended"))
}

/// Returns a 503 error for when the controller is starting. Nothing was changed.
pub(crate) fn starting() -> ApiError {
    ApiError::new(
        503,
        "starting",
        "The controller is starting",
        "this controller is still loading its stored state",
    )
    .with_hint(Hint::plain("try again later, or use another controller"))
}

/// Returns a 503 error for when the controller is stopping. Nothing was changed.
pub(crate) fn stopping(stopping: Stopping) -> ApiError {
    ApiError::new(503, "stopping", "The server is stopping", stopping.to_string())
}

/// Returns a 503 error for a change that may have been made, but was not confirmed.
pub(crate) fn uncertain(detail: impl fmt::Display) -> ApiError {
    ApiError::new(503, UNCERTAIN, NOT_KNOWN, detail.to_string())
}

/// Returns a 503 error for when this controller's run history has gaps, which are being filled.
fn history_behind(detail: impl fmt::Display) -> ApiError {
    ApiError::new(503, BEHIND, "Run history is not complete here yet", detail.to_string())
}

/// Returns `true` if `problem` means that the request must be retried on the next leader.
pub(crate) fn needs_next_leader(problem: &Problem) -> bool {
    problem.word() == NOT_LEADER || may_be_done(problem)
}

/// Returns `true` if the change may have been made despite `problem`.
pub(crate) fn may_be_done(problem: &Problem) -> bool {
    problem.word() == UNCERTAIN
}

/// Returns a 404 error for when this controller has no boot log of `node`. The client gets it only if no other
/// controller has one either.
pub(crate) fn no_boot_log(node: impl fmt::Display) -> ApiError {
    let detail = format!(
        "no running controller has a boot log of {node}; only those of the last VMs that did not join are kept"
    );
    ApiError::new(404, NO_BOOT_LOG, "There is no such boot log", detail)
}

/// Returns `true` if another controller may have what `problem` reports as missing here: run history, a boot log, or
/// content for which this disk has no space.
pub(crate) fn is_elsewhere(problem: &Problem) -> bool {
    [BEHIND, BLOB_ELSEWHERE, NO_BOOT_LOG].contains(&problem.word())
}

/// 500: an internal error. It is logged, and its text is sent to the client.
pub(crate) fn internal(detail: impl fmt::Display) -> ApiError {
    tracing::error!(%detail, "a request failed");
    ApiError::new(500, "internal", "The server failed", detail.to_string())
        .with_hint(Hint::plain("see the server's log for details"))
}

impl From<Refusal> for ApiError {
    fn from(refusal: Refusal) -> ApiError {
        use Refusal::*;
        let (status, code, title) = match &refusal {
            NotLeader => (503, NOT_LEADER, "This controller does not lead"),
            Uncertain => (503, UNCERTAIN, NOT_KNOWN),
            KeyReused => (422, "key-reused", "The idempotency key was used for another request"),
            UnknownController(_) => (404, "unknown-controller", "There is no such controller"),
            LastVoter(_) => (409, "last-voter", "The last voter cannot leave"),
            Unavailable(_) => (503, "unavailable", "No new work is accepted"),
            NotUpgraded => (409, "not-upgraded", "Not every controller runs the newer release yet"),
            NameConflict { .. } => (409, "name-conflict", "The name is taken"),
            UnknownRun(_) => (404, "unknown-run", "There is no such run"),
            UnknownElement { .. } => (404, "unknown-element", "There is no such element"),
            UnknownPool(_) => (404, "unknown-pool", "There is no such pool"),
            NoPool => (409, "no-pool", "No pool exists"),
            PoolDeleting(_) => (409, "pool-deleting", "The pool is being deleted"),
            PoolInUse { .. } => (409, "pool-in-use", "The pool still has runs"),
            NeverFits { .. } | NoMachineFits { .. } => (422, "never-fits", "The run can never fit"),
            NoSize { .. } => (422, "no-size", "No VM size fits"),
            UnknownNode(_) => (404, "unknown-node", "There is no such node"),
            UnknownGpu { .. } => (404, "unknown-gpu", "The node has no such GPU"),
            BadRun { .. } => (422, "bad-run", "The run is invalid"),
            BadPool { .. } => (422, "bad-pool", "The pool is invalid"),
            BadBooking { .. } => (422, "bad-booking", "The booking is invalid"),
            BookingConflict { .. } => (409, "booking-conflict", "The booking does not fit"),
            UnknownBooking(_) => (404, "unknown-booking", "There is no such booking"),
            BadQuota { .. } => (422, "bad-quota", "The quota is invalid"),
            TooManyRuns { .. } => (409, "too-many-runs", "The workspace has reached its limit of runs"),
            PrerequisiteNotMet { .. } => {
                (409, "prerequisite-not-met", "A run that this one depends on did not end as required")
            }
            TooMuch { .. } => (422, "too-much", "The request exceeds a limit"),
            BadName { .. } => (422, "bad-name", "The name cannot be used"),
            NothingToRetry(_) => (409, "nothing-to-retry", "Nothing is to be retried"),
            AlreadyEnded(_) => (409, "already-ended", "The run has ended"),
            NotEnded(_) => (409, "not-ended", "The run has not ended"),
            StillNeeded { .. } => (409, "still-needed", "Another run needs the run"),
            PoolDrained { .. } => (409, "pool-drained", "The pool is drained"),
            UnknownSecret { .. } => (404, "unknown-secret", "There is no such secret"),
            UnknownEnvironment { .. } => (404, "unknown-environment", "There is no such environment"),
            EnvironmentExists { .. } => (409, "environment-exists", "The version has another definition"),
            UnknownAsset { .. } => (404, "unknown-asset", "There is no such asset"),
            AssetExists { .. } => (409, "asset-exists", "The version has another definition"),
            AssetNameTaken { .. } => (409, "name-conflict", "The name is taken"),
            AssetChanged { .. } => (409, "asset-changed", "The asset has changed"),
            BadJoinToken => (403, "bad-join-token", "The join token cannot be used"),
            OtherJoinToken { .. } => (403, "other-join-token", "The join token is for others"),
            MachineTooSmall { .. } => (409, "machine-too-small", "The machine is too small for the pool"),
            MachineConnected(_) => (409, "machine-connected", "Another machine has this name"),
            NotAMachine(_) => (409, "not-a-machine", "The node is not a machine that joined"),
            NotEvictable(_) => (409, "not-evictable", "The node cannot be evicted"),
            NotAllowed { .. } => (403, "not-allowed", "The user lacks the role"),
            NotYours { .. } | NotYoursToEnter { .. } => (403, "not-yours", "The run belongs to another user"),
            UserExists(_) => (409, "user-exists", "The user exists"),
            UnknownUser(_) => (404, "unknown-user", "There is no such user"),
            TokenExists { .. } => (409, "token-exists", "The name of the token is taken"),
            UnknownToken { .. } => (404, "unknown-token", "There is no such token"),
            SignsInAtIssuer(_) => (409, "signs-in-at-issuer", "The issuer manages the user"),
            OtherTeam { .. } | NotInTeam { .. } => (403, "other-team", "The user is not in the team"),
            TokenInUse => (409, "token-in-use", "The token is taken"),
            BadUnixUser(_) => (400, "bad-name", "The name is not usable"),
            NotTheOwner { .. } => (403, "not-yours", "It belongs to another user"),
            LastOwner(_) => (409, "last-owner", "The cluster needs an owner"),
            AuthorityRenewing => (409, "authority-renewing", "The authority is being renewed"),
            AuthorityNotStored(_) => (409, "authority-not-stored", "A controller lacks the new authority"),
            OtherSecretsKey => (409, "secrets-busy", "Another request stores the first secret"),
        };
        ApiError::new(status, code, title, refusal.to_string()).with_hint_fields(refusal.hint())
    }
}

impl From<UnknownWord> for ApiError {
    fn from(error: UnknownWord) -> ApiError {
        bad_request(error.to_string())
    }
}

impl From<InviteError> for ApiError {
    fn from(error: InviteError) -> ApiError {
        match error {
            InviteError::Refused(refusal) => refusal.into(),
            InviteError::Stopping(stopping) => self::stopping(stopping),
            InviteError::Bundle(_) => internal(error),
        }
    }
}

impl From<MachineError> for ApiError {
    fn from(error: MachineError) -> ApiError {
        match error {
            MachineError::Refused(refusal) => refusal.into(),
            MachineError::Stopping(stopping) => self::stopping(stopping),
            MachineError::Request(_) => bad_request(error.to_string()),
            MachineError::Copy { .. } => {
                ApiError::new(409, "copy-of-a-machine", "The machine is a copy", error.to_string())
            }
            MachineError::Busy => {
                ApiError::new(409, "machine-busy", "The machine has runs", error.to_string())
            }
            MachineError::Unknown => {
                ApiError::new(403, "unknown-machine", "The machine is no member", error.to_string())
            }
        }
    }
}

impl From<SecretError> for ApiError {
    fn from(error: SecretError) -> ApiError {
        match error {
            SecretError::Refused(refusal) => refusal.into(),
            SecretError::Stopping(stopping) => self::stopping(stopping),
            SecretError::Seal(_) => internal(error),
        }
    }
}

impl From<StoreError> for ApiError {
    fn from(error: StoreError) -> ApiError {
        let detail = error.to_string();
        match error {
            // A canceled query is not a server error, so it must not be logged as one.
            StoreError::Database { .. } if tidegate_store::cancellation::is_cancelled() => {
                bad_request("the request was cancelled")
            }
            StoreError::DiskFull { .. } => {
                ApiError::new(507, "disk-full", "The server's disk is full", detail)
            }
            StoreError::Mismatch { .. } => {
                ApiError::new(422, "digest-mismatch", "The content is not what its digest says", detail)
            }
            StoreError::PartGone => {
                ApiError::new(409, "upload-offset", "The upload cannot continue there", detail)
            }
            StoreError::Damaged { .. } => {
                ApiError::new(500, "damaged-blob", "The stored content is damaged", detail)
            }
            StoreError::TooLarge { .. } => too_large(detail),
            StoreError::Source(_) => bad_request(detail),
            StoreError::Stopped { .. } => {
                ApiError::new(503, "unavailable", "No new work is accepted", detail)
            }
            _ => internal(detail),
        }
    }
}

impl From<BlobError> for ApiError {
    fn from(error: BlobError) -> ApiError {
        match error {
            BlobError::Store(error) => error.into(),
            BlobError::NoMajority { .. } => {
                ApiError::new(503, "no-majority", "Too few controllers could store it", error.to_string())
            }
            // This error code causes the request to be retried on another controller.
            BlobError::NotCopied(_) => {
                ApiError::new(503, BLOB_ELSEWHERE, "The content is on another controller", error.to_string())
            }
            BlobError::BrokenOff(_) => internal(error),
        }
    }
}

impl From<HistoryError> for ApiError {
    fn from(error: HistoryError) -> ApiError {
        match error {
            HistoryError::Store(error) => error.into(),
            HistoryError::Behind { .. } => history_behind(error),
            other => internal(other),
        }
    }
}

impl From<IncompleteHistory> for ApiError {
    fn from(error: IncompleteHistory) -> ApiError {
        match error {
            IncompleteHistory::Stopping(error) => stopping(error),
            IncompleteHistory::Copying | IncompleteHistory::Unwritable => history_behind(error),
        }
    }
}

impl From<ShareRefusal> for ApiError {
    fn from(refusal: ShareRefusal) -> ApiError {
        match refusal {
            ShareRefusal::OverShare { .. } => {
                ApiError::new(429, "over-share", "Too many requests at once", refusal.to_string())
            }
            ShareRefusal::Exhausted { .. } => crowded(refusal),
        }
    }
}

impl From<AdmissionError> for ApiError {
    fn from(AdmissionError { cause, key }: AdmissionError) -> ApiError {
        let detail = cause.to_string();
        let wrong = |code, title| ApiError::new(422, code, title, &detail);
        let problem = match *cause {
            AdmissionFault::Refused(refusal) => refusal.into(),
            AdmissionFault::NoObviousPool { refusal, .. } => {
                let mut problem = ApiError::from(refusal);
                problem.0.detail = detail;
                problem
            }
            AdmissionFault::Spec { prefix, errors } => bad_spec(prefix, &errors),
            AdmissionFault::NoDefinition(_) | AdmissionFault::Definition(_) => bad_request(detail),
            AdmissionFault::JobTooLarge(_)
            | AdmissionFault::CommandTooLong(_)
            | AdmissionFault::LocalCopyTooLarge(_) => too_large(detail),
            AdmissionFault::ArrayOfGangs { .. } => {
                wrong("array-of-gangs", "A run is an array or has several instances")
            }
            AdmissionFault::HiddenPassword => wrong("hidden-password", "A password is missing"),
            AdmissionFault::UnknownSize(_) | AdmissionFault::NoRentedSize(_) => {
                wrong("unknown-size", "There is no such VM size")
            }
            AdmissionFault::SizeOfThisMachine => wrong("unknown-size", "The size is that of one pool only"),
            AdmissionFault::ServerlessOnController | AdmissionFault::PoolOnController => {
                wrong("no-local-nodes", "The controllers execute no runs")
            }
            AdmissionFault::NoData(_) => ApiError::new(404, "no-data", "There is no such data", detail),
            AdmissionFault::PlaceNotAllowed(_) => {
                wrong("place-not-allowed", "The workspace may not use this place")
            }
            AdmissionFault::Path(_) => wrong("local-path", "The path is local to another machine"),
            AdmissionFault::NoTree(_) => wrong("not-a-tree", "The content is no directory"),
            AdmissionFault::MissingBlob(_) | AdmissionFault::DamagedFile(_) => {
                ApiError::new(400, "missing-blob", "Content that the run needs is not stored", detail)
            }
            AdmissionFault::Environment(tidegate_admission::UnusableEnvironment::Unknown { .. }) => {
                ApiError::new(404, "unknown-environment", "There is no such environment", detail)
            }
            AdmissionFault::Environment(_) => wrong("no-environment", "The environment cannot be built"),
            AdmissionFault::Image(_) => wrong("no-image", "The image cannot be used"),
            AdmissionFault::LocalCopy { .. } => {
                wrong("no-local-content", "The mirror of an input cannot be used")
            }
            AdmissionFault::TakesTooLong => wrong("takes-too-long", "The request takes too long"),
            AdmissionFault::NoShare(refusal) => refusal.into(),
            AdmissionFault::Stopping(error) => stopping(error),
            AdmissionFault::Store(error) => error.into(),
            AdmissionFault::Blob(error) => error.into(),
            AdmissionFault::Secret(error) => error.into(),
            AdmissionFault::History(error) => error.into(),
            AdmissionFault::IncompleteHistory(error) => error.into(),
            AdmissionFault::Internal(error) => internal(error),
        };
        match key {
            Some(key) => problem.at(key),
            None => problem,
        }
    }
}

impl From<ReconcileError> for ApiError {
    fn from(ReconcileError { cause, key }: ReconcileError) -> ApiError {
        let problem = match *cause {
            ReconcileFault::Admission(fault) => AdmissionError::from(fault).into(),
            ReconcileFault::Invalid(detail) => bad_request(detail),
            ReconcileFault::NotFound(detail) => not_found(detail),
            ReconcileFault::StepNotStarted(detail) => {
                ApiError::new(404, "unknown-run", "There is no such run", detail)
            }
            ReconcileFault::OtherWorkspace { user, own } => other_workspace(&user, &own),
            full @ ReconcileFault::StorageFull { .. } => ApiError::new(
                409,
                "storage-limit",
                "The workspace has reached its storage limit",
                full.to_string(),
            ),
            private @ ReconcileFault::PrivateFiles { .. } => {
                ApiError::new(403, "private-files", "The files are private", private.to_string())
            }
            full @ ReconcileFault::HomeFull { .. } => {
                ApiError::new(409, "home-full", "The home is full", full.to_string())
            }
            ReconcileFault::Datastore(detail) => {
                ApiError::new(424, "datastore", "The datastore cannot be used", detail)
            }
            ReconcileFault::BadArtifact(detail) => mlflow::error::invalid(detail),
            ReconcileFault::NoArtifacts(detail) => mlflow::error::missing(detail),
            ReconcileFault::SignInNotRenewed { cause, .. } => cause.into(),
            ReconcileFault::Tracking(error) => error.into(),
            ReconcileFault::NotCaughtUp(NotCaughtUp::Stopping(error)) => stopping(error),
            ReconcileFault::NotCaughtUp(error) => no_leader(error),
        };
        match key {
            Some(key) => problem.at(key),
            None => problem,
        }
    }
}

/// Converts the errors of a job or pool specification. `errors` must not be empty.
pub(crate) fn bad_spec(prefix: &str, errors: &[SpecError]) -> ApiError {
    let key = |error: &SpecError| error.place().key.as_ref().map(|key| format!("{prefix}{key}"));
    let findings: Vec<Finding> =
        errors.iter().map(|error| Finding { key: key(error), detail: error.to_string() }).collect();
    let unsupported = errors.iter().all(SpecError::is_unsupported);
    let (code, title) = if unsupported {
        ("unsupported", "The specification asks for what is not supported yet")
    } else {
        ("bad-specification", "The specification is wrong")
    };
    let detail = findings.first().map(|finding| finding.detail.clone()).unwrap_or_default();
    let mut problem = Problem::new(422, code, title, detail);
    problem.key = findings.first().and_then(|finding| finding.key.clone());
    problem.findings = findings;
    ApiError(problem.into())
}

/// Returns the error for `changes` of the form `KEY=VALUE`. `prefix` precedes the key of a value that is invalid.
pub(crate) fn bad_change(prefix: &str, error: JobChangeError) -> ApiError {
    match error {
        JobChangeError::Job(error) => bad_spec(prefix, &[error]),
        JobChangeError::Key { .. } | JobChangeError::Unused { .. } => {
            bad_request(error.to_string()).at("changes")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_document_has_a_type_a_key_and_a_hint() {
        let problem = ApiError::from(Refusal::UnknownPool("big".into()));
        assert_eq!((problem.status, problem.word()), (404, "unknown-pool"));
        assert!(problem.detail.contains("tidegate pool apply"), "{problem}");
        let json = serde_json::json!(problem.at("job.compute").0);
        assert_eq!(json["type"], "urn:tidegate:problem:unknown-pool");
        assert_eq!(json["key"], "job.compute");
        assert_eq!(
            json["detail"],
            format!("no pool named big in this workspace; {}", json["hint"].as_str().unwrap())
        );
        assert_eq!(json["action"], serde_json::json!({"kind": "apply", "of": "pool"}));
        assert!(json.get("findings").is_none());
    }

    #[test]
    fn all_errors_of_a_specification_are_reported() {
        let job = serde_json::json!({"command": "x", "environment": "azureml:e", "services": {"s": {"type": "jupyter_lab", "properties": {"a": "b"}}},
            "compute": "local"});
        let job = tidegate_spec::CommandJob::from_json(&job).unwrap();
        let problem = bad_spec("job.", &tidegate_spec::find_unsupported(&job));
        assert_eq!(problem.word(), "unsupported");
        assert_eq!(problem.key.as_deref(), Some("job.compute"));
        assert_eq!(problem.findings.len(), 2);
    }
}
