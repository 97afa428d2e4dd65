//! The `sign_in` table of a controller's configuration file.

use crate::error::InvalidSignInSetting;
use crate::http::is_protected;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use tidegate_os::url::is_loopback;
use tidegate_types::access::{AccessRole, GroupRights};
use tidegate_types::time::Millis;

/// The parameters of an authorization request on which its security depends.
const OWN_PARAMETERS: [&str; 9] = [
    "response_type",
    "response_mode",
    "client_id",
    "redirect_uri",
    "scope",
    "state",
    "nonce",
    "code_challenge",
    "code_challenge_method",
];

/// The OpenID Connect issuer at which people sign in.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SignInSettings {
    /// The issuer's URL, exactly as it appears in the issuer's tokens; required.
    pub issuer: String,
    /// The client ID of the application that is registered with the issuer; required.
    pub client_id: String,
    /// A file with the application's secret. Default: none, for a public client.
    pub client_secret_file: Option<PathBuf>,
    /// How the client secret is sent: `basic` in a header, or `post` in the form body. Default: `basic`, unless the
    /// issuer doesn't list it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_auth: Option<ClientAuthentication>,
    /// The ID of a public client for the device code flow, which uses no secret. It may equal `client_id`. Default: the
    /// application itself, with its secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub device_client_id: Option<String>,
    /// The text after "Sign in with" on the portal's button. Default: `your company's account`.
    pub label: Option<String>,
    /// The URLs at which people open the portal. The issuer may redirect only to these, and to loopback.
    #[serde(default)]
    pub portal_urls: Vec<String>,
    /// The local port on which `tidegate login` listens for the browser's redirect; 0 selects a free port.
    /// Default: 8769.
    pub login_port: Option<u16>,
    /// The scopes to request in addition to `openid`. Default: `profile`, `email` and `offline_access`.
    pub scopes: Option<Vec<String>>,
    /// Extra parameters for the authorization request, such as `prompt` or `access_type`.
    #[serde(default)]
    pub parameters: BTreeMap<String, String>,
    /// The claim that lists a person's groups. Use dots for nested claims. Default: `groups`.
    pub groups_claim: Option<String>,
    /// The claim from which a new user's name is derived. Default: `preferred_username`, or else `email`.
    pub name_claim: Option<String>,
    /// Seconds for which a sign-in stays valid after the issuer last confirmed it. Default: 43200.
    pub lifetime: Option<u64>,
    /// Seconds after which the leader renews a sign-in, and reads the person's groups again. Default: 900.
    pub renew_after: Option<u64>,
    /// The roles that are granted to the members of groups.
    #[serde(default)]
    pub roles: Vec<GroupRole>,
}

/// How the application's secret is sent to the issuer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClientAuthentication {
    Basic,
    Post,
}

/// A role that the members of a group have.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GroupRole {
    /// The group, exactly as the issuer names it; required.
    pub group: String,
    /// `reader`, `contributor`, `operator` or `owner`; required.
    pub role: AccessRole,
    /// The workspace in which the role applies. Default: the whole cluster.
    pub workspace: Option<String>,
    /// The [team](../operate/sign-in.md#teams) that the group's contributors belong to in that workspace.
    pub team: Option<String>,
}

