//! HTTP client for a cluster: uses any server that answers, and has each change executed once.

mod choice;
mod request;
mod retry;
mod send;
mod server_time;
mod servers;
#[cfg(test)]
mod tests;
mod trust;
mod websocket;

use self::request::{ApiRequest, RequestBody};
use self::send::RequestSender;
use crate::context::{Context, Contexts};
use crate::error::CliError;
use crate::global_options::GlobalOptions;
use crate::output::OutputFormat;
use crate::printable;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;
use tidegate_transport::tls::Fingerprint;
use tidegate_transport::tls::web::WebTrust;
use ureq::http::{Method, Response, StatusCode};
use ureq::{Body, BodyReader};

pub(crate) use self::request::{new_key, segment};
pub(crate) use self::servers::Servers;
pub(crate) use self::trust::{ServerTrust, parse_fingerprint, untrusted_authority};
pub(crate) use self::websocket::{ClientSocketReader, ServerMessage, SocketWriter};

/// Used if neither an option nor a context names a server.
pub(crate) const DEFAULT_SERVER: &str = "http://127.0.0.1:8770";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const READY_TIMEOUT: Duration = Duration::from_secs(3);
const ANSWER_MAX_BYTES: u64 = 256 << 20;
/// Extra time for the answer to a blob upload, since several disks write the blob first.
const BLOB_STORE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(crate) struct Client {
    sender: RequestSender,
    workspace: Option<String>,
    /// Answers are printed as text, not as JSON or YAML.
    for_people: bool,
}

impl Client {
    /// Uses the cluster that the options name, otherwise that of the current context.
    pub(crate) fn new(global: &GlobalOptions) -> Result<Client, CliError> {
        let choice::ChosenCluster { servers, token, context } = choice::choose(global)?;
        let client = Client::of(servers, token).trusting_context(context.as_ref())?;
        let sender = RequestSender { data: context.and_then(|context| context.data), ..client.sender };
        Ok(Client {
            sender,
            workspace: global.workspace.clone(),
            for_people: global.output == OutputFormat::Table,
        })
    }

    /// Uses the cluster of a saved context.
    pub(crate) fn of_context(context: &Context) -> Result<Client, CliError> {
        let servers = Servers::new(context.servers.clone())?;
        Client::of(servers, Some(context.token.clone())).trusting_context(Some(context))
    }

    pub(crate) fn of(servers: Servers, token: Option<String>) -> Client {
        let (servers, retry_timeout) = (Arc::new(servers), retry::RETRY_TIMEOUT);
        let trust = WebTrust::System;
        let agent = trust::agent(trust.clone(), Arc::new(|_| {}));
        let sender = RequestSender { agent, trust, servers, token, data: None, retry_timeout };
        Client { sender, workspace: None, for_people: false }
    }

    fn trusting_context(self, context: Option<&Context>) -> Result<Client, CliError> {
        let Some((context, known)) =
            context.and_then(|context| Some((context.clone(), context.fingerprint?)))
        else {
            return Ok(self);
        };
        let learn = Arc::new(move |new: Fingerprint| Contexts::renew_authority(&context, new.0));
        self.trusting_and_learning(ServerTrust::Fingerprint(known), learn)
    }

    /// The same client, but each server is asked only once.
    pub(crate) fn without_retries(self) -> Client {
        let sender = RequestSender { retry_timeout: Duration::ZERO, ..self.sender };
        Client { sender, ..self }
    }

    /// The workspace from `--workspace`, if given.
    pub(crate) fn workspace(&self) -> Option<String> {
        self.workspace.clone()
    }

    /// The option that makes a suggested command use the same workspace.
    pub(crate) fn workspace_option(&self) -> String {
        self.workspace.as_ref().map(|name| format!(" --workspace {name}")).unwrap_or_default()
    }

    /// The same client without a workspace filter.
    pub(crate) fn of_all_workspaces(&self) -> Client {
        Client { workspace: None, ..self.clone() }
    }

    pub(crate) fn token(&self) -> Option<&str> {
        self.sender.token.as_deref()
    }

    /// All server URLs as text.
    pub(crate) fn server(&self) -> String {
        self.sender.servers.list()
    }

    pub(crate) fn servers(&self) -> &[String] {
        self.sender.servers.all()
    }

    /// Whether there is another server to try if one fails.
    pub(crate) fn has_several(&self) -> bool {
        self.sender.has_several()
    }

    /// Whether a server was running during this command. If none was, it is useless to wait for one.
    pub(crate) fn had_contact(&self) -> bool {
        self.sender.servers.were_running()
    }

