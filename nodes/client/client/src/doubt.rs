//! Tells a request that has reached no server from one that was sent and not answered.

use crate::error::{ClientError, ConnectAdvice, ConnectFailure};
use std::io;
use thiserror::Error;
use tidegate_types::action::quoted;
use ureq::Timeout;
use ureq::config::Config;
use ureq::http::{Method, Uri};
use ureq::unversioned::resolver::{ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{ConnectionDetails, Connector, NextTimeout};

/// What a request does, as far as a user must know whether it was done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// It reads, or prepares a later request.
    Nothing,
    Change,
    /// It queues a run. `None` if the server chooses the name.
    Submission(Option<String>),
}

impl RequestKind {
    pub(crate) fn of(method: &Method, path: &str) -> RequestKind {
        let prepares = ["/blobs", "/folders", "/job-numbers", "/shells", "/values:seal"]
            .iter()
            .any(|start| path.starts_with(start));
        let is_dry_run = method != Method::DELETE
            && [":dry-run", "/dry-run", "/directory-check"].iter().any(|end| path.ends_with(end));
        if method == Method::GET || prepares || is_dry_run {
            RequestKind::Nothing
        } else {
            RequestKind::Change
        }
    }

    pub(crate) fn describe_doubt(&self, cause: &str) -> String {
        match self {
            RequestKind::Submission(Some(run)) => format!(
                "it is not known whether run {run} was submitted: {cause}. It may still start, so look with `tidegate run \
                 show {0}`; a submission with `--name {0}` cannot start it twice",
                quoted(run)
            ),
            RequestKind::Submission(None) => format!(
                "it is not known whether the job was submitted: {cause}. It may still start, so look with `tidegate run list \
                 --mine` before you submit it again"
            ),
            RequestKind::Change | RequestKind::Nothing => format!(
                "it is not known whether the request was executed: {cause}. It may still be, so check that before you repeat it"
            ),
        }
    }
}

/// The tries of one request that a server may have executed.
#[derive(Default)]
pub(crate) struct Doubt {
    tries: u32,
    /// What has happened to the first of them.
    cause: Option<String>,
}

impl Doubt {
    pub(crate) fn record(&mut self, cause: String) {
        self.tries += 1;
        self.cause.get_or_insert(cause);
    }

    /// Returns the error for a request that has ended with `last`. `unsent` of the recorded tries have later turned out
    /// not to have connected.
    pub(crate) fn conclude(self, unsent: u32, kind: &RequestKind, last: ClientError) -> ClientError {
        // A server that refuses the request itself has compared its idempotency key with those of all executed ones.
        let is_decided =
            matches!(&last, ClientError::Refused(problem) if problem.status < 500 && problem.status != 401);
        match self.cause {
            Some(cause) if self.tries > unsent && !is_decided && *kind != RequestKind::Nothing => {
                let advice = match last {
                    ClientError::Unreachable { advice: advice @ ConnectAdvice::Upgrade(_), .. } => advice,
                    _ => ConnectAdvice::None,
                };
                ClientError::Unreachable {
                    reason: ConnectFailure::InDoubt { kind: kind.clone(), cause },
                    advice,
                }
            }
            _ => last,
        }
    }
}

/// Returns `false` if a try that has ended with `error` has certainly sent no request.
pub(crate) fn may_have_arrived(error: &ureq::Error) -> bool {
    match error {
        ureq::Error::Io(error) => !error.get_ref().is_some_and(|cause| cause.is::<NotConnected>()),
        ureq::Error::Timeout(phase) => !matches!(phase, Timeout::Resolve | Timeout::Connect),
        // Only the TLS connector produces `Other` errors.
        ureq::Error::HostNotFound | ureq::Error::Other(_) | ureq::Error::Http(_) | ureq::Error::BadUri(_) => {
            false
        }
        _ => true,
    }
}

#[derive(Debug, Error)]
#[error(transparent)]
struct NotConnected(io::Error);

/// A resolver or connector whose I/O errors are marked. Their kind does not show the phase: a host can be unreachable before
/// a request or after it.
#[derive(Debug)]
pub(crate) struct BeforeRequest<T>(pub(crate) T);

fn mark(error: ureq::Error) -> ureq::Error {
    match error {
        ureq::Error::Io(error) => ureq::Error::Io(io::Error::new(error.kind(), NotConnected(error))),
        other => other,
    }
}

impl<T: Resolver> Resolver for BeforeRequest<T> {
    fn resolve(
        &self,
        uri: &Uri,
        config: &Config,
        timeout: NextTimeout,
    ) -> Result<ResolvedSocketAddrs, ureq::Error> {
        self.0.resolve(uri, config, timeout).map_err(mark)
    }
}

impl<T: Connector> Connector for BeforeRequest<T> {
    type Out = T::Out;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        chained: Option<()>,
    ) -> Result<Option<T::Out>, ureq::Error> {
        self.0.connect(details, chained).map_err(mark)
    }
}
