//! The header `Idempotency-Key`, which makes it safe to send a change again.

use crate::caller::Caller;
use crate::problem::{ApiError, bad_request, internal, stopping};
use actix_web::dev::Payload;
use actix_web::http::Method;
use actix_web::http::header::{HeaderMap, HeaderName, HeaderValue};
use actix_web::{FromRequest, HttpMessage, HttpRequest};
use futures_util::future::LocalBoxFuture;
use tidegate_controller::Controller;
use tidegate_scheduler::State;
use tidegate_scheduler::access::SERVER_USER;
use tidegate_scheduler::ids::RequestKey;
use tidegate_scheduler::state::idempotency_keys::tag_for_submission;
use tidegate_store::Digest;

pub(crate) const HEADER: HeaderName = HeaderName::from_static("idempotency-key");
/// Description of the header in `/openapi.json`.
pub(crate) const DESCRIPTION: &str = "A unique key of 1 to 255 visible ASCII characters. A request that is sent again with \
     the same key within 24 hours is executed once and gets the same answer. A different request of the same user with that key is \
     refused (422). If the header is absent, the server generates a key, so that it can repeat the request itself when \
     the leader changes. A submission is identified by the run's name; without a name, one is derived from the key.";
/// The description of the header for requests that ignore it.
pub(crate) const IGNORED: &str = "Accepted and ignored: the request does the same when it is sent again";
/// The paths of requests that are idempotent by themselves, and so ignore the key.
pub(crate) const IGNORED_BY: [&str; 42] = [
    "/api/v1/providers/{name}/delete-vms",
    "/api/v1/authority/end-renewal",
    "/api/v1/authority/renew",
    "/api/v1/backup",
    "/api/v1/backup:confirm",
    "/api/v1/blobs/{digest}",
    "/api/v1/blobs/{digest}/upload",
    "/api/v1/blobs:missing",
    "/api/v1/blobs:read",
    "/api/v1/certificates",
    "/api/v1/controllers/{id}/lead",
    "/api/v1/data-files",
    "/api/v1/drain",
    "/api/v1/endpoints/{name}/keys",
    "/api/v1/folders",
    "/api/v1/home",
    "/api/v1/home/files",
    "/api/v1/home:checkout",
    "/api/v1/job-numbers",
    "/api/v1/notifications",
    "/api/v1/policy/dry-run",
    "/api/v1/pools/{name}/directory-check",
    "/api/v1/resume",
    "/api/v1/runs/{name}/browser-links",
    "/api/v1/runs/{name}/lend",
    "/api/v1/session-code",
    "/api/v1/sessions",
    "/api/v1/sessions:close",
    "/api/v1/sessions:code",
    "/api/v1/sessions:redeem",
    "/api/v1/shells",
    "/api/v1/sign-in:begin",
    "/api/v1/sign-in:finish",
    "/api/v1/tickets",
    "/api/v1/take-over",
    "/api/v1/tracked-runs/{name}",
    "/api/v1/tracked-runs/{name}/move",
    "/api/v1/users/{name}/limit",
    "/api/v1/users/{name}/role",
    "/api/v1/users/{name}/unix-user",
    "/api/v1/values:seal",
    "/api/v1/webhooks/{name}/test",
];
/// The maximum length of a key, in characters.
pub(crate) const MAX_LENGTH: usize = 255;

/// Returns the description of the header for the requests of `path`. A dry run of a `PUT` changes nothing, so it
/// ignores the key.
pub(crate) fn description(path: &str) -> &'static str {
    if IGNORED_BY.contains(&path) || path.ends_with("{name}/dry-run") { IGNORED } else { DESCRIPTION }
}

/// The idempotency key of the current request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IdempotencyKey(RequestKey);

impl IdempotencyKey {
    fn of(text: &[u8]) -> IdempotencyKey {
        let mut key = [0; 16];
        key.copy_from_slice(&Digest::of(text).as_bytes()[..16]);
        IdempotencyKey(RequestKey(key))
    }

    /// Derives a key that is specific to `user`, which is empty for requests without a user.
    fn scope_to_user(self, user: &str, state: &State) -> IdempotencyKey {
        // Include the creation time, so that a new user with the name of a deleted user gets different keys.
        let created = state.users().account(user).map_or(0, |user| user.created.0);
        IdempotencyKey::of(&[format!("{user} {created} ").as_bytes(), &self.0.0[..]].concat())
    }

    /// Returns the key in the form that the core uses.
    pub(crate) fn request(self) -> RequestKey {
        self.0
    }

    /// Derives a key that is specific to `action`. If the core has an outcome for it, the request is a repeat of that action.
    pub(crate) fn about(self, action: &str) -> IdempotencyKey {
        IdempotencyKey::of(&[&self.0.0[..], action.as_bytes()].concat())
    }

