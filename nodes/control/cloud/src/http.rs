//! Sends HTTP requests to a cloud, with timeouts and size limits.

use crate::cloud::{CloudResult, refused, uncertain};
use serde_json::Value;
use std::time::Duration;
use tidegate_os::url::is_loopback;
use tidegate_scheduler::rental::{CallFailure, FailureKind};
use tidegate_scheduler::time::Millis;
use tidegate_transport::tls::web::{HttpsConnector, WebClient};
use ureq::http::{HeaderMap, Request};
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{ConnectProxyConnector, Connector, TcpConnector};
use ureq::{Agent, Proxy};

/// The address at which a VM of EC2 or Azure reaches its metadata service.
pub(crate) const METADATA: &str = "http://169.254.169.254";
/// The maximum size of a response body. A page of a price list has a few MiB.
const MAX_BYTES: u64 = 64 << 20;
/// The maximum number of pages in a listing. A longer listing counts as failed, never as complete.
pub(crate) const MAX_PAGES: usize = 1000;
/// How often a throttled page is requested again, and the longest pause before that.
const THROTTLED_REPEATS: usize = 4;
const LONGEST_PAUSE: Millis = Millis::seconds(60);

pub(crate) struct CloudResponse {
    pub(crate) status: u16,
    headers: HeaderMap,
    pub(crate) text: String,
}

impl CloudResponse {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    pub(crate) fn is_ok(&self) -> bool {
        (200..300).contains(&self.status)
    }

    pub(crate) fn json(&self) -> CloudResult<Value> {
        serde_json::from_str(&self.text).map_err(|error| uncertain(format!("the answer is no JSON: {error}")))
    }
}

pub(crate) struct CloudHttp {
    direct: Agent,
    /// The agent that uses the proxy in `HTTPS_PROXY`, if that is set.
    outside: Agent,
}

impl CloudHttp {
    pub(crate) fn new(timeout: Duration) -> CloudHttp {
        CloudHttp::with_tls(timeout, None)
    }

    pub(crate) fn with_tls(timeout: Duration, tls: Option<WebClient>) -> CloudHttp {
        let agent = |proxy| {
            let config = Agent::config_builder()
                .http_status_as_error(false)
                .timeout_global(Some(timeout))
                .proxy(proxy)
                .max_redirects(0)
                .user_agent(concat!("tidegate/", env!("CARGO_PKG_VERSION")));
            let plain = ().chain(ConnectProxyConnector::default()).chain(TcpConnector::default());
            let connector = plain.chain(HttpsConnector::with_client(tls.clone()));
            Agent::with_parts(config.build(), connector, DefaultResolver::default())
        };
        CloudHttp { direct: agent(None), outside: agent(Proxy::try_from_env()) }
    }

    pub(crate) fn send(
        &self,
        method: &str,
        url: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> CloudResult<CloudResponse> {
        // Keep the query string out of error messages, because it can contain a signature.
        let place = url.split('?').next().unwrap_or_default();
        let request = Request::builder().method(method).uri(url);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        let invalid = |error| refused(format!("cannot make a request for {place}: {error}"));
        let agent =
            if url.starts_with("https://") && !is_loopback(url) { &self.outside } else { &self.direct };
        let response = match method {
            "GET" | "DELETE" => agent.run(request.body(()).map_err(invalid)?),
            _ => agent.run(request.body(body).map_err(invalid)?),
        };
        let lost = |error| uncertain(format!("no answer from {place}: {error}"));
        let (head, mut body) = response.map_err(lost)?.into_parts();
        let bytes = body.with_config().limit(MAX_BYTES).read_to_vec().map_err(lost)?;
        Ok(CloudResponse {
            status: head.status.as_u16(),
            headers: head.headers,
            text: String::from_utf8_lossy(&bytes).into_owned(),
        })
    }

    /// Reads `path` from version 2 of EC2's metadata service. Returns `None` if there is no such entry.
    pub(crate) fn ec2_metadata(&self, base: &str, path: &str) -> CloudResult<Option<String>> {
        let lifetime = [("X-aws-ec2-metadata-token-ttl-seconds", "60")];
        let mut response = self.send("PUT", &format!("{base}/latest/api/token"), &lifetime, "")?;
        if response.is_ok() {
            let token = [("X-aws-ec2-metadata-token", response.text.trim())];
            response = self.send("GET", &format!("{base}/latest/meta-data/{path}"), &token, "")?;
        }
        match response.status {
            200 => Ok(Some(response.text)),
            404 => Ok(None),
            status => Err(refused(format!("the metadata service at {base} answers with status {status}"))),
        }
    }
}

/// Fetches one page of a long list, and repeats that after the delay that the cloud names if it is throttled, or else
/// after `pause`. Starting over would meet the same limit again.
pub(crate) fn repeat_if_throttled(
    pause: Millis,
    fetch: &dyn Fn() -> CloudResult<Value>,
) -> CloudResult<Value> {
    for _ in 0..THROTTLED_REPEATS {
        match fetch() {
            Err(CallFailure { kind: FailureKind::Throttled { wait }, .. }) => {
                std::thread::sleep(Duration::from_millis(wait.max(pause).min(LONGEST_PAUSE).0));
            }
            result => return result,
        }
    }
    fetch()
}

/// URL-encodes `pairs` as a form body or a query string.
pub(crate) fn form<K: AsRef<str>, V: AsRef<str>>(pairs: &[(K, V)]) -> String {
    let pairs: Vec<(&str, &str)> = pairs.iter().map(|(key, value)| (key.as_ref(), value.as_ref())).collect();
    serde_urlencoded::to_string(pairs).expect("pairs of strings can always be encoded")
}

/// Returns the items of a JSON array, or an empty slice for any other value.
pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Returns the text of a JSON string, or an empty string for any other value.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
