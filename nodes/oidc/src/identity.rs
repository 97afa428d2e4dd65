//! Reads a person's subject, name and groups from claims.

use crate::error::{IdTokenFault, OidcError};
use crate::settings::SignInSettings;
use serde_json::Value;

/// What the issuer says about a person.
pub struct PersonClaims {
    /// Identifies the person. Names and addresses can change, or pass to others.
    pub subject: String,
    pub name: Option<String>,
    /// `None` if the issuer has sent no such claim.
    pub groups: Option<Vec<String>>,
}

impl PersonClaims {
    pub(crate) fn read(claims: &Value, settings: &SignInSettings) -> Result<PersonClaims, OidcError> {
        let text = |name| claim(claims, name)?.as_str().filter(|text| !text.is_empty()).map(str::to_owned);
        let groups_claim = settings.groups_claim();
        let groups = match claim(claims, groups_claim) {
            Some(Value::Array(groups)) => {
                Some(groups.iter().filter_map(Value::as_str).map(str::to_owned).collect())
            }
            Some(Value::String(group)) => Some(vec![group.clone()]),
            _ if claims["_claim_names"].get(groups_claim).is_some() => {
                return Err(OidcError::GroupsElsewhere(groups_claim.to_owned()));
            }
            _ => None,
        };
        let name = match settings.name_claim.as_deref() {
            Some(name_claim) => text(name_claim),
            None => text("preferred_username").or_else(|| text("email")),
        };
        let subject = text("sub").ok_or_else(|| IdTokenFault::Missing("sub".to_owned()))?;
        Ok(PersonClaims { subject, name, groups })
    }
}

/// Tries `name` as one key before reading it as a dotted path, because some claims are named by URLs.
fn claim<'a>(claims: &'a Value, name: &str) -> Option<&'a Value> {
    claims.get(name).or_else(|| name.split('.').try_fold(claims, |outer, key| outer.get(key)))
}
