//! Implements discovery and the three grants: an authorization code with PKCE, a device code, and a refresh token.

use crate::error::{IdTokenFault, OidcError};
use crate::http::{IssuerHttp, form, is_protected};
use crate::id_token::IssuerKeys;
use crate::identity::{PersonClaims, choose_name, is_usable_name};
use crate::renewal;
use crate::settings::{ClientAuthentication, SignInSettings};
use data_encoding::{BASE64, BASE64URL_NOPAD, HEXLOWER};
use ring::digest::{SHA256, digest};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tidegate_os::url::is_loopback;

/// How long the issuer's keys are cached, and so the longest time for which a withdrawn key is still accepted.
const CACHE_TIME: Duration = Duration::from_mins(5);

/// A client for the OpenID Connect issuer that the controller's configuration names.
pub struct OidcIssuer {
    pub settings: SignInSettings,
    pub(crate) http: IssuerHttp,
    cache: Mutex<Option<Arc<IssuerDiscovery>>>,
}

struct IssuerDiscovery {
    metadata: IssuerMetadata,
    keys: IssuerKeys,
    fetched: Instant,
}

#[derive(Deserialize)]
struct IssuerMetadata {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
    device_authorization_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

/// The secrets of an authorization code flow, which are needed again when the browser returns from the issuer.
#[derive(Serialize, Deserialize)]
pub struct CodeFlow {
    pub state: String,
    nonce: String,
    verifier: String,
    redirect_uri: String,
}

/// The issuer's response to a device authorization request (RFC 8628).
#[derive(Deserialize)]
pub struct DeviceFlow {
    pub device_code: String,
    pub user_code: String,
    #[serde(alias = "verification_url")]
    pub verification_uri: String,
    /// Seconds between two polls.
    pub interval: Option<u64>,
}

/// A response from the token endpoint.
#[derive(Deserialize)]
pub struct IssuedTokens {
    access_token: String,
    id_token: Option<String>,
    /// The argument for [`OidcIssuer::refresh`]: the issuer's refresh token, together with the client that it belongs
    /// to.
    pub refresh_token: Option<String>,
    /// The public client that received the tokens, or `None` if the application itself did.
    #[serde(skip)]
    public_client: Option<String>,
}

/// Returns 256 random bits, as hexadecimal digits.
pub fn random_secret() -> String {
    HEXLOWER.encode(&rand::random::<[u8; 32]>())
}

fn compute_challenge(verifier: &str) -> String {
    BASE64URL_NOPAD.encode(digest(&SHA256, verifier.as_bytes()).as_ref())
}

impl OidcIssuer {
    pub fn new(settings: SignInSettings) -> OidcIssuer {
        OidcIssuer { http: IssuerHttp::new(&settings.issuer), settings, cache: Mutex::default() }
    }

