//! Lists what bookings have held, and what their holders have used.

use crate::app::{App, run_blocking};
use crate::problem::ApiResult;
use crate::routes::access::usage::{check_month, format_month};
use crate::routes::pools::run_quotas::fork_with_time;
use actix_web::{HttpResponse, get, web};
use serde::Deserialize;
use tidegate_api::{BookingUsageView, Page};
use tidegate_reconcile::capacity::booking_view::describe_holder;
use utoipa::IntoParams;

const HOUR_MILLIS: f64 = 3_600_000.0;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct BookingUsageQuery {
    /// Only bookings of this workspace.
    workspace: Option<String>,
    /// Only this month in UTC, such as `2027-03`. If absent, the last two years.
    month: Option<String>,
}

/// Lists the booked resources of each booking and how much of them its holder used, by month. Maintenance bookings are
/// left out.
#[utoipa::path(operation_id = "list_booking_usage", tag = "bookings", params(BookingUsageQuery), responses(
    (status = 200, description = "The usage of bookings, with one item for each month, booking and holder.", body = Page<BookingUsageView>),
))]
#[get("/api/v1/booking-usage")]
pub(crate) async fn list(app: web::Data<App>, query: web::Query<BookingUsageQuery>) -> ApiResult {
    let BookingUsageQuery { workspace, month } = query.into_inner();
    check_month(month.as_deref())?;
    let (state, now) = app.read(fork_with_time).await?;
    let usage = run_blocking(move || ApiResult::Ok(state.booking_usage_at(now.wall))).await?;
    let views = usage.into_iter().map(|(key, used)| BookingUsageView {
        month: format_month(key.month),
        holder: describe_holder(&key.holder),
        workspace: key.workspace,
        booking: key.booking,
        booked_gpu_hours: used.booked_gpu as f64 / 1000.0 / HOUR_MILLIS,
        used_gpu_hours: used.used_gpu as f64 / 1000.0 / HOUR_MILLIS,
        booked_vcpu_hours: used.booked_vcpu as f64 / HOUR_MILLIS,
        used_vcpu_hours: used.used_vcpu as f64 / HOUR_MILLIS,
    });
    let is_wanted = |item: &BookingUsageView| {
        workspace.as_ref().is_none_or(|name| *name == item.workspace)
            && month.as_ref().is_none_or(|month| *month == item.month)
    };
    Ok(HttpResponse::Ok().json(Page::whole(views.filter(is_wanted).collect::<Vec<_>>())))
}
