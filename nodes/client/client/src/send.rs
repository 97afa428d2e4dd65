//! Sends a request to the servers of a cluster until one of them responds.

use crate::doubt::{BeforeRequest, Doubt, may_have_arrived};
use crate::error::{ClientError, ConnectAdvice, ConnectFailure};
use crate::keepalive::{KeepaliveConnector, ProxiedNames, UPLOAD_BYTES};
use crate::open_tries::{LATE_RESPONSE_TIMEOUT, OpenTries, TryResult};
use crate::proxy::Proxy;
use crate::request::ApiRequest;
use crate::retry::{RetryState, RetryStep};
use crate::servers::Servers;
use crate::silence::{SilenceNotice, start_watch};
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tidegate_api::{CONTROLLERS_HEADER, Problem, RESTORED_HEADER, ReleaseGap, USER_AGENT, VERSION_HEADER};
use tidegate_store::LARGE_FILE_BYTES;
use tidegate_transport::error::{RefusedServer, WebError};
use tidegate_transport::tls::web::{HttpsConnector, LearnAuthority, WebTrust};
use ureq::http::request::Builder;
use ureq::http::{Response, StatusCode, header};
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::Connector;
use ureq::{Agent, AsSendBody, Body, SendBody};

pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const READY_TIMEOUT: Duration = Duration::from_secs(3);
const PROBLEM_MAX_BYTES: u64 = 1 << 20;
/// The statuses that a reverse proxy returns while the controller behind it is down.
const PROXY_FAILURES: [StatusCode; 3] =
    [StatusCode::BAD_GATEWAY, StatusCode::SERVICE_UNAVAILABLE, StatusCode::GATEWAY_TIMEOUT];

/// A callback that reads a response. It stores its result instead of returning it, so that the retry loop is compiled
/// once and not for each response type.
type ResponseHandler<'a> = dyn FnMut(Response<Body>) -> Result<(), ureq::Error> + 'a;

/// Creates an HTTP agent with Tidegate's settings, keep-alive and TLS.
pub(crate) fn agent(trust: WebTrust, learn: LearnAuthority, proxy: Option<&Proxy>) -> Agent {
    let config = Agent::config_builder()
        .http_status_as_error(false)
        .timeout_connect(Some(CONNECT_TIMEOUT))
        .proxy(None)
        .max_redirects(0)
        .user_agent(USER_AGENT);
    let connector =
        BeforeRequest(KeepaliveConnector(proxy.cloned()).chain(HttpsConnector::new(trust, learn)));
    match proxy {
        Some(_) => Agent::with_parts(config.build(), connector, ProxiedNames),
        None => Agent::with_parts(config.build(), connector, BeforeRequest(DefaultResolver::default())),
    }
}

fn run(
    agent: &Agent,
    head: Builder,
    body: impl AsSendBody,
    timeout: Option<Duration>,
    write_timeout: Option<Duration>,
) -> TryResult {
    let request = agent.configure_request(head.body(body)?);
    agent.run(request.timeout_recv_response(timeout).timeout_per_write(write_timeout).build())
}

#[derive(Clone)]
pub(crate) struct RequestSender {
    pub(crate) agent: Agent,
    /// The trust settings of `agent`, kept for connections that `agent` cannot make.
    pub(crate) trust: WebTrust,
    pub(crate) proxy: Option<Proxy>,
    pub(crate) servers: Arc<Servers>,
    pub(crate) token: Option<String>,
    /// The data folder of the servers, if they were started by this user.
    pub(crate) data: Option<PathBuf>,
    /// How long a request is retried after its last progress.
    pub(crate) retry_timeout: Duration,
    pub(crate) notify: Arc<dyn Fn(String) + Send + Sync>,
    pub(crate) silence: Option<Arc<SilenceNotice>>,
}

/// What the tries of one request share.
struct RequestTries {
    retry: RetryState,
    open: OpenTries,
    doubt: Doubt,
}

/// The reason why one server did not give a usable response.
enum ServerFailure {
    /// Nothing listens at the server's address. Another server may respond.
    ConnectionRefused(ClientError),
    /// The server closed the connection before it responded, as it does at the moment when its startup completes.
    Closed(ClientError),
    /// Connecting failed for another reason, or the response was broken. Another server may respond.
    Unreachable(ClientError),
    /// The server cannot handle the request at the moment, for example during an election. Retry on any server.
    Busy(Box<Problem>),
    /// The server accepts no new runs. Another server may, if only this one is stopping, but a full disk needs the
    /// user's action.
    Refusing(ClientError),
    /// The disk of the leader is full. Another controller with free disk space may soon lead.
    Full(ClientError),
    /// A response that no retry would change.
    Final(ClientError),
}

impl RequestSender {
    /// Returns `true` if there is another server to try when one fails.
    pub(crate) fn has_several(&self) -> bool {
        self.servers.all().len() > 1
    }

