//! A persistent HTTP connection to a server.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde_json::Value;
use ureq::Agent;

/// The longest duration of a request; longer than the server's longest wait.
const TIMEOUT: Duration = Duration::from_secs(330);

/// An HTTP client that reuses one connection.
#[derive(Debug, Clone)]
pub(crate) struct Connection {
    agent: Agent,
    base: String,
    token: String,
}

impl Connection {
    pub(crate) fn new(server: &str, token: &str) -> Connection {
        let config = Agent::config_builder()
            .http_status_as_error(false)
            .max_idle_connections_per_host(1)
            .timeout_global(Some(TIMEOUT));
        Connection {
            agent: config.build().into(),
            base: format!("{server}/api/v1"),
            token: format!("Bearer {token}"),
        }
    }

    /// The same, with paths below MLflow's API.
    pub(crate) fn for_mlflow(self) -> Connection {
        Connection { base: self.base.replace("/api/v1", "/api/2.0/mlflow"), ..self }
    }

    pub(crate) fn get(&self, path: &str) -> Result<Value> {
        let response =
            self.agent.get(format!("{}{path}", self.base)).header("Authorization", &self.token).call();
        read(path, response)
    }

    pub(crate) fn post(&self, path: &str, body: &Value) -> Result<Value> {
        let request = self.agent.post(format!("{}{path}", self.base)).header("Authorization", &self.token);
        read(path, request.send_json(body))
    }

    pub(crate) fn put(&self, path: &str, body: &Value) -> Result<Value> {
        let request = self.agent.put(format!("{}{path}", self.base)).header("Authorization", &self.token);
        read(path, request.send_json(body))
    }

    /// Waits until a run has ended, and returns its status.
    pub(crate) fn wait_for_end(&self, run: &str) -> Result<Value> {
        loop {
            let status = self.get(&format!("/runs/{run}/wait?until=ended&timeout_s=300"))?;
            if matches!(status["state"].as_str(), Some("Completed" | "Failed" | "Canceled")) {
                return Ok(status);
            }
        }
    }
}

fn read(path: &str, response: Result<ureq::http::Response<ureq::Body>, ureq::Error>) -> Result<Value> {
    let mut response = response.with_context(|| format!("no response to {path}"))?;
    // Responses to batches can have a few MiB.
    let body = response.body_mut().with_config().limit(64 << 20).read_to_vec()?;
    if !response.status().is_success() {
        bail!("{path} returned {}: {}", response.status(), String::from_utf8_lossy(&body));
    }
    if body.is_empty() {
        return Ok(Value::Null);
    }
    serde_json::from_slice(&body).with_context(|| format!("{path} did not return JSON"))
}