    /// Derives the key for the command at `position`, for a request that consists of several commands.
    pub(crate) fn part(self, position: usize) -> IdempotencyKey {
        match position {
            0 => self,
            _ => IdempotencyKey::of(&[&self.0.0[..], &(position as u64).to_be_bytes()].concat()),
        }
    }

    /// Derives a key under which the core queues at most one run, whatever its name.
    pub(crate) fn for_submission(self) -> IdempotencyKey {
        IdempotencyKey(tag_for_submission(self.0))
    }

    /// Derives a name for the unnamed run at `position` in the request. The same key always gives the same names.
    pub(crate) fn run_name(self, position: usize) -> String {
        let mut seed = self.0.0.to_vec();
        seed.extend((position as u64).to_be_bytes());
        tidegate_api::name_from_seed(Digest::of(&seed).as_bytes())
    }
}

/// Returns `true` if requests with `method` change the cluster.
pub(crate) fn is_change(method: &Method) -> bool {
    ![Method::GET, Method::HEAD, Method::OPTIONS, Method::TRACE].contains(method)
}

/// Validates the key of a changing request, or generates one.
pub(crate) fn ensure(method: &Method, headers: &mut HeaderMap) -> Result<(), ApiError> {
    if is_change(method) && read(headers)?.is_none() {
        let made = format!("{:032x}", rand::random::<u128>());
        headers.insert(HEADER, HeaderValue::from_str(&made).map_err(internal)?);
    }
    Ok(())
}

fn read(headers: &HeaderMap) -> Result<Option<IdempotencyKey>, ApiError> {
    let mut values = headers.get_all(&HEADER);
    let (Some(value), second) = (values.next(), values.next()) else { return Ok(None) };
    if second.is_some() {
        return Err(bad_request(format!("the header `{HEADER}` is given twice; send it once")));
    }
    let text = value.as_bytes();
    if text.is_empty() || text.len() > MAX_LENGTH || !text.iter().all(u8::is_ascii_graphic) {
        return Err(bad_request(format!(
            "the header `{HEADER}` must have 1 to {MAX_LENGTH} visible ASCII characters"
        )));
    }
    Ok(Some(IdempotencyKey::of(text)))
}

impl FromRequest for IdempotencyKey {
    type Error = ApiError;
    type Future = LocalBoxFuture<'static, Result<IdempotencyKey, ApiError>>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        let key = read(request.headers());
        let user = request.extensions().get::<Caller>().map(|caller| caller.user().to_owned());
        let controller = request.app_data::<Controller>().cloned();
        Box::pin(async move {
            let missing = || internal("a changing request reached its handler without an idempotency key");
            let (key, controller) = key?.zip(controller).ok_or_else(missing)?;
            match user.unwrap_or_default() {
                // The keys of `admin` are not mixed with the user's name, so they stay the same across an upgrade.
                user if user == SERVER_USER => Ok(key),
                user => controller
                    .read(move |core| key.scope_to_user(&user, core.state()))
                    .await
                    .map_err(stopping),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(values: &[&str]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        values.iter().for_each(|value| headers.append(HEADER, HeaderValue::from_str(value).unwrap()));
        headers
    }

    #[test]
    fn a_write_request_keeps_its_idempotency_key_or_gets_a_new_one() {
        let mut given = headers(&["mine"]);
        ensure(&Method::POST, &mut given).unwrap();
        assert_eq!(read(&given).unwrap(), Some(IdempotencyKey::of(b"mine")));
        let mut one = headers(&[]);
        let mut two = headers(&[]);
        for headers in [&mut one, &mut two] {
            ensure(&Method::DELETE, headers).unwrap();
        }
        assert!(read(&one).unwrap().is_some() && read(&one).unwrap() != read(&two).unwrap());
        let mut request_headers = headers(&[]);
        ensure(&Method::GET, &mut request_headers).unwrap();
        assert_eq!(read(&request_headers).unwrap(), None);
    }

    #[test]
    fn invalid_idempotency_keys_are_refused() {
        for wrong in [&["a", "b"][..], &[""], &["a b"], &["a\tb"], &["x".repeat(256).as_str()]] {
            assert_eq!(ensure(&Method::PUT, &mut headers(wrong)).unwrap_err().status, 400, "{wrong:?}");
        }
        assert!(ensure(&Method::PUT, &mut headers(&["x".repeat(255).as_str()])).is_ok());
    }

    #[test]
    fn an_idempotency_key_always_yields_the_same_run_names() {
        let one = IdempotencyKey::of(b"one");
        let two = IdempotencyKey::of(b"two");
        assert_eq!(one.run_name(0), IdempotencyKey::of(b"one").run_name(0));
        assert!(one.run_name(0) != one.run_name(1) && one.run_name(0) != two.run_name(0));
    }
}