    /// Sends `request` to one server after another until one responds, and reads the response with `take`.
    pub(crate) fn send<T>(
        &self,
        request: &ApiRequest<'_>,
        take: impl Fn(Response<Body>) -> Result<T, ureq::Error>,
    ) -> Result<T, ClientError> {
        let mut taken = None;
        let retry =
            RetryState::new(self.servers.all().len(), self.retry_timeout, self.servers.were_running());
        let mut tries = RequestTries { retry, open: OpenTries::new(), doubt: Doubt::default() };
        let sent = self.send_with_retries(request, &mut tries, &mut |response| {
            taken = Some(take(response)?);
            Ok(())
        });
        sent.map_err(|last| tries.doubt.conclude(tries.open.unsent, &request.kind, last))?;
        Ok(taken.expect("a request succeeds only when its answer has been read"))
    }

    fn send_with_retries(
        &self,
        request: &ApiRequest<'_>,
        tries: &mut RequestTries,
        take: &mut ResponseHandler<'_>,
    ) -> Result<(), ClientError> {
        let mut refusals = 0;
        let mut may_reconnect = !self.has_several() && !self.retry_timeout.is_zero();
        // Holds the latest error from a server that did respond, such as one in an election.
        let mut busy = None;
        loop {
            let (at, server) = self.servers.current();
            let sent_before = tries.retry.sent_bytes;
            let failure = match self.send_once(request, server, tries, take) {
                Ok(()) => {
                    self.servers.record_contact();
                    return Ok(());
                }
                Err(failure) => failure,
            };
            let retry = &mut tries.retry;
            let refused = matches!(failure, ServerFailure::ConnectionRefused(_));
            if !refused {
                self.servers.record_contact();
            }
            // Reconnect to the same server if an upload has made progress, because only it has the partial file.
            may_reconnect |=
                retry.sent_bytes >= sent_before + LARGE_FILE_BYTES && !self.retry_timeout.is_zero();
            let is_full = matches!(failure, ServerFailure::Full(_));
            let failure = match failure {
                ServerFailure::Final(failure) => return Err(failure),
                ServerFailure::Closed(_) if std::mem::take(&mut may_reconnect) => continue,
                // There is no other server to try.
                ServerFailure::Unreachable(failure)
                | ServerFailure::ConnectionRefused(failure)
                | ServerFailure::Closed(failure)
                    if !self.has_several() =>
                {
                    return Err(failure);
                }
                ServerFailure::Refusing(failure) if refusals + 1 >= self.servers.all().len() => {
                    return Err(failure);
                }
                ServerFailure::Refusing(failure) => {
                    refusals += 1;
                    failure
                }
                ServerFailure::Busy(problem) => ClientError::Refused(busy.insert(problem).clone()),
                ServerFailure::Unreachable(failure)
                | ServerFailure::ConnectionRefused(failure)
                | ServerFailure::Closed(failure)
                | ServerFailure::Full(failure) => failure,
            };
            self.servers.switch_from(at);
            let step = retry.on_failure(refused);
            if is_full && step == RetryStep::GiveUp {
                return Err(failure);
            }
            let reason = self.explain_no_response(retry, busy.clone(), failure);
            let RetryStep::TryNext { pause, notify } = step else {
                return Err(ClientError::Unreachable { reason, advice: self.advise_after(retry) });
            };
            if notify {
                (self.notify)(format!("{reason}; trying again"));
            }
            std::thread::sleep(pause);
        }
    }

    /// Sends `request` to `server`. Returns the result and the server that it is from, which may be that of an earlier try.
    fn exchange(
        &self,
        request: &ApiRequest<'_>,
        server: &str,
        retry: &mut RetryState,
        tries: &mut OpenTries,
    ) -> Result<(String, TryResult), ServerFailure> {
        let mut head = request.head(server, self.token.as_deref());
        if self.servers.wants_others() {
            head = head.header(CONTROLLERS_HEADER, "?");
        }
        if let Some(restored) = self.servers.restored() {
            head = head.header(RESTORED_HEADER, restored);
        }
        let timeout = retry.response_timeout().map(|timeout| timeout + request.server_wait);
        // Without another server to try, the request waits for as long as it takes.
        let _watch = match (&self.silence, timeout) {
            (Some(silence), None) => Some(silence.clone().watch(self.agent.clone(), server, request)),
            _ => None,
        };
        let whole = request.body.as_ref().and_then(|body| body.whole.clone());
        // An upload cannot stay open beside the next try, because it reads from its caller's source.
        let is_upload = request.body.is_some() && whole.as_ref().is_none_or(|body| body.len() > UPLOAD_BYTES);
        // These can block before the connection waits for a response, which is where the watch of other requests starts.
        if is_upload || self.proxy.is_some() {
            start_watch();
        }
        if let Some(timeout) = timeout
            && !is_upload
        {
            let agent = self.agent.clone();
            let limit = Some(timeout + LATE_RESPONSE_TIMEOUT);
            let send = move || match whole {
                Some(body) => run(&agent, head, &body[..], limit, limit),
                None => run(&agent, head, (), limit, None),
            };
            return Ok(tries.run(server, timeout, Box::new(send)));
        }
        let response = match &request.body {
            None => run(&self.agent, head, (), timeout, None),
            Some(body) => {
                let mut source = body.open().map_err(ServerFailure::Final)?;
                let head = source.announce(head);
                let write_timeout = retry.upload_timeout();
                let response =
                    run(&self.agent, head, SendBody::from_reader(&mut source), timeout, write_timeout);
                retry.record_upload(source.bytes_read, source.last);
                if let Some(failure) = source.failure() {
                    return Err(ServerFailure::Final(failure));
                }
                response
            }
        };
        Ok((server.to_owned(), response))
    }