impl SignInSettings {
    /// Returns an error if the settings cannot work. Sends no request, so a controller can start while the issuer is
    /// down.
    pub fn check(&self) -> Result<(), InvalidSignInSetting> {
        let mut urls =
            self.portal_urls.iter().map(|url| ("portal_urls", url)).chain([("issuer", &self.issuer)]);
        if let Some((key, url)) = urls.find(|(_, url)| !is_protected(url)) {
            return Err(InvalidSignInSetting::Url { key, url: url.clone() });
        }
        let renew_after = self.renew_after().0 / 1000;
        let lifetime = self.lifetime().0 / 1000;
        if !(1..lifetime).contains(&renew_after) {
            return Err(InvalidSignInSetting::Times { renew_after, lifetime });
        }
        if let Some(name) = self.parameters.keys().find(|name| OWN_PARAMETERS.contains(&name.as_str())) {
            return Err(InvalidSignInSetting::Parameter(name.clone()));
        }
        if self.roles.is_empty() {
            return Err(InvalidSignInSetting::NoRoles);
        }
        let mut with_team = self.roles.iter().filter(|row| row.team.is_some());
        if let Some(row) =
            with_team.find(|row| row.workspace.is_none() || row.role != AccessRole::Contributor)
        {
            return Err(InvalidSignInSetting::Team(row.group.clone()));
        }
        let groups: Vec<String> = self.roles.iter().map(|row| row.group.clone()).collect();
        self.rights_of(&groups).check_names().map_err(|refusal| InvalidSignInSetting::Name(refusal.into()))
    }

    /// Reads the client secret from its file, or returns `None` if no file is configured. The file is read for each
    /// request, so a new secret needs no restart.
    pub(crate) fn read_client_secret(&self) -> Result<Option<String>, InvalidSignInSetting> {
        let Some(path) = &self.client_secret_file else { return Ok(None) };
        let text = fs::read_to_string(path)
            .map_err(|cause| InvalidSignInSetting::Secret { path: path.clone(), cause })?;
        Ok(Some(text.trim().to_owned()))
    }

    /// Returns the rights that a member of `groups` has.
    pub fn rights_of(&self, groups: &[String]) -> GroupRights {
        let mut rights = GroupRights::default();
        for row in self.roles.iter().filter(|row| groups.contains(&row.group)) {
            rights.add(row.role, row.workspace.as_deref(), row.team.as_deref());
        }
        rights
    }

    /// Returns `true` if the issuer may redirect a browser, and with it a code, to `origin`.
    pub fn may_redirect_to(&self, origin: &str) -> bool {
        // Allow only plain characters, because browsers and libraries parse URLs with user information or backslashes
        // differently.
        let is_plain = |c: char| c.is_ascii_alphanumeric() || ".:[]".contains(c);
        let is_bare = origin.split_once("://").is_some_and(|(_, authority)| authority.chars().all(is_plain));
        (is_bare && is_protected(origin) && is_loopback(origin))
            || self.portal_urls.iter().any(|url| parse_origin(url).eq_ignore_ascii_case(origin))
    }

    /// Returns the origins to which the issuer redirects: those of the portal, and that of `tidegate login` if its port
    /// is fixed.
    pub(crate) fn list_origins(&self) -> Vec<String> {
        let login = (self.login_port() != 0).then(|| format!("http://localhost:{}", self.login_port()));
        self.portal_urls.iter().map(|url| parse_origin(url).to_owned()).chain(login).collect()
    }

    pub fn label(&self) -> &str {
        self.label.as_deref().unwrap_or("your company's account")
    }

    pub fn login_port(&self) -> u16 {
        self.login_port.unwrap_or(8769)
    }

    pub fn groups_claim(&self) -> &str {
        self.groups_claim.as_deref().unwrap_or("groups")
    }

    pub fn lifetime(&self) -> Millis {
        Millis::seconds(self.lifetime.unwrap_or(43_200))
    }

    pub fn renew_after(&self) -> Millis {
        Millis::seconds(self.renew_after.unwrap_or(900))
    }

    pub(crate) fn scope(&self) -> String {
        let Some(scopes) = &self.scopes else { return "openid profile email offline_access".to_owned() };
        let others = scopes.iter().map(String::as_str).filter(|scope| *scope != "openid");
        ["openid"].into_iter().chain(others).collect::<Vec<_>>().join(" ")
    }
}

/// Returns the origin of `url` as browsers write it: without a path, and without the default port of HTTPS.
fn parse_origin(url: &str) -> &str {
    // The path starts at the third slash, because the first two follow the scheme.
    let path_start = url.match_indices('/').nth(2).map_or(url.len(), |(position, _)| position);
    url[..path_start].trim_end_matches(":443")
}
