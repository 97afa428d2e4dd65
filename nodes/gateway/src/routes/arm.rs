//! What the routes of Azure Resource Manager (ARM) share: their place in the table, and the form of their errors.
//!
//! A handler translates. It changes the cluster through the routes of `/api/v1`, so roles, limits and audit are theirs.

mod call;

pub(crate) use call::{ArmCall, escape, origin};

use super::table::{Dialect, Route};
use crate::guard::RouteNeed;
use crate::problem::{self, ApiError, ApiResult};
use actix_web::http::Method;
use actix_web::http::header::{HeaderName, HeaderValue};
use actix_web::{FromRequest, Handler, HttpResponse, Responder, web};
use serde_json::{Value, json};
use tidegate_api::Problem;

/// A route with its whole path. The role is checked in the workspace that follows `/providers/NAME/workspaces/`.
pub(crate) fn route<F, Args>(method: Method, template: &str, need: RouteNeed, handler: F) -> Route
where
    F: Handler<Args> + Send + Sync,
    Args: FromRequest + 'static,
    F::Output: Responder + 'static,
{
    let handler = Box::new(move || web::to(handler.clone()));
    Route::foreign(Dialect::Azure, method, template.to_owned(), need, false, handler)
}

/// The path from the subscription's id on. Azure ML's other services put their name and version before ARM's path.
fn below_subscriptions(path: &str) -> Option<&str> {
    let (before, rest) = path.split_once("/subscriptions/")?;
    let is_service =
        (before.ends_with("/v1.0") || before.starts_with("/mferp/")) && before.matches('/').count() == 2;
    (before.is_empty() || is_service).then_some(rest)
}

pub(crate) fn is_path(path: &str) -> bool {
    below_subscriptions(path).is_some() || path.starts_with("/providers/")
}

/// The workspace that a path of ARM names. Subscription and resource group may be anything.
pub(crate) fn workspace(path: &str) -> Option<&str> {
    let mut segments = below_subscriptions(path)?.split('/');
    segments.nth(5).filter(|kind| *kind == "workspaces").and(segments.next())
}

/// Answers with 200 and JSON.
pub(crate) fn ok(value: Value) -> ApiResult {
    Ok(HttpResponse::Ok().json(value))
}

/// `None` in place of the error 404.
pub(crate) fn optional<T>(found: ApiResult<T>) -> ApiResult<Option<T>> {
    match found {
        Err(problem) if problem.status == 404 => Ok(None),
        found => found.map(Some),
    }
}

/// Azure has this, and Tidegate does not. Clients would take 404 for a missing object, and repeat a request after 501.
pub(crate) fn unsupported(detail: impl Into<String>) -> ApiError {
    ApiError::new(400, "not-supported", "Tidegate has no counterpart", detail)
}

/// The error for a path of ARM without a route.
pub(crate) fn no_route(method: &Method, path: &str) -> ApiError {
    let operation = path.split_once("/providers/").map_or(path, |(_, rest)| rest);
    unsupported(format!("Tidegate has no counterpart of Azure's operation {method} {operation:.300}"))
}

/// Rewrites a problem document as `{"error": {"code": ..., "message": ...}}`. Any other response stays as it is.
pub(crate) fn in_azure_form(response: HttpResponse) -> HttpResponse {
    problem::rewrite(response, |head, problem| {
        // The client of Blob Storage reads the code here, also after HEAD.
        if let Ok(code) = HeaderValue::from_str(code(&problem)) {
            head.headers.insert(HeaderName::from_static("x-ms-error-code"), code);
        }
        let error = json!({"code": code(&problem), "message": problem.to_string(), "details": []});
        json!({"error": error})
    })
}

/// A problem whose word begins with a capital has Azure's code already.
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
    fn only_its_place_in_the_path_names_the_workspace() {
        let path = "/subscriptions/s/resourceGroups/workspaces/providers/P/workspaces/lab/jobs/workspaces/x";
        assert_eq!(workspace(path), Some("lab"));
        assert_eq!(workspace(&format!("/history/v1.0{path}")), Some("lab"));
        assert_eq!(workspace(&format!("/api/v1/runs/r/outputs/v1.0{path}")), None);
    }
}
