//! The client, and its requests to any path.

use crate::error::ClientError;
use crate::request::{ApiRequest, OpenedBody, RequestBody};
use crate::retry::RETRY_TIMEOUT;
use crate::send::{READY_TIMEOUT, RequestSender, agent};
use crate::servers::Servers;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;
use tidegate_transport::tls::web::WebTrust;
use ureq::http::{Method, Response, StatusCode};
use ureq::{Body, BodyReader};

const RESPONSE_MAX_BYTES: u64 = 256 << 20;
/// Extra time for the answer to a blob upload, since several disks write the blob first.
const BLOB_STORE_TIMEOUT: Duration = Duration::from_secs(60);

/// A client of one cluster. Its clones share their connections and the server in use.
#[derive(Clone)]
pub struct Client {
    pub(crate) sender: RequestSender,
    workspace: Option<String>,
    escape: Option<fn(&mut Value)>,
    pub(crate) lends: bool,
}

impl Client {
    /// A client for these servers, which reads no saved context.
    pub fn of(servers: Servers, token: Option<String>) -> Client {
        let trust = WebTrust::System;
        let sender = RequestSender {
            agent: agent(trust.clone(), Arc::new(|_| {})),
            trust,
            servers: Arc::new(servers),
            token,
            data: None,
            retry_timeout: RETRY_TIMEOUT,
            notify: Arc::new(drop),
        };
        Client { sender, workspace: None, escape: None, lends: true }
    }

    /// The same client, which passes notices for people to `notify`, such as that a request is being retried.
    pub fn notifying(mut self, notify: impl Fn(String) + Send + Sync + 'static) -> Client {
        self.sender.notify = Arc::new(notify);
        self
    }

    /// The same client, which lets `escape` change each answer whose JSON has an escape sequence, such as a line break.
    pub fn escaping(self, escape: fn(&mut Value)) -> Client {
        Client { escape: Some(escape), ..self }
    }

    /// The same client for answers that are exported, and so must stay as they are.
    pub(crate) fn unescaped(&self) -> Client {
        Client { escape: None, ..self.clone() }
    }

    /// The same client, but each server is asked only once.
    pub fn without_retries(self) -> Client {
        let sender = RequestSender { retry_timeout: Duration::ZERO, ..self.sender };
        Client { sender, ..self }
    }

    /// The same client for one controller of its cluster, which is asked only once.
    pub fn at(&self, url: &str) -> Result<Client, ClientError> {
        let mut client = self.clone().without_retries();
        client.sender.servers = Arc::new(Servers::parse(url)?);
        Ok(client)
    }

    /// The workspace that requests name, if any.
    pub fn workspace(&self) -> Option<String> {
        self.workspace.clone()
    }

    /// The option that makes a suggested command use the same workspace.
    pub fn workspace_option(&self) -> String {
        self.workspace.as_ref().map(|name| format!(" --workspace {name}")).unwrap_or_default()
    }

    /// The same client for another workspace. Without one, lists cover all workspaces, and other calls use `default`.
    pub fn in_workspace(&self, workspace: Option<String>) -> Client {
        Client { workspace, ..self.clone() }
    }

    pub fn token(&self) -> Option<&str> {
        self.sender.token.as_deref()
    }

    /// All server URLs as text for a message. An address is made of [`Client::current_server`].
    pub fn server(&self) -> String {
        self.sender.servers.list()
    }

    /// The URL of the server that has answered last.
    pub fn current_server(&self) -> &str {
        self.sender.servers.current().1
    }

    /// The data folder of the servers, if `tidegate up` of this user has started them.
    pub fn data_folder(&self) -> Result<Option<std::path::PathBuf>, ClientError> {
        // A client that was given both server and token has read no context.
        Ok(match (&self.sender.data, crate::context::Contexts::of_user()) {
            (None, Ok(contexts)) => contexts.find_known(self.servers())?.and_then(|context| context.data),
            (known, _) => known.clone(),
        })
    }

