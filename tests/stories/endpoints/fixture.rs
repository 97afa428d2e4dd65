//! An endpoint `e` whose script does what each request tells it, and a caller.

use anyhow::Result;
use serde_json::Value;
use std::net::SocketAddr;
use tidegate_tests::{TestCluster, TestHome};
use ureq::http::Response;

const SCRIPT: &str = r#"
import os, socket, time
from azureml.contrib.services.aml_request import rawhttp

calls = 0

def init():
    if os.environ["COLOUR"] == "broken":
        raise ValueError("no such colour")

def wait(path):
    open(path + ".pid", "w").write(str(os.getpid()))
    while not os.path.exists(path):
        time.sleep(0.01)

def lines(order):
    yield "first\n"
    wait(order["stream"])
    assert "breaks" not in order
    yield "last\n"

def hang_up():
    for fd in os.listdir("/proc/self/fd"):
        try:
            socket.fromfd(int(fd), socket.AF_INET, socket.SOCK_STREAM).shutdown(socket.SHUT_RDWR)
        except OSError:
            continue
    while True:
        time.sleep(1)

@rawhttp
def run(request):
    global calls
    calls, order = calls + 1, request.get_json()
    if "stream" in order:
        return lines(order)
    if "hang_up" in order:
        hang_up()
    if "until" in order:
        wait(order["until"])
    of_run = {"colour": os.environ["COLOUR"], "pid": os.getpid(), "node": os.environ["TIDEGATE_NODE"]}
    return {**of_run, "calls": calls, "authorization": request.headers.get("Authorization")}
"#;

/// Writes the file of a deployment, and returns its path.
pub(super) fn deployment(home: &TestHome, name: &str, colour: &str, more: &str) -> Result<String> {
    home.write("src/score.py", SCRIPT)?;
    let keys = format!(
        "name: {name}\nendpoint_name: e\ncode_configuration: {{code: src, scoring_script: score.py}}\n\
         environment_variables: {{COLOUR: {colour}}}\ncompute: four\n{more}"
    );
    Ok(home.write(&format!("{name}.yml"), keys)?.display().to_string())
}

pub(super) const POOL: &str = "{name: four, type: amlcompute, size: Standard_D4s_v3, max_instances: 2}";

/// Applies the pool, the endpoint and its deployment `blue` at once.
pub(super) fn deploy(cluster: &TestCluster, more: &str) -> Result<EndpointCaller> {
    let files = [
        deployment(cluster.home(), "blue", "blue", more)?,
        cluster.job("{name: e, auth_mode: key}")?,
        cluster.job(POOL)?,
    ];
    cluster.tidegate(["apply", &files[0], &files[1], &files[2]])?.succeeded()?;
    cluster.tidegate(["deployment", "wait", "e.blue"])?.succeeded()?;
    Ok(EndpointCaller::new(
        cluster.address(),
        cluster.tidegate(["endpoint", "key", "e"])?.succeeded()?.stdout.trim(),
    ))
}

pub(super) struct EndpointCaller {
    agent: ureq::Agent,
    url: String,
    key: String,
}

#[derive(Debug)]
pub(super) struct ModelResponse {
    pub(super) status: u16,
    pub(super) deployment: String,
    pub(super) body: Value,
}

impl EndpointCaller {
    pub(super) fn new(address: SocketAddr, key: &str) -> EndpointCaller {
        let agent = ureq::Agent::config_builder().proxy(None).http_status_as_error(false).build().into();
        EndpointCaller { agent, url: format!("http://{address}/serve/default/e/score"), key: key.to_owned() }
    }

    pub(super) fn send(&self, body: &Value) -> Result<Response<ureq::Body>> {
        Ok(self
            .agent
            .post(&self.url)
            .header("authorization", format!("Bearer {}", self.key))
            .send_json(body)?)
    }

    pub(super) fn call(&self, body: Value) -> Result<ModelResponse> {
        let mut response = self.send(&body)?;
        let named =
            response.headers().get("azureml-model-deployment").map(|name| name.to_str()).transpose()?;
        let status = response.status().as_u16();
        let deployment = named.unwrap_or_default().to_owned();
        Ok(ModelResponse { status, deployment, body: response.body_mut().read_json()? })
    }
}
