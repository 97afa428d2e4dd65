//! Lists, shows, applies and deletes bookings.

pub(crate) mod maintenance;
mod personal;
pub(super) mod request;
pub(crate) mod usage;
pub(crate) mod view;

use super::run_quotas::fork_with_time;
use crate::app::{App, run_blocking};
use crate::caller::Caller;
use crate::idempotency_key::IdempotencyKey;
use crate::named_fields::JsonBody;
use crate::problem::{ApiError, ApiResult, bad_request, internal};
use crate::routes::parameters::WorkspaceQuery;
use actix_web::{HttpResponse, delete, get, post, put, web};
use serde::Deserialize;
use tidegate_api::{BookingApplied, BookingPut, BookingView, Page, PutEffect};
use tidegate_reconcile::capacity::booking_view;
use tidegate_scheduler::access::Requester;
use tidegate_scheduler::booking::BookingCommand;
use tidegate_scheduler::command::{ClientCommand, Command, Entry};
use tidegate_scheduler::forecast::Fork;
use tidegate_scheduler::sorting::CompactSort;
use tidegate_scheduler::state::quota::Now;
use tidegate_scheduler::{Refusal, State};
use tidegate_spec::NamedZone;
use utoipa::IntoParams;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct BookingZoneQuery {
    /// The caller's time zone, such as `Europe/Berlin`; UTC if absent. It is used to describe conflicts, and for a new
    /// booking that specifies no time zone.
    time_zone: Option<String>,
}

/// Lists the bookings of a workspace by the start of their next window, and then those that have ended.
#[utoipa::path(operation_id = "list_bookings", tag = "bookings", params(WorkspaceQuery), responses(
    (status = 200, description = "The bookings.", body = Page<BookingView>),
))]
#[get("/api/v1/bookings")]
pub(crate) async fn list(app: web::Data<App>, scope: web::Query<WorkspaceQuery>) -> ApiResult {
    let ((state, now), workspace) = (app.read(fork_with_time).await?, scope.name());
    let views = run_blocking(move || {
        let mut own: Vec<_> =
            state.bookings().filter(|stored| stored.booking.workspace == workspace).collect();
        own.compact_sort_by_key(|stored| {
            stored.booking.list_windows_from(now.wall).first().map_or(u64::MAX, |window| window.from.0)
        });
        own.into_iter()
            .map(|stored| view::build_with_nodes(&state, stored, now.wall))
            .collect::<ApiResult<Vec<_>>>()
    });
    Ok(HttpResponse::Ok().json(Page::whole(views.await?)))
}

/// Returns a booking, with the runs that its next window stops.
#[utoipa::path(operation_id = "show_booking", tag = "bookings", params(("name" = String, Path, description = "The name of the booking."), WorkspaceQuery), responses(
    (status = 200, description = "The booking.", body = BookingView),
))]
#[get("/api/v1/bookings/{name}")]
pub(crate) async fn show(
    app: web::Data<App>,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let (fork, workspace, name) = (app.read(Fork::of).await?, scope.name(), name.into_inner());
    let view = run_blocking(move || {
        let stored = fork.state().find_booking(&workspace, &name);
        let stored = stored.ok_or_else(|| Refusal::UnknownBooking(name.chars().take(300).collect()))?;
        let view = view::build_with_nodes(fork.state(), stored, tidegate_controller::wall())?;
        ApiResult::Ok(BookingView { stops: view::list_stops(&fork, &stored.booking), ..view })
    });
    Ok(HttpResponse::Ok().json(view.await?))
}

/// Creates or changes a booking. An unchanged one is accepted even if it has started or ended.
///
/// Only a `personal` booking can be made without the role `operator`.
#[utoipa::path(operation_id = "put_booking", tag = "bookings",
    params(("name" = String, Path, description = "The name of the booking."), BookingZoneQuery, WorkspaceQuery),
    request_body = BookingPut, responses(
    (status = 200, description = "The booking, with the runs that it will stop.", body = BookingApplied),
))]
#[put("/api/v1/bookings/{name}")]
pub(crate) async fn put(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    zone: web::Query<BookingZoneQuery>,
    scope: web::Query<WorkspaceQuery>,
    keys: JsonBody<BookingPut>,
) -> ApiResult {
    let request = BookingRequest::new(&scope, name.into_inner(), &zone, keys.into_inner().0)?;
    // List the affected runs before the change, because runs that the booking stops immediately are gone afterwards.
    let (applied, command) = preview(&app, &caller, request).await?;
    if let Some(command) = command {
        app.execute(&caller, key, command).await?;
    }
    Ok(HttpResponse::Ok().json(applied))
}

