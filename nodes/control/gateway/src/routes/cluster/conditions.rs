//! Lists what was wrong with the cluster in the last days.

use crate::app::App;
use crate::problem::ApiResult;
use actix_web::{HttpResponse, get, web};
use serde::Deserialize;
use tidegate_api::{ConditionRecord, Page, Timestamp};
use tidegate_reconcile::conditions::KEPT_FOR;
use tidegate_scheduler::sorting::CompactSort;
use utoipa::IntoParams;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct ConditionsQuery {
    /// Only conditions that still last, or that ended within this many seconds. They are kept for 30 days.
    within_s: Option<u64>,
}

/// Lists the conditions that this controller has recorded. This works even without a leader.
#[utoipa::path(operation_id = "list_conditions", tag = "server", params(ConditionsQuery), responses(
    (status = 200, description = "The conditions, in the order in which they began.", body = Page<ConditionRecord>),
))]
#[get("/api/v1/conditions")]
pub(crate) async fn list(app: web::Data<App>, query: web::Query<ConditionsQuery>) -> ApiResult {
    let seconds = query.within_s.unwrap_or(KEPT_FOR.as_secs());
    // The empty text sorts before every time.
    let since = Timestamp::ago(seconds.saturating_mul(1000)).unwrap_or(Timestamp(String::new()));
    let mut records = app.conditions.journal().list_since(&since);
    records.compact_sort_by(|one, other| one.began.cmp(&other.began));
    Ok(HttpResponse::Ok().json(Page::whole(records)))
}
