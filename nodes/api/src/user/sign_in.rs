//! Types for signing in at an OpenID Connect issuer.

use crate::times::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tidegate_scheduler::access::Person;
use utoipa::ToSchema;

/// The path to which the issuer redirects a browser, both in the portal and at the port of `tidegate login`.
pub const SIGN_IN_PATH: &str = "/signed-in";

/// How people can sign in besides with a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignInMethods {
    /// Absent if the server has no issuer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer: Option<IssuerView>,
}

/// What a client needs to know about the issuer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IssuerView {
    /// The text after "Sign in with" on the portal's button.
    pub label: String,
    /// The port of `localhost` at which a program waits for the browser; 0 is any.
    pub login_port: u16,
}

/// How a person wants to sign in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SignInBegin {
    /// The issuer sends the browser to `/signed-in` at this origin: loopback, or one of `sign_in.portal_urls`. If it is absent,
    /// the person enters a code on another device.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<String>,
    /// Whether the result is the key of a session in place of a token.
    #[serde(default)]
    pub session: bool,
}

/// A sign-in that has begun. Any controller can finish it within 15 minutes.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignInFlow {
    /// The secret that finishes the sign-in.
    pub flow: String,
    /// The issuer's page, which the person opens.
    pub url: String,
    /// With an origin: the value of `state` with which the browser must return.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    /// Without an origin: the code that the person enters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_code: Option<String>,
    /// Without an origin: the seconds to wait before each try to finish.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interval_s: Option<u64>,
}

/// The sign-in to finish.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SignInFinish {
    pub flow: String,
    /// The query with which the browser has returned, without the `?`.
    #[serde(default)]
    pub query: String,
}

/// Whether a sign-in is finished.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignInProgress {
    /// Absent until the person has entered the code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signed_in: Option<SignInView>,
    /// Whether the issuer asks for five more seconds between tries.
    pub slow_down: bool,
}

/// A finished sign-in.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignInView {
    pub user: String,
    /// The token, or the key of the session. Renewals do not change it.
    pub token: String,
    /// Whether the issuer has allowed renewals.
    pub renewable: bool,
    /// When the person must sign in again at the latest.
    pub ends_at: Timestamp,
}

/// Who a user is at the issuer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PersonView {
    pub issuer: String,
    pub subject: String,
    /// The person's teams, by workspace. The first is the default.
    pub teams: BTreeMap<String, Vec<String>>,
}

impl PersonView {
    pub(super) fn of(Person { id, teams }: &Person) -> PersonView {
        PersonView { issuer: id.issuer.clone(), subject: id.subject.clone(), teams: teams.clone() }
    }
}
