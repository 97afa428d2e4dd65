//! Lists the changes that users have made.

use crate::app::App;
use crate::history_view;
use crate::problem::{ApiResult, bad_request};
use actix_web::{HttpResponse, get, web};
use serde::Deserialize;
use std::str::FromStr;
use tidegate_api::{AuditEntry, Page, Timestamp};
use tidegate_history::{EventFilter, HistoryCursor, RunHistory};
use tidegate_scheduler::access::principal;
use tidegate_scheduler::event::{Event, What};
use utoipa::IntoParams;

#[derive(Clone, Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct AuditQuery {
    /// Only changes of this workspace.
    workspace: Option<String>,
    /// Only changes by this user.
    user: Option<String>,
    /// Only this action, such as `run.cancel`, or all actions with this prefix, such as `run`.
    action: Option<String>,
    /// Largest number of entries per page: 1 to 1000, 100 if absent.
    limit: Option<usize>,
    /// `next_cursor` of the previous page.
    cursor: Option<String>,
}

impl AuditQuery {
    fn includes(&self, entry: &AuditEntry) -> bool {
        let is_action = |wanted: &String| {
            let rest = entry.action.strip_prefix(wanted.as_str());
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        };
        self.workspace.as_ref().is_none_or(|name| entry.workspace.as_ref() == Some(name))
            && self.user.as_ref().is_none_or(|user| principal::covers(user, &entry.user))
            && self.action.as_ref().is_none_or(is_action)
    }
}

/// Lists the changes that users have made, the newest first: who, what, and from where.
///
/// Requests that were refused with 401 or 403 have the action `request.refused`, and appear after about a second.
#[utoipa::path(operation_id = "list_audit", tag = "users", params(AuditQuery), responses(
    (status = 200, description = "One page of changes.", body = Page<AuditEntry>),
))]
#[get("/api/v1/audit")]
pub(crate) async fn list(app: web::Data<App>, query: web::Query<AuditQuery>) -> ApiResult {
    let query = query.into_inner();
    let limit = query.limit.unwrap_or(100).clamp(1, 1000);
    let cursor = query.cursor.as_deref().map(HistoryCursor::from_str).transpose();
    let start = cursor.map_err(|error| bad_request(error.to_string()))?;
    let read = move |history: &RunHistory| {
        let mut next = start;
        let mut items = Vec::new();
        loop {
            // Fetch only as many rows as are still needed, so that the next page starts right after the last returned
            // row.
            let wanted = u32::try_from(limit - items.len()).unwrap_or(u32::MAX);
            let page = history.list_events(EventFilter::Cluster, next, wanted)?;
            items.extend(page.items.into_iter().filter_map(entry).filter(|entry| query.includes(entry)));
            next = page.next;
            if next.is_none() || items.len() == limit {
                return Ok(Page { items, next_cursor: next.map(|next| next.to_string()) });
            }
        }
    };
    Ok(HttpResponse::Ok().json(history_view::query(&app, read).await?))
}

fn entry(event: Event) -> Option<AuditEntry> {
    let What::Requested { user, from, action, workspace, target } = event.what else { return None };
    Some(AuditEntry { at: Timestamp::of(event.wall), user, from, action, workspace, target })
}