    fn send_once(
        &self,
        request: &ApiRequest<'_>,
        server: &str,
        tries: &mut RequestTries,
        take: &mut ResponseHandler<'_>,
    ) -> Result<(), ServerFailure> {
        let (server, response) = self.exchange(request, server, &mut tries.retry, &mut tries.open)?;
        let server = server.as_str();
        let response = response.map_err(|error| {
            if may_have_arrived(&error) {
                tries.doubt.record(format!("{server} has not answered ({error})"));
            }
            let closed = [ErrorKind::BrokenPipe, ErrorKind::ConnectionReset, ErrorKind::UnexpectedEof];
            let is_closed = matches!(&error, ureq::Error::Io(error) if closed.contains(&error.kind()));
            match self.unreachable(server, error) {
                ServerFailure::Unreachable(failure) if is_closed => ServerFailure::Closed(failure),
                other => other,
            }
        })?;
        if let Some(silence) = &self.silence {
            silence.record_answer();
        }
        if !response.status().is_success() {
            return Err(self.refusal(server, response, &mut tries.doubt));
        }
        let header = |name| response.headers().get(name).and_then(|value| value.to_str().ok());
        let restored = header(RESTORED_HEADER).and_then(|number| number.parse().ok()).unwrap_or_default();
        if let Err(error) = self.servers.record_response(server, header(CONTROLLERS_HEADER), restored) {
            (self.notify)(format!("warning: the controllers' addresses are not saved: {error}"));
        }
        let gap = ReleaseGap::to_server(header(VERSION_HEADER));
        let taken = take(response);
        if let Err(error) = &taken {
            tries.doubt.record(format!("the answer of {server} cannot be read ({error})"));
        }
        taken.map_err(|error| match error {
            ureq::Error::Json(cause) if !cause.is_io() => {
                // What is no JSON at all comes from another program, and not from another release.
                let advice = match gap {
                    Some(gap) if cause.is_data() => ConnectAdvice::Upgrade(gap),
                    _ => ConnectAdvice::None,
                };
                let reason = ConnectFailure::Incompatible { server: server.to_owned(), cause };
                ServerFailure::Final(ClientError::Unreachable { reason, advice })
            }
            other => self.unreachable(server, other),
        })
    }

    /// Classifies a response that has an error status.
    fn refusal(&self, server: &str, response: Response<Body>, doubt: &mut Doubt) -> ServerFailure {
        let status = response.status();
        let is_temporary = [StatusCode::SERVICE_UNAVAILABLE, StatusCode::TOO_MANY_REQUESTS].contains(&status);
        let can_retry = is_temporary && response.headers().contains_key(header::RETRY_AFTER);
        let proxy = response.headers().get(header::SERVER).and_then(|name| name.to_str().ok());
        let proxy = proxy.map(|name| format!("{name:.40}"));
        let version = response.headers().get(VERSION_HEADER).and_then(|version| version.to_str().ok());
        let version = version.map(str::to_owned);
        let body = response
            .into_body()
            .into_with_config()
            .limit(PROBLEM_MAX_BYTES)
            .read_to_vec()
            .unwrap_or_default();
        let problem = serde_json::from_slice::<Problem>(&body);
        // A proxy's 503 means that it has not passed the request on, but its other failures can come afterwards.
        let is_unconfirmed = match &problem {
            Ok(problem) => problem.word() == "uncertain",
            Err(_) => status.is_server_error() && status != StatusCode::SERVICE_UNAVAILABLE,
        };
        if is_unconfirmed {
            doubt.record(format!("{server} has taken the request, and could not confirm it ({status})"));
        }

        match problem {
            Ok(problem) if problem.status == 401 => ServerFailure::Final(self.unauthorized(server, problem)),
            Ok(problem) if status == StatusCode::INSUFFICIENT_STORAGE && self.has_several() => {
                ServerFailure::Full(problem.into())
            }
            Ok(problem) if can_retry && problem.word() == "unavailable" => {
                ServerFailure::Refusing(problem.into())
            }
            Ok(problem) if can_retry => ServerFailure::Busy(problem.into()),
            Ok(problem) => ServerFailure::Final(ClientError::refused_by(version.as_deref(), problem)),
            Err(_) if PROXY_FAILURES.contains(&status) => {
                let cause = format!("a proxy in front of it answers {status}");
                ServerFailure::Unreachable(ClientError::unreachable(server, cause))
            }
            Err(_) => {
                let server = server.to_owned();
                let failure = match proxy {
                    _ if status == StatusCode::PAYLOAD_TOO_LARGE => ConnectFailure::ProxyLimit { server },
                    Some(proxy) => ConnectFailure::Proxy { server, proxy, status },
                    None => ConnectFailure::OtherProgram { server, status },
                };
                ServerFailure::Final(failure.into())
            }
        }
    }

