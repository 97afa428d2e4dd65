//! All routes of the REST API. The list here is also the source of `/openapi.json`.

#![allow(unused_qualifications, reason = "the macros of utoipa generate qualified paths")]

mod access;
pub(crate) mod arm;
pub(crate) mod assets;
pub(crate) mod azureml;
mod batch_ai;
pub(crate) mod cluster;
mod content;
pub(crate) mod history;
mod homes;
pub(crate) mod mlflow;
pub(crate) mod parameters;
pub(crate) mod pools;
pub(crate) mod portal;
pub(crate) mod runs;
pub(crate) mod table;
pub(crate) mod unmatched;

use crate::guard::RouteNeed::{Anywhere, InCluster, InWorkspace, InWorkspaces, Open, User};
use crate::idempotency_key;
use access::{audit, secrets, sign_in, storage, teams, usage, user_tokens, users, workspaces};
use actix_web::HttpResponse;
use assets::{endpoints, models, schedules, webhooks};
use cluster::{
    backup, ca, conditions, configuration, controllers, drain, health, join, losses, metrics, program,
    status, tokens, vitals,
};
use content::{blobs, folders};
use pools::{bookings, costs, nodes, providers, quotas, run_quotas, shares, sizes};
use runs::{
    batch, change, control, dry_run, elements, exec, explain, keep, list, logs, outputs, show, submit, top,
    tracked, tree, wait,
};
use table::Route;
use tidegate_scheduler::access::AccessRole::{Contributor, Operator, Owner, Reader};
use tidegate_scheduler::sorting::CompactSort;
use utoipa::openapi::path::{ParameterBuilder, ParameterIn, PathItem};
use utoipa::openapi::schema::{ObjectBuilder, Type};
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityScheme};
use utoipa::openapi::{
    ContentBuilder, InfoBuilder, OpenApi, Ref, RefOr, Required, ResponseBuilder, SecurityRequirement,
};

const UNAVAILABLE: &str = "The service is unavailable. `Retry-After` says when to try again, and `detail` \
     says whether anything was changed.";
const NEVER_REFUSED: [&str; 2] = ["/healthz", "/readyz"];

