//! Errors in MLflow's format: `{"error_code": ..., "message": ...}`.
//!
//! Inside the gateway they are problem documents like all other errors, with MLflow's code as their type.

use crate::problem::{self, ApiError};
use actix_web::HttpResponse;
use actix_web::http::StatusCode;
use serde_json::{Value, json};
use tidegate_api::Problem;
use tidegate_controller::TrackError;
use tidegate_history::tracking::TrackingRefusal;
use tidegate_store::tracking::FilterError;

/// Creates an error with one of MLflow's error codes.
pub(crate) fn coded(status: u16, code: &str, message: impl Into<String>) -> ApiError {
    ApiError::new(status, code, "The request was refused", message)
}

pub(crate) fn invalid(message: impl Into<String>) -> ApiError {
    coded(400, "INVALID_PARAMETER_VALUE", message)
}

pub(crate) fn missing(message: impl Into<String>) -> ApiError {
    coded(404, "RESOURCE_DOES_NOT_EXIST", message)
}

pub(crate) fn exists(message: impl Into<String>) -> ApiError {
    coded(400, "RESOURCE_ALREADY_EXISTS", message)
}

pub(crate) fn denied(message: impl Into<String>) -> ApiError {
    coded(403, "PERMISSION_DENIED", message)
}

impl From<FilterError> for ApiError {
    fn from(error: FilterError) -> ApiError {
        invalid(error.to_string())
    }
}

impl From<TrackingRefusal> for ApiError {
    fn from(refusal: TrackingRefusal) -> ApiError {
        use TrackingRefusal::*;
        let message = refusal.to_string();
        match refusal {
            Unknown(..) | UnknownTag { .. } => missing(message),
            Deleted(..) | ParamChanged { .. } | FileOrFolder(..) | ModelsFull => invalid(message),
            NameTaken(_) => exists(message),
            NotYours(..) => {
                denied(format!("{message} A job may log to another job of its owner once that has ended."))
            }
        }
    }
}

impl From<TrackError> for ApiError {
    fn from(error: TrackError) -> ApiError {
        match error {
            TrackError::Refused(refusal) => refusal.into(),
            TrackError::NotLogged(refusal) => refusal.into(),
            TrackError::TooLarge(_) => invalid(error.to_string()),
            TrackError::Lagging => problem::crowded(error),
        }
    }
}

/// Rewrites a problem document in MLflow's error format. Any other response is returned unchanged.
pub(crate) fn in_mlflow_form(response: HttpResponse) -> HttpResponse {
    problem::rewrite(response, |head, problem| {
        // Use 429, which all MLflow clients retry. After 503, some clients retry and others raise an exception.
        if problem.status == 503 && !problem::may_be_done(&problem) {
            head.status = StatusCode::TOO_MANY_REQUESTS;
        }
        json!({"error_code": code(head.status.as_u16(), problem.word()), "message": message(&problem)})
    })
}

/// Returns the message of `problem` with advice adapted to MLflow's clients, which specify a token and a workspace
/// differently from `tidegate`.
fn message(problem: &Problem) -> String {
    if problem.status == 401 {
        return format!("{}. MLflow's clients take the token from MLFLOW_TRACKING_TOKEN", problem.detail);
    }
    let Some(choice) = problem.action.as_ref().filter(|action| action["kind"] == "choose_workspace") else {
        return problem.detail.clone();
    };
    let workspaces = choice["workspaces"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let paths: Vec<String> = workspaces.map(|name| format!("`/mlflow/{name}`")).collect();
    format!(
        "{}; name a workspace of yours with {} at the end of the tracking URI",
        problem.without_hint(),
        paths.join(" or ")
    )
}

fn code(status: u16, error_code: &str) -> &str {
    match status {
        _ if error_code.starts_with(char::is_uppercase) => error_code,
        401 => "UNAUTHENTICATED",
        403 => "PERMISSION_DENIED",
        404 if error_code != "not-found" => "RESOURCE_DOES_NOT_EXIST",
        404 | 405 => "ENDPOINT_NOT_FOUND",
        409 => "RESOURCE_CONFLICT",
        429 | 507 => "RESOURCE_EXHAUSTED",
        503 => "TEMPORARILY_UNAVAILABLE",
        500.. => "INTERNAL_ERROR",
        _ => "INVALID_PARAMETER_VALUE",
    }
}