    pub fn servers(&self) -> &[String] {
        self.sender.servers.all()
    }

    /// Whether a server was running since this client was made. If none was, it is useless to wait for one.
    pub(crate) fn had_contact(&self) -> bool {
        self.sender.servers.were_running()
    }

    /// Sends a GET request to a path below `/api/v1`, for routes without a typed call. So do `post`, `put` and `delete`.
    pub fn get<T: DeserializeOwned>(&self, path: &str, query: &[(&str, String)]) -> Result<T, ClientError> {
        self.get_with_wait(path, query, Duration::ZERO)
    }

    /// Like `get`, for a request that the server may hold for up to `server_wait` before it answers.
    pub(crate) fn get_with_wait<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, String)],
        server_wait: Duration,
    ) -> Result<T, ClientError> {
        self.sender.send(&ApiRequest { server_wait, ..self.request(Method::GET, path, query) }, |response| {
            self.json(response)
        })
    }

    /// Returns a body to be read piece by piece, and the index of the server that sends it.
    pub(crate) fn get_stream(
        &self,
        path: &str,
        query: &[(&str, String)],
    ) -> Result<(BodyReader<'static>, usize), ClientError> {
        let request = self.request(Method::GET, path, query);
        self.sender.send(&request, |response| {
            Ok((response.into_body().into_reader(), self.sender.servers.current().0))
        })
    }

    /// Returns a blob from byte `skip` on, and the index of the server that sends it.
    pub(crate) fn get_from(
        &self,
        path: &str,
        skip: u64,
        verify: Option<&'static str>,
    ) -> Result<(BodyReader<'static>, usize), ClientError> {
        let request = ApiRequest { skip, verify, ..self.request(Method::GET, path, &[]) };
        self.sender.send(&request, |response| {
            let is_rest = response.status() == StatusCode::PARTIAL_CONTENT;
            let mut body = response.into_body().into_reader();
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
    pub fn is_ready(&self, at: usize) -> bool {
        let url = format!("{}/readyz", self.sender.servers.all()[at]);
        let response = self.sender.agent.get(url).config().timeout_global(Some(READY_TIMEOUT)).build().call();
        let ready = response.is_ok_and(|response| response.status().is_success());
        if !ready {
            self.sender.servers.switch_from(at);
        }
        ready
    }

    /// Whether a silent server has failed and another one could take over.
    pub(crate) fn should_leave(&self, at: usize) -> bool {
        self.sender.has_several() && !self.is_ready(at)
    }

    pub fn is_any_ready(&self) -> bool {
        (0..self.servers().len()).any(|at| self.is_ready(at))
    }

    pub fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, String)],
        body: &impl Serialize,
    ) -> Result<T, ClientError> {
        self.sender
            .send(&self.request(Method::POST, path, query).with(RequestBody::json(body)?), |response| {
                self.json(response)
            })
    }

    /// Like `post`, with a given idempotency key: a request that is repeated with its key is executed once.
    pub(crate) fn post_as<T: DeserializeOwned>(
        &self,
        key: &str,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, ClientError> {
        let request = ApiRequest { key: Some(key.to_owned()), ..self.request(Method::POST, path, &[]) };
        self.sender.send(&request.with(RequestBody::json(body)?), |response| self.json(response))
    }

    /// Sends a POST request and ignores the body of the answer.
    pub(crate) fn command(&self, path: &str) -> Result<(), ClientError> {
        self.command_with(path, &[], &serde_json::json!({}))
    }

    /// Like `command`, with a body.
    pub(crate) fn command_with(
        &self,
        path: &str,
        query: &[(&str, String)],
        body: &impl Serialize,
    ) -> Result<(), ClientError> {
        let body = RequestBody::json(body)?;
        self.sender.send(&self.request(Method::POST, path, query).with(body), |_| Ok(()))
    }

    pub fn put<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, String)],
        body: &impl Serialize,
    ) -> Result<T, ClientError> {
        self.sender.send(&self.request(Method::PUT, path, query).with(RequestBody::json(body)?), |response| {
            self.json(response)
        })
    }

    /// Posts an empty object, and reads an answer for which the server may need `server_wait`.
    pub(crate) fn post_with_wait<T: DeserializeOwned>(
        &self,
        path: &str,
        server_wait: Duration,
    ) -> Result<T, ClientError> {
        self.post_and_wait(path, &serde_json::json!({}), server_wait)
    }

    /// The same with a body.
    pub(crate) fn post_and_wait<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
        server_wait: Duration,
    ) -> Result<T, ClientError> {
        let request = ApiRequest { server_wait, ..self.request(Method::POST, path, &[]) };
        self.sender.send(&request.with(RequestBody::json(body)?), |response| self.json(response))
    }

    /// Sends a PUT request and ignores the body of the answer.
    pub(crate) fn put_discarding_body(&self, path: &str, body: &impl Serialize) -> Result<(), ClientError> {
        let body = RequestBody::json(body)?;
        self.sender.send(&self.request(Method::PUT, path, &[]).with(body), |_| Ok(()))
    }

    /// Uploads `length` bytes. `open` returns those that the server lacks, and is called again for each retry.
    pub(crate) fn put_bytes<'a>(
        &self,
        path: &'a str,
        length: u64,
        open: impl Fn() -> Result<OpenedBody<'a>, ClientError> + 'a,
    ) -> Result<(), ClientError> {
        let request = ApiRequest { server_wait: BLOB_STORE_TIMEOUT, ..self.request(Method::PUT, path, &[]) };
        self.sender.send(&request.with(RequestBody::resumable(length, open)), |_| Ok(()))
    }

    /// Sends `length` bytes and reads the reply. `open` is called for each try and returns the bytes from the start.
    pub(crate) fn post_bytes<'a, T: DeserializeOwned>(
        &self,
        path: &'a str,
        length: u64,
        open: impl Fn() -> Result<Box<dyn Read + 'a>, ClientError> + 'a,
    ) -> Result<T, ClientError> {
        let request = ApiRequest { server_wait: BLOB_STORE_TIMEOUT, ..self.request(Method::POST, path, &[]) };
        self.sender.send(&request.with(RequestBody::bytes(length, open)), |response| self.json(response))
    }

    pub fn delete(&self, path: &str, query: &[(&str, String)]) -> Result<(), ClientError> {
        self.sender.send(&self.request(Method::DELETE, path, query), |_| Ok(()))
    }

    pub(crate) fn request<'a>(
        &self,
        method: Method,
        path: &'a str,
        query: &[(&'a str, String)],
    ) -> ApiRequest<'a> {
        let mut request = ApiRequest::new(method, path, query);
        if let Some(workspace) = &self.workspace
            && !query.iter().any(|(name, _)| *name == "workspace")
        {
            request.query.push(("workspace", workspace.clone()));
        }
        request
    }

    fn json<T: DeserializeOwned>(&self, response: Response<Body>) -> Result<T, ureq::Error> {
        Ok(serde_json::from_slice(&self.read_escaped_body(response)?)?)
    }

    /// Returns bytes and not a `Value`, from which each type of answer would need a second reader.
    fn read_escaped_body(&self, response: Response<Body>) -> Result<Vec<u8>, ureq::Error> {
        let bytes = response.into_body().into_with_config().limit(RESPONSE_MAX_BYTES).read_to_vec()?;
        // JSON has no line break in a text without a backslash.
        let Some(escape) = self.escape.filter(|_| bytes.contains(&b'\\')) else {
            return Ok(bytes);
        };
        let mut value = serde_json::from_slice(&bytes)?;
        escape(&mut value);
        Ok(serde_json::to_vec(&value)?)
    }
}
