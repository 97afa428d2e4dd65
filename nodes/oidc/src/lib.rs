//! The client of an OpenID Connect issuer. It finds out who a person is, and which roles that person's groups give.
//!
//! All calls block, and nothing is stored. The gateway signs people in with it, and a reconciler renews their sign-ins.

mod check;
mod error;
mod http;
mod id_token;
mod identity;
mod issuer;
mod renewal;
mod settings;
mod signatures;

pub use check::{IssuerFinding, IssuerVerdict, check_issuer};
pub use error::{IdTokenFault, InvalidSignInSetting, OidcError};
pub use id_token::IssuerKeys;
pub use identity::PersonClaims;
pub use issuer::{CodeFlow, DeviceFlow, IssuedTokens, OidcIssuer, random_secret};
pub use settings::{ClientAuthentication, GroupRole, SignInSettings};