    fn unauthorized(&self, server: &str, mut problem: Problem) -> ClientError {
        if self.token.is_none() {
            problem.detail = format!(
                "{server} requires a token; set TIDEGATE_TOKEN to the content of the file `token` in its data directory"
            );
        }
        problem.into()
    }

    fn advise_after(&self, retry: &RetryState) -> ConnectAdvice {
        if retry.all_refuse() { self.advice() } else { ConnectAdvice::None }
    }

    /// Returns the advice to give the user if no server is running.
    fn advice(&self) -> ConnectAdvice {
        match &self.data {
            Some(data) => ConnectAdvice::Restart(data.clone()),
            None if self.servers.has_https() => {
                ConnectAdvice::about_proxy(self.proxy.as_ref()).unwrap_or(ConnectAdvice::CheckAddress)
            }
            None => ConnectAdvice::Start,
        }
    }

    fn unreachable(&self, server: &str, error: ureq::Error) -> ServerFailure {
        let classify = match error {
            // Only the TLS connector produces `Other` errors.
            ureq::Error::Other(reason) => return self.untrusted(server, reason),
            // The request itself is invalid, so trying other servers would not help.
            ureq::Error::Http(_) | ureq::Error::BadUri(_) => ServerFailure::Final,
            ureq::Error::Io(ref error) if error.kind() == ErrorKind::ConnectionRefused => {
                ServerFailure::ConnectionRefused
            }
            // Repeating a wrong password could lock the user's account at the proxy.
            ureq::Error::Io(ref error)
                if self.proxy.is_some() && error.kind() == ErrorKind::PermissionDenied =>
            {
                return ServerFailure::Final(ClientError::unreachable(server, error.to_string()));
            }
            // The server runs, so the advice to start it would mislead.
            ureq::Error::Timeout(ureq::Timeout::RecvResponse) => {
                let advice = ConnectAdvice::Custom("`tidegate doctor` checks the cluster");
                return ServerFailure::Unreachable(
                    ClientError::unreachable(server, error).with_advice(advice),
                );
            }
            _ => ServerFailure::Unreachable,
        };
        classify(ClientError::unreachable(server, error).with_advice(self.advice()))
    }

    fn untrusted(&self, server: &str, reason: Box<dyn std::error::Error + Send + Sync>) -> ServerFailure {
        let advice = match reason.downcast_ref() {
            Some(WebError::UnknownAuthority | WebError::Store(_)) => ConnectAdvice::Login(server.to_owned()),
            Some(WebError::Refused(RefusedServer::OtherAuthority { .. })) => {
                ConnectAdvice::LoginAgain(server.to_owned())
            }
            _ => ConnectAdvice::None,
        };
        // Try other servers only if this one may be the only one without the new CA, or behind a proxy. Other trust
        // errors would recur.
        let is_stranger =
            matches!(reason.downcast_ref(), Some(WebError::Refused(RefusedServer::NotOfCluster)));
        let try_others =
            (is_stranger || matches!(advice, ConnectAdvice::LoginAgain(_))) && self.has_several();
        let failure = ClientError::Untrusted { server: server.to_owned(), reason, advice };
        if try_others { ServerFailure::Refusing(failure) } else { ServerFailure::Final(failure) }
    }

    /// Returns the reason why none of the servers has responded so far.
    fn explain_no_response(
        &self,
        retry: &RetryState,
        busy: Option<Box<Problem>>,
        last: ClientError,
    ) -> ConnectFailure {
        let servers = self.servers.list();
        match busy {
            _ if retry.all_refuse() => ConnectFailure::AllRefuse { servers },
            Some(problem) if self.has_several() => ConnectFailure::AllBusy { servers, problem },
            Some(problem) => ConnectFailure::Busy(problem),
            None => ConnectFailure::AllFailed { servers, last: Box::new(last) },
        }
    }
}
