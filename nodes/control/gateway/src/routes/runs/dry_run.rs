//! Predicts what would happen to a run, without submitting it.

use super::{explain, pipeline_preview};
use crate::app::{App, run_blocking};
use crate::caller::Caller;
use crate::idempotency_key::IdempotencyKey;
use crate::named_fields::JsonBody;
use crate::problem::ApiResult;
use crate::routes::parameters::WorkspaceQuery;
use actix_web::{HttpResponse, post, web};
use tidegate_admission::{AdmittedJob, Submissions, SubmitPurpose};
use tidegate_api::{Preview, PriceView, SubmitRequest};
use tidegate_reconcile::admit_request;
use tidegate_reconcile::trees::preview;
use tidegate_scheduler::State;
use tidegate_scheduler::forecast::{self, Audience, Price};
use tidegate_scheduler::resources::Tier;

/// Predicts what would happen to a run: whether it is accepted, in which pool, when it starts and what it costs.
///
/// Nothing is queued. The job may refer to content that is not stored yet; `warnings` then names it.
#[utoipa::path(tag = "runs", params(WorkspaceQuery), request_body = SubmitRequest, responses(
    (status = 200, description = "The run would be accepted.", body = Preview),
    (status = "4XX", description = "The run would be refused. The body says why.", body = tidegate_api::Problem, content_type = "application/problem+json"),
))]
#[post("/api/v1/runs:dry-run")]
pub(crate) async fn dry_run(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    scope: web::Query<WorkspaceQuery>,
    request: JsonBody<SubmitRequest>,
) -> ApiResult {
    predict(&app, &caller, key, scope.apply_to(request.into_inner().0), Vec::new()).await
}

/// Performs a dry run of `request`, and responds with the preview. `extra_warnings` are added to those of admission.
pub(super) async fn predict(
    app: &App,
    caller: &Caller,
    key: IdempotencyKey,
    request: SubmitRequest,
    extra_warnings: Vec<String>,
) -> ApiResult {
    let submissions = Submissions::new(&app.admission, caller.user(), SubmitPurpose::DryRun);
    let AdmittedJob { mut job, mut warnings, plan } =
        admit_request(app, caller, &submissions, request, &|| key.run_name(0)).await?;
    warnings.extend(extra_warnings);
    if let Some(plan) = plan {
        let Some(trials) = preview::as_array(app, &submissions, (&job, &plan), &mut warnings).await? else {
            let preview = pipeline_preview::preview(app, caller, &submissions, *job, &plan, warnings).await?;
            return Ok(HttpResponse::Ok().json(preview));
        };
        job = trials;
    }
    let fork = app.read(explain::forecast_fork).await?;
    let workspace = job.workspace.clone();
    let account = job.scheduling.serverless.as_ref().map(|serverless| serverless.region.clone());
    let bound = job.settings.price_bound;
    let mut preview = run_blocking(move || forecast::dry_run(fork, &job)).await?;
    let state = app.read(|core| core.state().fork()).await?;
    if account.is_some() {
        let price = find_node_price(&preview.price).unwrap_or(0);
        explain::drop_dear_pools(&mut preview.advice, &state, &workspace, bound, price);
    }
    let audience = Audience::new(&state, caller.user(), &workspace, caller.user());
    Ok(HttpResponse::Ok().json(Preview {
        price: price_in(app, &state, &workspace, &preview.pool, account, &preview.price),
        pool: preview.pool,
        known: preview.known,
        stops: preview.stops,
        steps: Vec::new(),
        ends_in_ms: None,
        warnings,
        advice: explain::view(&preview.advice, &audience),
    }))
}

/// Returns the price `of_nodes`, adjusted for the tier of the nodes in `pool`. `account` is the region of a pool that
/// does not exist yet.
pub(crate) fn price_in(
    app: &App,
    state: &State,
    workspace: &str,
    pool: &str,
    account: Option<String>,
    of_nodes: &Price,
) -> PriceView {
    let pool = state.workspace(workspace).and_then(|workspace| state.find_pool(workspace, pool));
    let region = pool.map(|(_, pool)| pool.settings.region.clone()).or(account);
    let is_rented = region.is_some_and(|region| state.rentals().account(&region).is_some());
    let catalogue = app.controller.catalogue();
    let low_priority_price = match of_nodes.tier {
        Tier::Dedicated => None,
        // The price of a rented VM size already reflects its tier.
        Tier::LowPriority if is_rented => Some((1, 1)),
        Tier::LowPriority => match catalogue.low_priority_price(&of_nodes.size) {
            // So does that of an imitated serverless VM.
            Some((price, _)) if Some(price) == find_node_price(of_nodes) => Some((1, 1)),
            prices => prices,
        },
    };
    let price_date = if is_rented { None } else { catalogue.find_price_date(&of_nodes.size) };
    PriceView { price_date: price_date.map(str::to_owned), ..price(of_nodes, low_priority_price) }
}

fn find_node_price(price: &Price) -> Option<u64> {
    price.hour_micros?.checked_div(price.nodes.into())
}

/// Converts `price` to a view in US dollars. For low-priority nodes, `low_priority` holds the hourly low-priority price
/// and dedicated price of one node, in millionths of a dollar, whose ratio scales the amounts.
fn price(price: &Price, low_priority: Option<(u64, u64)>) -> PriceView {
    let part = low_priority.map_or(1.0, |(low_priority, dedicated)| low_priority as f64 / dedicated as f64);
    let amount = |micros: u64| (micros as f64 * part).round() / 1e6;
    PriceView {
        size: price.size.clone(),
        tier: price.tier.to_string(),
        nodes: price.nodes,
        hourly: price.hour_micros.map(amount),
        total: price.whole_micros.map(amount),
        is_dedicated_price: price.tier == Tier::LowPriority && low_priority.is_none(),
        price_date: None,
    }
}
