//! Sets how long a run is kept.

use crate::app::App;
use crate::caller::Caller;
use crate::idempotency_key::IdempotencyKey;
use crate::named_fields::JsonBody;
use crate::problem::{ApiError, ApiResult, bad_request};
use crate::routes::parameters::WorkspaceQuery;
use actix_web::{HttpResponse, post, web};
use tidegate_api::{KeepAnswer, KeepRequest, Timestamp};
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::job::FOR_EVER;
use tidegate_scheduler::time::WallMicros;

/// Sets how long a run, its logs and its outputs are kept.
///
/// A run is removed at `removed_after` if it left no file or metric, or if the cluster has a retention. With the
/// body `{}` it is kept for ever.
#[utoipa::path(tag = "runs", params(("name" = String, Path, description = "The name of the run."), WorkspaceQuery),
    request_body = KeepRequest, responses(
    (status = 200, description = "The time until which the run is kept.", body = KeepAnswer),
))]
#[post("/api/v1/runs/{name}/keep")]
pub(crate) async fn keep(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
    wanted: JsonBody<KeepRequest>,
) -> ApiResult {
    let now = app.read(|core| core.state().wall()).await?;
    let until = parse_until(&wanted, now)?;
    let workspace = scope.name();
    let run = name.into_inner();
    app.execute(&caller, key, ClientCommand::Keep { workspace, run, until }).await?;
    Ok(HttpResponse::Ok().json(KeepAnswer { keep_until: until.and_then(Timestamp::of) }))
}

/// Parses the time until which the run is to be kept. Returns `None` if it is to be kept as long as other runs.
fn parse_until(wanted: &KeepRequest, now: WallMicros) -> Result<Option<WallMicros>, ApiError> {
    let text = match (&wanted.until, wanted.no_longer) {
        (None, true) => return Ok(None),
        (None, false) => return Ok(Some(FOR_EVER)),
        (Some(_), true) => {
            return Err(bad_request("use either `until` or `no_longer`, not both").at("no_longer"));
        }
        (Some(text), false) => text,
    };
    let shown: String = text.chars().take(40).collect();
    let Some(until) = tidegate_spec::parse_moment(text).map(WallMicros) else {
        let detail = format!(
            "`{shown}` is not a valid time; use a date such as 2027-03-31, or a time such as 2027-03-31T18:00:00Z"
        );
        return Err(bad_request(detail).at("until"));
    };
    if until <= now {
        return Err(bad_request(format!("{shown} is in the past; use a later time")).at("until"));
    }
    Ok(Some(until.min(FOR_EVER)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_parsed_and_invalid_ones_refused() {
        let parse = |date: Option<&str>, no_longer| {
            let wanted = KeepRequest { until: date.map(str::to_owned), no_longer };
            parse_until(&wanted, WallMicros(86_400_000_000)).map_err(|problem| problem.status)
        };
        assert_eq!(parse(None, false), Ok(Some(FOR_EVER)));
        assert_eq!(parse(None, true), Ok(None));
        assert_eq!(parse(Some("1970-01-02"), false), Ok(Some(WallMicros(2 * 86_400_000_000))));
        for (date, no_longer) in [("1970-01-01", false), ("soon", false), ("1970-01-02", true)] {
            assert_eq!(parse(Some(date), no_longer), Err(400), "{date}");
        }
    }
}