/// Returns every route, grouped by the role that it needs. Handlers can be reached only through this table.
fn by_role() -> Vec<Route> {
    table::routes! {
        // These routes need no token: they serve only health and the executable, or check a secret or a signature.
        Open => [health::healthz, health::readyz, join::join, join::renew, join::leave, program::program],
        User => [health::openapi, users::whoami, users::make_token, user_tokens::list, user_tokens::create, user_tokens::revoke],
        Open => [portal::sessions::redeem, sign_in::list_methods, sign_in::begin, sign_in::finish, portal::sessions::close],
        User => [portal::sessions::create, portal::sessions::make_code, portal::sessions::create_ticket, sign_in::end],
        InWorkspace(Reader) => [
            runs::element_summary::get_summary, history::timeline::get_timeline, history::series::get_run_series, portal::plan::run_plan,
            runs::stacks::get_stacks, runs::saves::list_saves, runs::saves::get_save, history::goodput::get_run_goodput,
            runs::saves::get_resume_point, runs::saves::get_divergence, runs::outcome::get_outcome,
        ],
        InWorkspace(Contributor) => [runs::many::cancel, runs::many::retry, runs::many::retry_elements, runs::job_numbers::reserve],
        InWorkspace(Contributor) => [pools::directories::check],
        InWorkspaces(Reader) => [
            runs::many::count_runs, history::changes::follow, history::events::list, history::interruptions::report,
            history::series::get_pool_series, pools::overview::map, pools::overview::list_holders, storage::list, history::goodput::report,
        ],
        Anywhere(Reader) => [
            status::status, sizes::list, controllers::list, workspaces::list, quotas::list,
            blobs::get, blobs::head, blobs::read, nodes::show, providers::list_sizes,
        ],
        Anywhere(Contributor) => [submit::submit_run, runs::submission::submit_at_once, batch::submit_batch, dry_run::dry_run],
        Anywhere(Contributor) => [blobs::missing, blobs::put, blobs::upload, folders::upload],
        Anywhere(Operator) => [nodes::evict, nodes::drain, nodes::resume, nodes::revoke, tokens::delete],
        User => [access::notifications::show, access::notifications::set, access::notifications::clear, access::notifications::send_test],
        InWorkspaces(Reader) => [access::waste::report],
        Anywhere(Reader) => [users::list],
        Anywhere(Operator) => [pools::gpus::drain, pools::gpus::resume],
        InWorkspaces(Reader) => [pools::gpus::list, pools::gpu_timeline::show],
        User => [portal::links::show_features, portal::certificate::show, portal::sessions::end],
        InWorkspace(Contributor) => [portal::links::create, secrets::seal_values],
        InWorkspace(Reader) => [homes::list, homes::show, homes::get_files, homes::get_file, homes::archive::get],
        InWorkspace(Contributor) => [
            homes::delete, homes::remove_files, homes::check_out, homes::create_code, runs::independent::submit_independent,
        ],
        Anywhere(Owner) => [users::create, users::set_role, users::delete],
        InWorkspace(Reader) => [
            show::show, elements::elements, explain::explain, logs::logs, wait::wait, outputs::list,
            outputs::file, pools::show, secrets::list, webhooks::get_status, tracked::list, tracked::get_metrics,
            tracked::curves::list, tracked::experiments::list, tracked::experiments::list_keys,
            schedules::list_statuses, schedules::get_status,
            endpoints::status::list, endpoints::status::show, endpoints::series::show, endpoints::example::show,
            show::records::list, tree::get_tree, runs::trials::list, teams::list, shares::list,
            runs::artifacts::list, runs::artifacts::show_file, runs::resubmit::show_job, models::show_file,
            assets::data::get_lineage, assets::data::files::list, assets::data::files::get_content,
        ],
        InWorkspace(Contributor) => [
            runs::lend::lend, runs::resubmit::resubmit, runs::resubmit::dry_run, teams::choose_default,
            change::cancel, change::retry, keep::keep, control::hold, control::release, control::set,
            control::delete, exec::exec, secrets::put, secrets::delete, secrets::store_shell, pools::dry_run, models::set,
            tracked::move_run, tracked::delete, schedules::pause, schedules::resume, schedules::remove,
            schedules::run_now, assets::batch::invoke, assets::data::files::copy, assets::data::files::remove,
            endpoints::set_traffic, endpoints::create_key, endpoints::revoke_key, endpoints::remove,
            endpoints::remove_deployment, endpoints::rollback::roll_back, endpoints::change::set,
        ],
        InWorkspace(Operator) => [
            pools::put, pools::set, pools::delete, pools::drain, pools::resume, tokens::create, webhooks::send_test,
            teams::put, teams::delete, run_quotas::put,
        ],
        InWorkspaces(Reader) => [list::list, pools::list, nodes::list, usage::list, top::list_top, costs::report, run_quotas::list],
        InWorkspace(Reader) => [bookings::list, bookings::show],
        InWorkspace(Contributor) => [bookings::put, bookings::dry_run, bookings::delete],
        InWorkspaces(Reader) => [pools::policy::export],
        Anywhere(Operator) => [pools::policy::put, pools::policy::dry_run],
        InWorkspaces(Reader) => [bookings::usage::list],
        InWorkspaces(Operator) => [audit::list, tokens::list];
        ..list_cluster_routes()
    }
}

/// Returns the routes that need a role in the whole cluster, followed by those of assets and of other products' APIs.
fn list_cluster_routes() -> Vec<Route> {
    table::routes! {
        InCluster(Reader) => [providers::list, vitals::vitals, conditions::list, metrics::metrics, configuration::show],
        InCluster(Reader) => [backup::schedule::show],
        InCluster(Operator) => [
            quotas::put, workspaces::put, drain::drain, drain::resume, providers::check, providers::import_quota,
            providers::boot_log, nodes::forget, storage::set_limit, backup::report_takeover,
        ],
        InCluster(Owner) => [
            users::set_limit, users::set_unix_user, controllers::invite, controllers::remove, controllers::lead,
            ca::renew, ca::end_renewal, providers::delete_vms, backup::create, backup::take_over, configuration::put,
            losses::acknowledge, backup::confirm, backup::schedule::set, backup::schedule::run_now, backup::schedule::remove,
        ];
        ..assets::routes().chain(mlflow::routes()).chain(azureml::routes()).chain(batch_ai::routes())
    }
}

