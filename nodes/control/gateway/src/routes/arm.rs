//! The code that the routes of Azure Resource Manager (ARM) share: their entries in the route table, and the format of
//! their errors.
//!
//! An ARM handler only translates. It changes the cluster through the routes of `/api/v1`, so their roles, limits and
//! auditing apply.

mod call;

pub(crate) use call::{ArmCall, origin};
pub(crate) use tidegate_os::url::escape;

use super::table::{Dialect, Route};
use crate::guard::RouteNeed;
use crate::problem::{self, ApiError, ApiResult};
use actix_web::http::Method;
use actix_web::http::header::{HeaderName, HeaderValue};
use actix_web::{FromRequest, Handler, HttpResponse, Responder, web};
use serde_json::{Value, json};
use tidegate_api::Problem;

/// Creates an ARM route for the full path `template`. The role is checked in the workspace that follows
/// `/providers/NAME/workspaces/`.
pub(crate) fn route<F, Args>(method: Method, template: &str, need: RouteNeed, handler: F) -> Route
where
    F: Handler<Args> + Send + Sync,
    Args: FromRequest + 'static,
    F::Output: Responder + 'static,
{
    let handler = Box::new(move || web::to(handler.clone()));
    Route::foreign(Dialect::Azure, method, template.to_owned(), need, false, handler)
}

/// Returns the part of `path` that starts with the subscription id, or `None` if it is not an ARM path. Azure ML's
/// other services put their name and version before ARM's path.
fn below_subscriptions(path: &str) -> Option<&str> {
    let (before, rest) = path.split_once("/subscriptions/")?;
    let is_service =
        (before.ends_with("/v1.0") || before.starts_with("/mferp/")) && before.matches('/').count() == 2;
    (before.is_empty() || is_service).then_some(rest)
}

pub(crate) fn is_path(path: &str) -> bool {
    below_subscriptions(path).is_some() || path.starts_with("/providers/")
}

/// Returns the workspace that an ARM path names, if any. The subscription and the resource group may be anything.
pub(crate) fn workspace(path: &str) -> Option<&str> {
    let mut segments = below_subscriptions(path)?.split('/');
    segments.nth(5).filter(|kind| *kind == "workspaces").and(segments.next())
}

/// Responds with status 200 and `value` as JSON.
pub(crate) fn ok(value: Value) -> ApiResult {
    Ok(HttpResponse::Ok().json(value))
}

/// Converts a 404 error to `Ok(None)`, and a success to `Ok(Some(_))`.
pub(crate) fn optional<T>(found: ApiResult<T>) -> ApiResult<Option<T>> {
    match found {
        Err(problem) if problem.status == 404 => Ok(None),
        found => found.map(Some),
    }
}

/// Returns a 400 error for a feature that Azure has and Tidegate does not. Clients would take 404 for a missing object,
/// and would retry after 501.
pub(crate) fn unsupported(detail: impl Into<String>) -> ApiError {
    ApiError::new(400, "not-supported", "Tidegate has no counterpart", detail)
}

/// Returns the error for an ARM path that has no route.
pub(crate) fn no_route(method: &Method, path: &str) -> ApiError {
    let operation = path.split_once("/providers/").map_or(path, |(_, rest)| rest);
    unsupported(format!("Tidegate has no counterpart of Azure's operation {method} {operation:.300}"))
}

/// Rewrites a problem document as `{"error": {"code": ..., "message": ...}}`. Any other response stays as it is.
pub(crate) fn in_azure_form(response: HttpResponse) -> HttpResponse {
    problem::rewrite(response, |head, problem| {
        // The Blob Storage client reads the error code from this header, which also works for HEAD requests.
        if let Ok(code) = HeaderValue::from_str(code(&problem)) {
            head.headers.insert(HeaderName::from_static("x-ms-error-code"), code);
        }
        let error = json!({"code": code(&problem), "message": problem.to_string(), "details": []});
        json!({"error": error})
    })
}

/// Returns Azure's error code for `problem`. A problem code that starts with a capital letter is already Azure's.
fn code(problem: &Problem) -> &str {
    match (problem.status, problem.word()) {
        (_, keyword) if keyword.starts_with(char::is_uppercase) => keyword,
        (_, "not-supported") => "NotSupported",
        (401, _) => "InvalidAuthenticationToken",
        (403, _) => "AuthorizationFailed",
        (404, _) => "ResourceNotFound",
        (409, _) => "Conflict",
        (429, _) => "TooManyRequests",
        (503, _) => "ServiceUnavailable",
        (500.., _) => "InternalServerError",
        _ => "UserError",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_workspace_is_taken_only_from_its_fixed_path_segment() {
        let path = "/subscriptions/s/resourceGroups/workspaces/providers/P/workspaces/lab/jobs/workspaces/x";
        assert_eq!(workspace(path), Some("lab"));
        assert_eq!(workspace(&format!("/history/v1.0{path}")), Some("lab"));
        assert_eq!(workspace(&format!("/api/v1/runs/r/outputs/v1.0{path}")), None);
    }
}