    pub(crate) fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, String)],
    ) -> Result<T, CliError> {
        self.get_with_wait(path, query, Duration::ZERO)
    }

    /// Like `get`, for a request that the server may hold for up to `server_wait` before it answers.
    pub(crate) fn get_with_wait<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, String)],
        server_wait: Duration,
    ) -> Result<T, CliError> {
        self.sender.send(&ApiRequest { server_wait, ..self.request(Method::GET, path, query) }, |answer| {
            self.json(answer)
        })
    }

    /// Returns a body to be read piece by piece, and the index of the server that sends it.
    pub(crate) fn get_stream(
        &self,
        path: &str,
        query: &[(&str, String)],
    ) -> Result<(BodyReader<'static>, usize), CliError> {
        let request = self.request(Method::GET, path, query);
        self.sender
            .send(&request, |answer| Ok((answer.into_body().into_reader(), self.sender.servers.current().0)))
    }

    /// Returns the body from byte `skip` on, and the index of the server that sends it.
    pub(crate) fn get_from(&self, path: &str, skip: u64) -> Result<(BodyReader<'static>, usize), CliError> {
        let request = ApiRequest { skip, ..self.request(Method::GET, path, &[]) };
        self.sender.send(&request, |answer| {
            let is_rest = answer.status() == StatusCode::PARTIAL_CONTENT;
            let mut body = answer.into_body().into_reader();
            if !is_rest {
                io::copy(&mut body.by_ref().take(skip), &mut io::sink())?;
            }
            Ok((body, self.sender.servers.current().0))
        })
    }

    /// Sends the next requests to another server than the one with this index.
    pub(crate) fn switch_from(&self, at: usize) {
        self.sender.servers.switch_from(at);
    }

    /// Whether the server with this index is ready. If not, the next requests go to another one.
    pub(crate) fn is_ready(&self, at: usize) -> bool {
        let url = format!("{}/readyz", self.sender.servers.all()[at]);
        let answer = self.sender.agent.get(url).config().timeout_global(Some(READY_TIMEOUT)).build().call();
        let ready = answer.is_ok_and(|answer| answer.status().is_success());
        if !ready {
            self.sender.servers.switch_from(at);
        }
        ready
    }

    pub(crate) fn is_any_ready(&self) -> bool {
        (0..self.servers().len()).any(|at| self.is_ready(at))
    }

    pub(crate) fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, String)],
        body: &impl Serialize,
    ) -> Result<T, CliError> {
        self.sender.send(&self.request(Method::POST, path, query).with(RequestBody::json(body)?), |answer| {
            self.json(answer)
        })
    }

    /// Like `post`, with a given idempotency key: a request that is repeated with its key is executed once.
    pub(crate) fn post_as<T: DeserializeOwned>(
        &self,
        key: &str,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, CliError> {
        let request = ApiRequest { key: Some(key.to_owned()), ..self.request(Method::POST, path, &[]) };
        self.sender.send(&request.with(RequestBody::json(body)?), |answer| self.json(answer))
    }

    /// Sends a POST request and ignores the body of the answer.
    pub(crate) fn command(&self, path: &str) -> Result<(), CliError> {
        self.command_with(path, &[], &serde_json::json!({}))
    }

    /// Like `command`, with a body.
    pub(crate) fn command_with(
        &self,
        path: &str,
        query: &[(&str, String)],
        body: &impl Serialize,
    ) -> Result<(), CliError> {
        let body = RequestBody::json(body)?;
        self.sender.send(&self.request(Method::POST, path, query).with(body), |_| Ok(()))
    }

    pub(crate) fn put<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, String)],
        body: &impl Serialize,
    ) -> Result<T, CliError> {
        self.sender.send(&self.request(Method::PUT, path, query).with(RequestBody::json(body)?), |answer| {
            self.json(answer)
        })
    }

    /// Sends a PUT request and ignores the body of the answer.
    pub(crate) fn put_without_answer(&self, path: &str, body: &impl Serialize) -> Result<(), CliError> {
        let body = RequestBody::json(body)?;
        self.sender.send(&self.request(Method::PUT, path, &[]).with(body), |_| Ok(()))
    }

    /// Uploads `length` bytes. `open` returns them from the start and is called again for each retry.
    pub(crate) fn put_bytes<'a>(
        &self,
        path: &'a str,
        length: u64,
        open: impl Fn() -> Result<Box<dyn Read + 'a>, CliError> + 'a,
    ) -> Result<(), CliError> {
        let request = ApiRequest { server_wait: BLOB_STORE_TIMEOUT, ..self.request(Method::PUT, path, &[]) };
        self.sender.send(&request.with(RequestBody::bytes(length, open)), |_| Ok(()))
    }

    /// Sends `length` bytes and reads the reply. `open` is called for each try and returns the bytes from the start.
    pub(crate) fn post_bytes<'a, T: DeserializeOwned>(
        &self,
        path: &'a str,
        length: u64,
        open: impl Fn() -> Result<Box<dyn Read + 'a>, CliError> + 'a,
    ) -> Result<T, CliError> {
        let request = ApiRequest { server_wait: BLOB_STORE_TIMEOUT, ..self.request(Method::POST, path, &[]) };
        self.sender.send(&request.with(RequestBody::bytes(length, open)), |answer| self.json(answer))
    }

    pub(crate) fn delete(&self, path: &str, query: &[(&str, String)]) -> Result<(), CliError> {
        self.sender.send(&self.request(Method::DELETE, path, query), |_| Ok(()))
    }

    fn request<'a>(&self, method: Method, path: &'a str, query: &[(&'a str, String)]) -> ApiRequest<'a> {
        let mut request = ApiRequest::new(method, path, query);
        if let Some(workspace) = &self.workspace
            && !query.iter().any(|(name, _)| *name == "workspace")
        {
            request.query.push(("workspace", workspace.clone()));
        }
        request
    }

    fn json<T: DeserializeOwned>(&self, answer: Response<Body>) -> Result<T, ureq::Error> {
        let bytes = answer.into_body().into_with_config().limit(ANSWER_MAX_BYTES).read_to_vec()?;
        // JSON has no line break in a text without a backslash.
        if !self.for_people || !bytes.contains(&b'\\') {
            return Ok(serde_json::from_slice(&bytes)?);
        }
        let mut value = serde_json::from_slice(&bytes)?;
        printable::answer(&mut value, "");
        Ok(serde_json::from_value(value)?)
    }
}