/// Converts an error `response` to the format that clients of `path` expect: MLflow's, Azure's, or a problem document.
pub(crate) fn adapt_response(path: &str, response: HttpResponse) -> HttpResponse {
    if mlflow::is_path(path) {
        mlflow::error::in_mlflow_form(response)
    } else if arm::is_path(path) {
        arm::in_azure_form(response)
    } else {
        response
    }
}

/// Lists every route as `METHOD PATH: ROLE`, sorted by path. Unlike the OpenAPI document, the list includes MLflow's
/// and Azure's routes.
pub fn list_routes() -> Vec<String> {
    let mut routes: Vec<&Route> = table::all().iter().collect();
    routes.compact_sort_by_key(|route| (&route.template, route.method.as_str()));
    routes.iter().map(|route| format!("{} {}: {}", route.method, route.template, route.need)).collect()
}

/// Builds the OpenAPI document for all routes.
pub(crate) fn describe() -> OpenApi {
    let mut api = OpenApi::default();
    table::all().iter().for_each(|route| route.describe(&mut api));
    api.info = InfoBuilder::new()
        .title("Tidegate")
        .version(env!("CARGO_PKG_VERSION"))
        .description(Some(
            "Runs machine-learning jobs on pools of virtual machines. Errors are problem documents (RFC 9457), \
             times are RFC 3339 in UTC, and long lists are paged with cursors. A run's name is its idempotency key; \
             other changes use the header `Idempotency-Key`, unless they are already idempotent. Every \
             path that supports GET supports HEAD. Unknown query parameters are refused. Every controller of a cluster \
             answers, and every read includes all changes that any of them had acknowledged before. The `x-role` of \
             an operation gives the minimum role that it requires, and the scope of that role.",
        ))
        .build();
    let bearer = SecurityScheme::Http(
        HttpBuilder::new()
            .scheme(HttpAuthScheme::Bearer)
            .description(Some(
                "A user's token, or the one in the file `token` in the server's data directory.",
            ))
            .build(),
    );
    for (path, item) in &mut api.paths.paths {
        describe_key(item, idempotency_key::description(path));
        describe_problem(item, "503", UNAVAILABLE);
        if !NEVER_REFUSED.contains(&path.as_str()) {
            describe_problem(item, "4XX", "The request was refused. `detail` says why.");
        }
    }
    api.components.get_or_insert_default().add_security_scheme("token", bearer);
    api.security = Some(vec![SecurityRequirement::new("token", Vec::<String>::new())]);
    api
}

/// The parameters that were added to released changes. They follow the key, because generated clients go by position.
const NEWER_THAN_KEY: [&str; 2] = ["now", "shared"];

/// Adds the header for idempotency keys to all changes.
fn describe_key(item: &mut PathItem, description: &str) {
    let changes = [&mut item.put, &mut item.post, &mut item.delete, &mut item.patch];
    for operation in changes.into_iter().flatten() {
        let text = ObjectBuilder::new()
            .schema_type(Type::String)
            .min_length(Some(1))
            .max_length(Some(idempotency_key::MAX_LENGTH));
        let key = ParameterBuilder::new()
            .name("Idempotency-Key")
            .parameter_in(ParameterIn::Header)
            .required(Required::False)
            .description(Some(description))
            .schema(Some(text.build()));
        let parameters = operation.parameters.get_or_insert_default();
        let later = parameters.iter().position(
            |other| matches!(other, RefOr::T(other) if NEWER_THAN_KEY.contains(&other.name.as_str())),
        );
        parameters.insert(later.unwrap_or(parameters.len()), RefOr::T(key.build()));
    }
}

/// Adds an error response to the operations that do not describe it themselves.
fn describe_problem(item: &mut PathItem, status: &str, description: &str) {
    let all =
        [&mut item.get, &mut item.head, &mut item.put, &mut item.post, &mut item.delete, &mut item.patch];
    for operation in all.into_iter().flatten() {
        let problem = ContentBuilder::new().schema(Some(Ref::from_schema_name("Problem"))).build();
        let response =
            ResponseBuilder::new().description(description).content("application/problem+json", problem);
        operation.responses.responses.entry(status.to_owned()).or_insert_with(|| response.build().into());
    }
}
