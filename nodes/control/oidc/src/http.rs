//! Sends requests to the issuer, with a timeout and a size limit. Redirects are not followed.

use crate::error::OidcError;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::time::Duration;
use tidegate_os::url::is_loopback;
use tidegate_transport::tls::web::HttpsConnector;
use ureq::http::{Response, Uri};
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{ConnectProxyConnector, Connector, TcpConnector};
use ureq::{Agent, Body, Proxy};

const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_BYTES: u64 = 1 << 20;

pub(crate) struct IssuerHttp(Agent);

/// An OAuth error response.
#[derive(Deserialize)]
struct OauthRefusal {
    error: String,
    error_description: Option<String>,
}

impl IssuerHttp {
    pub(crate) fn new(issuer: &str) -> IssuerHttp {
        let config = Agent::config_builder()
            .http_status_as_error(false)
            .timeout_global(Some(TIMEOUT))
            .proxy(Proxy::try_from_env().filter(|_| !is_loopback(issuer)))
            .max_redirects(0)
            // Do not pool connections. An authorization code works only once, so its request cannot be retried if an
            // idle connection turns out to be closed.
            .max_idle_connections(0)
            .accept("application/json")
            .user_agent(concat!("tidegate/", env!("CARGO_PKG_VERSION")));
        let plain = ().chain(ConnectProxyConnector::default()).chain(TcpConnector::default());
        let connector = plain.chain(HttpsConnector::with_client(None));
        IssuerHttp(Agent::with_parts(config.build(), connector, DefaultResolver::default()))
    }

    pub(crate) fn get<T: DeserializeOwned>(&self, url: &str, bearer: Option<&str>) -> Result<T, OidcError> {
        let mut request = self.0.get(url);
        if let Some(token) = bearer {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        parse(url, &read_body(url, request.call())?)
    }

    /// Requests a page as a browser would. Returns the response's status and its redirect location, if any.
    pub(crate) fn visit(&self, url: &str) -> Result<(u16, Option<String>), OidcError> {
        let response = self.0.get(url).header("accept", "text/html").call().map_err(|cause| {
            let page = url.split('?').next().unwrap_or(url);
            OidcError::Unreachable { url: page.to_owned(), cause: Box::new(cause) }
        })?;
        let location = response.headers().get("location").and_then(|value| value.to_str().ok());
        Ok((response.status().as_u16(), location.map(str::to_owned)))
    }

    pub(crate) fn post<T: DeserializeOwned>(
        &self,
        url: &str,
        authorization: Option<String>,
        fields: &[(&str, &str)],
    ) -> Result<T, OidcError> {
        let mut request = self.0.post(url).content_type("application/x-www-form-urlencoded");
        if let Some(authorization) = authorization {
            request = request.header("authorization", authorization);
        }
        parse(url, &read_body(url, request.send(form(fields)))?)
    }
}

/// Parses the JSON `body` of a response from `url`. Discards the parser's error message, because it could quote a
/// token.
fn parse<T: DeserializeOwned>(url: &str, body: &[u8]) -> Result<T, OidcError> {
    serde_json::from_slice(body).map_err(|_| OidcError::Unreadable(url.to_owned()))
}

fn read_body(url: &str, response: Result<Response<Body>, ureq::Error>) -> Result<Vec<u8>, OidcError> {
    let unreachable = |cause| OidcError::Unreachable { url: url.to_owned(), cause: Box::new(cause) };
    let (head, mut body) = response.map_err(unreachable)?.into_parts();
    let bytes = body.with_config().limit(MAX_BYTES).read_to_vec().map_err(unreachable)?;
    if head.status.is_success() {
        return Ok(bytes);
    }
    match serde_json::from_slice::<OauthRefusal>(&bytes).map(OauthRefusal::into_error) {
        Ok(pending @ OidcError::Pending { .. }) => Err(pending),
        // A rate limit is not a refusal of the user, whichever error code comes with it.
        Ok(refusal) if head.status.is_client_error() && head.status != 429 => Err(refusal),
        _ => Err(OidcError::Status { url: url.to_owned(), status: head.status.as_u16() }),
    }
}

impl OauthRefusal {
    fn into_error(self) -> OidcError {
        let OauthRefusal { error: code, error_description } = self;
        let detail = error_description.map(|text| format!(": {text:.300}")).unwrap_or_default();
        let reason = format!("{code:.100}{detail}").replace(char::is_control, " ");
        match code.as_str() {
            "authorization_pending" => OidcError::Pending { slow_down: false },
            "slow_down" => OidcError::Pending { slow_down: true },
            "invalid_grant"
            | "access_denied"
            | "expired_token"
            | "authorization_declined"
            | "interaction_required"
            | "login_required"
            | "consent_required"
            | "mfa_required" => OidcError::Denied(reason),
            "invalid_request" | "invalid_scope" => OidcError::BadParameter(reason),
            _ => OidcError::BadClient(reason),
        }
    }
}

/// Encodes fields for a form body or a query string.
pub(crate) fn form(fields: &[(&str, &str)]) -> String {
    serde_urlencoded::to_string(fields).expect("pairs of strings can always be encoded")
}

/// Returns `true` if requests to `url` are encrypted, or stay on this machine.
pub(crate) fn is_protected(url: &str) -> bool {
    (url.starts_with("https://") && url.parse::<Uri>().is_ok())
        || (url.starts_with("http://") && is_loopback(url))
}