/// Checks a booking and lists the runs that it would stop, without changing anything.
#[utoipa::path(operation_id = "dry_run_booking", tag = "bookings",
    params(("name" = String, Path, description = "The name of the booking."), BookingZoneQuery, WorkspaceQuery),
    request_body = BookingPut, responses(
    (status = 200, description = "The effect that applying the booking would have.", body = BookingApplied),
))]
#[post("/api/v1/bookings/{name}/dry-run")]
pub(crate) async fn dry_run(
    app: web::Data<App>,
    caller: Caller,
    name: web::Path<String>,
    zone: web::Query<BookingZoneQuery>,
    scope: web::Query<WorkspaceQuery>,
    keys: JsonBody<BookingPut>,
) -> ApiResult {
    let request = BookingRequest::new(&scope, name.into_inner(), &zone, keys.into_inner().0)?;
    Ok(HttpResponse::Ok().json(preview(&app, &caller, request).await?.0))
}

/// Deletes a booking. If it is active, its holder's runs continue as ordinary runs.
///
/// Without the role `operator`, users can delete only their own personal bookings.
#[utoipa::path(operation_id = "delete_booking", tag = "bookings", params(("name" = String, Path, description = "The name of the booking."), WorkspaceQuery), responses(
    (status = 204, description = "The booking was deleted."),
))]
#[delete("/api/v1/bookings/{name}")]
pub(crate) async fn delete(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let command = BookingCommand::Delete { workspace: scope.name(), name: name.into_inner() };
    app.execute(&caller, key, ClientCommand::Booking(Box::new(command))).await?;
    Ok(HttpResponse::NoContent().finish())
}

/// A request to create or change a booking.
pub(super) struct BookingRequest {
    pub(super) workspace: String,
    pub(super) name: String,
    pub(super) keys: BookingPut,
    /// The caller's time zone.
    pub(super) zone: NamedZone,
    /// Whether the first start may lie in the past, as it does in a policy that was written earlier.
    pub(super) may_have_started: bool,
}

impl BookingZoneQuery {
    pub(super) fn find_zone(&self) -> ApiResult<NamedZone> {
        let zone = self.time_zone.as_deref().map_or(Ok(NamedZone::utc()), NamedZone::find);
        zone.map_err(|error| bad_request(error.to_string()).at("time_zone"))
    }
}

impl BookingRequest {
    fn new(
        scope: &WorkspaceQuery,
        name: String,
        query: &BookingZoneQuery,
        keys: BookingPut,
    ) -> ApiResult<Self> {
        Ok(BookingRequest {
            workspace: scope.name(),
            name,
            keys,
            zone: query.find_zone()?,
            may_have_started: false,
        })
    }
}

/// Applies a request to a fork of the state. Returns the result, and the command unless nothing changes.
async fn preview(
    app: &App,
    caller: &Caller,
    mut request: BookingRequest,
) -> ApiResult<(BookingApplied, Option<ClientCommand>)> {
    let ((mut state, now), limits) = app.read(|core| (fork_with_time(core), core.limits().clone())).await?;
    personal::prepare_request(app, caller, &state, &mut request)?;
    let requester = caller.requester();
    run_blocking(move || {
        let booking = request::build_booking(&state, &request, now.wall)?;
        let effect = match (&booking, state.find_booking(&request.workspace, &request.name)) {
            (None, _) => PutEffect::Unchanged,
            (Some(_), Some(_)) => PutEffect::Changed,
            (Some(_), None) => PutEffect::Created,
        };
        let command = booking.map(|booking| ClientCommand::Booking(Box::new(BookingCommand::Put(booking))));
        apply_now(&mut state, now, None, None)?;
        let before = request.keys.personal.then(|| Fork::of_state(&state, limits.clone()));
        apply_now(&mut state, now, command.clone(), requester)
            .map_err(|refusal| describe_refusal(refusal, &request.zone))?;
        let stored = state
            .find_booking(&request.workspace, &request.name)
            .ok_or_else(|| internal("the booking was not stored"))?;
        let after = Fork::of_state(&state, limits);
        if let Some(before) = before {
            personal::refuse_stops(&before, &after, stored)?;
        }
        let stops = view::list_stops(&after, &stored.booking);
        let mut booking = BookingView { stops, ..booking_view::build(&state, stored, now.wall)? };
        booking.warnings.extend(view::predict_shortage(&state, stored, now.wall));
        ApiResult::Ok((BookingApplied { effect, booking }, command))
    })
    .await
}

/// Advances the forked `state` to `now`, and applies `command` to it. The last entry of an idle cluster may be hours
/// old.
pub(super) fn apply_now(
    state: &mut State,
    now: Now,
    command: Option<ClientCommand>,
    by: Option<Requester>,
) -> Result<(), Refusal> {
    let command = command.map(|command| Command::Client { key: None, command: command.requested_by(by) });
    let entry = Entry { now: now.time.max(state.now()), wall: now.wall, commands: Vec::from_iter(command) };
    let reply = state.apply(state.applied() + 1, &entry).replies.pop();
    reply.map_or(Ok(()), |(_, result)| result.map(drop))
}

/// Converts `refusal` to an error, and adds the time in `zone` to a booking conflict. The core cannot format that time,
/// because it knows no time zones.
pub(super) fn describe_refusal(mut refusal: Refusal, zone: &NamedZone) -> ApiError {
    if let Refusal::BookingConflict { at, reason, .. } = &mut refusal {
        *reason = format!("at {}, {reason}", zone.format_time(*at));
    }
    refusal.into()
}
