//! Parameters and bodies that several routes share.

use crate::problem::{self, ApiError};
use serde::Deserialize;
use tidegate_api::SubmitRequest;
use utoipa::{IntoParams, ToSchema};

#[derive(Debug, Clone, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct WorkspaceQuery {
    /// Name of the workspace; `default` if absent. Only `GET /api/v1/pools` and `GET /api/v1/tokens` then cover all workspaces.
    pub(crate) workspace: Option<String>,
}

impl WorkspaceQuery {
    pub(crate) fn name(&self) -> String {
        self.workspace.clone().unwrap_or_else(|| tidegate_scheduler::state::DEFAULT_WORKSPACE.to_owned())
    }

    /// Adds the workspace to a submission that names none.
    pub(crate) fn of_run(&self, mut request: SubmitRequest) -> SubmitRequest {
        request.workspace = request.workspace.or_else(|| self.workspace.clone());
        request
    }
}

/// Parses a cursor that is a plain number.
pub(crate) fn cursor(text: Option<&str>) -> Result<Option<u64>, ApiError> {
    let number = |text: &str| {
        text.parse()
            .map_err(|_| problem::bad_request("invalid cursor; use `next_cursor` of the previous page"))
    };
    text.map(number).transpose()
}

/// A plain text body, for the OpenAPI document.
#[derive(ToSchema)]
#[schema(value_type = String)]
#[allow(dead_code, reason = "describes bodies that are not JSON")]
pub(crate) struct Text(String);

/// A body of arbitrary bytes, for the OpenAPI document.
#[derive(ToSchema)]
#[schema(value_type = String, format = Binary)]
#[allow(dead_code, reason = "describes bodies that are not JSON")]
pub(crate) struct Bytes(Vec<u8>);