    /// Starts an authorization code flow, and returns it with the URL of the issuer's sign-in page.
    pub fn begin_in_browser(&self, redirect_uri: String) -> Result<(CodeFlow, String), OidcError> {
        let flow = CodeFlow {
            state: random_secret(),
            nonce: random_secret(),
            verifier: random_secret(),
            redirect_uri,
        };
        let challenge = compute_challenge(&flow.verifier);
        let scope = self.settings.scope();
        let mut query: Vec<(&str, &str)> = vec![
            ("response_type", "code"),
            ("client_id", &self.settings.client_id),
            ("redirect_uri", &flow.redirect_uri),
            ("scope", &scope),
            ("state", &flow.state),
            ("nonce", &flow.nonce),
            ("code_challenge", &challenge),
            ("code_challenge_method", "S256"),
        ];
        query.extend(self.settings.parameters.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        let discovery = self.load_discovery()?;
        let page = &discovery.metadata.authorization_endpoint;
        let url = format!("{page}{}{}", if page.contains('?') { '&' } else { '?' }, form(&query));
        Ok((flow, url))
    }

    pub fn finish_in_browser(
        &self,
        flow: &CodeFlow,
        code: &str,
    ) -> Result<(PersonClaims, IssuedTokens), OidcError> {
        let tokens = self.grant(
            None,
            &[
                ("grant_type", "authorization_code"),
                ("code", code),
                ("redirect_uri", &flow.redirect_uri),
                ("code_verifier", &flow.verifier),
            ],
        )?;
        Ok((self.identify(&tokens, Some(&flow.nonce))?, tokens))
    }

    /// Starts a device flow. With a `verifier`, PKCE binds its code to that secret.
    pub fn begin_on_device(&self, verifier: Option<&str>) -> Result<DeviceFlow, OidcError> {
        let discovery = self.load_discovery()?;
        let url = discovery.metadata.device_authorization_endpoint.as_ref().ok_or(OidcError::NoDeviceFlow)?;
        let scope = self.settings.scope();
        let challenge = verifier.map(compute_challenge);
        let mut fields = vec![("scope", scope.as_str())];
        if let Some(challenge) = &challenge {
            fields.extend([("code_challenge", challenge.as_str()), ("code_challenge_method", "S256")]);
        }
        self.post(&discovery.metadata, url, self.settings.device_client_id.as_deref(), &fields)
    }

    /// Redeems `device_code`, and returns the person's claims and tokens. Fails with [`OidcError::Pending`] until the
    /// person has confirmed the code.
    pub fn finish_on_device(
        &self,
        device_code: &str,
        verifier: Option<&str>,
    ) -> Result<(PersonClaims, IssuedTokens), OidcError> {
        let kind = "urn:ietf:params:oauth:grant-type:device_code";
        let mut fields = vec![("grant_type", kind), ("device_code", device_code)];
        fields.extend(verifier.map(|verifier| ("code_verifier", verifier)));
        let tokens = self.grant(self.settings.device_client_id.as_deref(), &fields)?;
        Ok((self.identify(&tokens, None)?, tokens))
    }

    /// Exchanges `refresh_token` for new tokens.
    ///
    /// If the response has a new refresh token, the old one may no longer work. Store the new one even if
    /// [`OidcIssuer::fetch_current_groups`] fails.
    pub fn refresh(&self, refresh_token: &str) -> Result<IssuedTokens, OidcError> {
        let (public_client, token) = renewal::split(refresh_token);
        let scope = self.settings.scope();
        let fields = [("grant_type", "refresh_token"), ("refresh_token", token), ("scope", &scope)];
        // Entra ID returns an ID token only for the scope `openid`. Other issuers reject scopes that they did not grant
        // at sign-in, so retry without a scope.
        let refreshed = match self.grant(public_client, &fields) {
            Err(OidcError::BadParameter(_)) => self.grant(public_client, &fields[..2]),
            refreshed => refreshed,
        };
        match refreshed {
            // The token is the only parameter left that can be bad. This is how Dex reports a revoked or expired token.
            Err(OidcError::BadParameter(reason)) => Err(OidcError::Denied(reason)),
            refreshed => refreshed,
        }
    }

    /// Returns the groups of the person `subject` according to the refreshed `tokens`, which need not include an ID
    /// token. Returns `None` if the issuer sends no groups claim.
    pub fn fetch_current_groups(
        &self,
        subject: &str,
        tokens: &IssuedTokens,
    ) -> Result<Option<Vec<String>>, OidcError> {
        let person = match tokens.id_token {
            Some(_) => self.identify(tokens, None)?,
            None => self.fetch_user_info(tokens)?.ok_or(OidcError::NoIdToken)?,
        };
        if person.subject != subject {
            return Err(IdTokenFault::Subject.into());
        }
        Ok(person.groups)
    }

    /// Validates the ID token and returns the person's claims. Queries the UserInfo endpoint for claims that are
    /// missing from the token.
    fn identify(&self, tokens: &IssuedTokens, nonce: Option<&str>) -> Result<PersonClaims, OidcError> {
        let claims = self.validate(tokens)?;
        if nonce.is_some_and(|nonce| claims["nonce"] != nonce) {
            return Err(IdTokenFault::Nonce.into());
        }
        let mut person = PersonClaims::read(&claims, &self.settings)?;
        if (!person.name.as_deref().is_some_and(is_usable_name) || person.groups.is_none())
            && let Some(more) = self.fetch_user_info(tokens)?
        {
            if more.subject != person.subject {
                return Err(IdTokenFault::Subject.into());
            }
            person.name = choose_name(person.name, more.name);
            person.groups = person.groups.or(more.groups);
        }
        Ok(person)
    }

    fn validate(&self, tokens: &IssuedTokens) -> Result<Value, OidcError> {
        let id_token = tokens.id_token.as_deref().ok_or(OidcError::NoIdToken)?;
        let issuer = &self.settings.issuer;
        let client_id = tokens.public_client.as_ref().unwrap_or(&self.settings.client_id);
        match self.load_discovery()?.keys.validate(id_token, issuer, client_id) {
            // Fetch the keys again, because they may have been rotated. Tokens come directly from the issuer, so a
            // forged token cannot trigger this request.
            Err(IdTokenFault::Signature | IdTokenFault::Algorithm) => {
                Ok(self.discover()?.keys.validate(id_token, issuer, client_id)?)
            }
            verdict => Ok(verdict?),
        }
    }

    fn fetch_user_info(&self, tokens: &IssuedTokens) -> Result<Option<PersonClaims>, OidcError> {
        let discovery = self.load_discovery()?;
        let Some(url) = &discovery.metadata.userinfo_endpoint else { return Ok(None) };
        let claims: Value = self.http.get(url, Some(&tokens.access_token))?;
        PersonClaims::read(&claims, &self.settings).map(Some)
    }

    fn grant(&self, public_client: Option<&str>, fields: &[(&str, &str)]) -> Result<IssuedTokens, OidcError> {
        let discovery = self.load_discovery()?;
        let metadata = &discovery.metadata;
        let tokens: IssuedTokens = self.post(metadata, &metadata.token_endpoint, public_client, fields)?;
        Ok(IssuedTokens {
            refresh_token: tokens.refresh_token.as_deref().map(|token| renewal::join(public_client, token)),
            public_client: public_client.map(str::to_owned),
            ..tokens
        })
    }

    /// Posts the form `fields` to `url` with the application's credentials, or as `public_client` if that is given.
    fn post<T: DeserializeOwned>(
        &self,
        metadata: &IssuerMetadata,
        url: &str,
        public_client: Option<&str>,
        fields: &[(&str, &str)],
    ) -> Result<T, OidcError> {
        let client_id = public_client.unwrap_or(&self.settings.client_id);
        let secret = if public_client.is_some() { None } else { self.settings.read_client_secret()? };
        let methods = metadata.token_endpoint_auth_methods_supported.as_ref();
        let takes_basic = match self.settings.client_auth {
            Some(method) => method == ClientAuthentication::Basic,
            None => {
                methods.is_none_or(|methods| methods.iter().any(|method| method == "client_secret_basic"))
            }
        };
        let mut fields = fields.to_vec();
        let basic = secret.as_deref().filter(|_| takes_basic).map(|secret| {
            // OAuth form-encodes the client ID and the secret, so the only `=` is the separator between them.
            let pair = form(&[(client_id, secret)]).replace('=', ":");
            format!("Basic {}", BASE64.encode(pair.as_bytes()))
        });
        if basic.is_none() {
            fields.push(("client_id", client_id));
            fields.extend(secret.as_deref().map(|secret| ("client_secret", secret)));
        }
        self.http.post(url, basic, &fields)
    }

    /// Checks the issuer's metadata, and returns the number of signing keys that the issuer publishes.
    pub(crate) fn count_signing_keys(&self) -> Result<usize, OidcError> {
        Ok(self.load_discovery()?.keys.signing_keys().count())
    }

    pub(crate) fn discovery_url(&self) -> String {
        format!("{}/.well-known/openid-configuration", self.settings.issuer.trim_end_matches('/'))
    }

    fn load_discovery(&self) -> Result<Arc<IssuerDiscovery>, OidcError> {
        let cached = self.cache.lock().unwrap_or_else(PoisonError::into_inner).clone();
        cached.filter(|cached| cached.fetched.elapsed() < CACHE_TIME).map_or_else(|| self.discover(), Ok)
    }

    fn discover(&self) -> Result<Arc<IssuerDiscovery>, OidcError> {
        let metadata: IssuerMetadata = self.http.get(&self.discovery_url(), None)?;
        metadata.check(&self.settings.issuer)?;
        let keys = self.http.get(&metadata.jwks_uri, None)?;
        let discovery = Arc::new(IssuerDiscovery { metadata, keys, fetched: Instant::now() });
        *self.cache.lock().unwrap_or_else(PoisonError::into_inner) = Some(discovery.clone());
        Ok(discovery)
    }
}

impl IssuerMetadata {
    fn check(&self, issuer: &str) -> Result<(), OidcError> {
        if self.issuer != issuer {
            return Err(OidcError::OtherIssuer(format!("{:.300}", self.issuer)));
        }
        let required = [&self.authorization_endpoint, &self.token_endpoint, &self.jwks_uri];
        let mut urls =
            required.into_iter().chain(&self.userinfo_endpoint).chain(&self.device_authorization_endpoint);
        let is_safe = |url: &str| is_protected(url) && (url.starts_with("https://") || is_loopback(issuer));
        match urls.find(|url| !is_safe(url)) {
            Some(url) => Err(OidcError::PlainEndpoint(format!("{url:.300}"))),
            None => Ok(()),
        }
    }
}
