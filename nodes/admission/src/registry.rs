//! Asks a registry of container images what a tag means now, by the OCI distribution protocol.

use std::sync::Arc;
use std::time::Duration;
use tidegate_spec::ImageName;
use tidegate_store::Digest;
use tidegate_transport::tls::web::{HttpsConnector, WebTrust};
use tidegate_wire::bulk::SecretText;
use ureq::http::uri::InvalidUri;
use ureq::http::{Response, Uri};
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{ConnectProxyConnector, Connector, TcpConnector};
use ureq::{Agent, Body, Proxy};

/// A submission waits this long for each answer.
const TIMEOUT: Duration = Duration::from_secs(5);
const MAX_TOKEN_BYTES: u64 = 64 << 10;
/// Lists come first: their digest is the same for all kinds of processors.
const MANIFESTS: &str = "application/vnd.oci.image.index.v1+json, application/vnd.docker.distribution.manifest.list.v2+json, \
                         application/vnd.oci.image.manifest.v1+json, application/vnd.docker.distribution.manifest.v2+json";

#[derive(Debug, Clone)]
pub(crate) enum TagAnswer {
    Digest(String),
    Absent,
    /// The registry wants a login, or another one. Many say so also of images that do not exist.
    Refused,
    /// There is no answer, for this reason.
    Unknown(Arc<RegistryError>),
}

/// Why a registry has not said what a tag means.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RegistryError {
    #[error("the name is invalid: {0}")]
    Name(#[from] InvalidUri),
    #[error(transparent)]
    Request(#[from] ureq::Error),
    #[error("it names no digest")]
    NoDigest,
    #[error("it answers with status {0}")]
    Status(u16),
    #[error("it names no valid address for tokens")]
    IssuerAddress,
    #[error("its tokens come from an address that may not be asked")]
    IssuerForbidden,
    #[error("the issuer of its tokens answers with status {0}")]
    IssuerStatus(u16),
    #[error("the issuer of its tokens answers in an unknown form")]
    IssuerAnswer,
}

/// One question to a registry.
pub(crate) struct TagQuestion {
    pub(crate) image: ImageName,
    /// `USER:PASSWORD` of the workspace.
    pub(crate) login: Option<SecretText>,
    /// Whether the registry may name another host that issues its tokens.
    pub(crate) may_ask_outside: bool,
}

impl TagQuestion {
    /// Blocks until the registry has answered.
    pub(crate) fn ask(&self) -> TagAnswer {
        let answer = match self.ask_by("https") {
            // A login is sent without encryption only within this machine.
            Err(_) if self.image.is_on_loopback() => self.ask_by("http"),
            answer => answer,
        };
        answer.unwrap_or_else(|error| TagAnswer::Unknown(error.into()))
    }

    fn ask_by(&self, scheme: &str) -> Result<TagAnswer, RegistryError> {
        let ImageName { registry, repository, tag, .. } = &self.image;
        let host = if registry == "docker.io" { "registry-1.docker.io" } else { registry };
        let manifest = format!("{scheme}://{host}/v2/{repository}/manifests/{tag}");
        let manifest: Uri = manifest.parse()?;
        let agent = self.agent();
        let head = |authorization: Option<String>| {
            let request = agent.head(&manifest).header("Accept", MANIFESTS);
            let request = authorization
                .into_iter()
                .fold(request, |request, value| request.header("Authorization", value));
            request.call()
        };
        let mut response = head(None)?;
        if response.status() == 401 {
            let challenge = header(&response, "WWW-Authenticate");
            let authorization = match parameter(challenge, "realm").filter(|_| is_bearer(challenge)) {
                Some(realm) => self.token(&agent, &manifest, realm, parameter(challenge, "service"))?,
                None => self.basic(),
            };
            if authorization.is_some() {
                response = head(authorization)?;
            }
        }
        let digest = header(&response, "Docker-Content-Digest");
        match response.status().as_u16() {
            200 if digest.replacen(':', "-", 1).parse::<Digest>().is_ok() => {
                Ok(TagAnswer::Digest(digest.to_owned()))
            }
            200 => Ok(TagAnswer::Unknown(RegistryError::NoDigest.into())),
            404 => Ok(TagAnswer::Absent),
            401 | 403 => Ok(TagAnswer::Refused),
            status => Ok(TagAnswer::Unknown(RegistryError::Status(status).into())),
        }
    }

    /// The authorization with a token of the registry's issuer. `None` if the issuer refuses.
    fn token(
        &self,
        agent: &Agent,
        manifest: &Uri,
        realm: &str,
        service: Option<&str>,
    ) -> Result<Option<String>, RegistryError> {
        let issuer: Uri = realm.parse().map_err(|_| RegistryError::IssuerAddress)?;
        let is_same = issuer.host() == manifest.host() && issuer.scheme() == manifest.scheme();
        let is_allowed = self.may_ask_outside && issuer.scheme_str() == Some("https");
        if !is_same && !is_allowed {
            return Err(RegistryError::IssuerForbidden);
        }
        let request = agent.get(issuer).query("scope", format!("repository:{}:pull", self.image.repository));
        let request = request.query_pairs(service.map(|service| ("service", service)));
        let request =
            self.basic().into_iter().fold(request, |request, value| request.header("Authorization", value));
        let mut response = request.call()?;
        match response.status().as_u16() {
            200 => {}
            401 | 403 => return Ok(None),
            status => return Err(RegistryError::IssuerStatus(status)),
        }
        let body = response.body_mut().with_config().limit(MAX_TOKEN_BYTES).read_json::<serde_json::Value>();
        let body = body.map_err(|_| RegistryError::IssuerAnswer)?;
        let token = body["token"].as_str().or_else(|| body["access_token"].as_str());
        Ok(token.map(|token| format!("Bearer {token}")))
    }

    fn basic(&self) -> Option<String> {
        let SecretText(login) = self.login.as_ref()?;
        Some(format!("Basic {}", data_encoding::BASE64.encode(login.trim().as_bytes())))
    }

    fn agent(&self) -> Agent {
        let config = Agent::config_builder()
            .http_status_as_error(false)
            .timeout_global(Some(TIMEOUT))
            .proxy(Proxy::try_from_env().filter(|_| !self.image.is_on_loopback()))
            .max_redirects(0)
            .user_agent(concat!("tidegate/", env!("CARGO_PKG_VERSION")));
        let plain = ().chain(ConnectProxyConnector::default()).chain(TcpConnector::default());
        let connector = plain.chain(HttpsConnector::new(WebTrust::System, Arc::new(|_| {})));
        Agent::with_parts(config.build(), connector, DefaultResolver::default())
    }
}

fn header<'a>(response: &'a Response<Body>, name: &str) -> &'a str {
    response.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn is_bearer(challenge: &str) -> bool {
    challenge.split(' ').next().is_some_and(|kind| kind.eq_ignore_ascii_case("bearer"))
}

/// The value of `name="value"` in a challenge.
fn parameter<'a>(challenge: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = challenge.split_once(&format!("{name}=\""))?;
    Some(rest.split_once('"')?.0)
}

#[cfg(test)]
#[path = "registry_tests.rs"]
mod tests;
