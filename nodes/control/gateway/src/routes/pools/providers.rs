//! Lists and checks provider accounts, reads their sizes and quota, and deletes what another cluster has left there.

use super::costs::sum_month_by_account;
use super::sizes as size_list;
use crate::app::App;
use crate::caller::Caller;
use crate::idempotency_key::IdempotencyKey;
use crate::named_fields::JsonBody;
use crate::problem::{ApiError, ApiResult, bad_request, internal, no_boot_log, not_found, stopping};
use actix_web::{HttpResponse, get, post, web};
use serde::Deserialize;
use std::sync::Arc;
use tidegate_api::{
    BootLogView, ForeignVms, Page, ProviderFinding, ProviderView, QuotaView, SizeView, Timestamp, read_tier,
};
use tidegate_cloud::{CheckFinding, CheckVerdict, CloudAccount, SizeOffer, owner_tag};
use tidegate_controller::on_thread;
use tidegate_reconcile::capacity::pools::spending_view;
use tidegate_reconcile::capacity::vm_quotas;
use tidegate_reconcile::runs::costs;
use tidegate_scheduler::access::Act;
use tidegate_scheduler::command::{ClientCommand, CloudLimit, QuotaKey, RentalCommand};
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::rental::{CallFailure, VmState};
use utoipa::IntoParams;

/// Returns the account `name` from this controller's configuration file, or a 404 error.
pub(super) fn find_account(app: &App, name: &str) -> ApiResult<Arc<CloudAccount>> {
    let accounts = app.controller.accounts();
    accounts.get(name).cloned().ok_or_else(|| {
        let known: String = accounts.keys().map(|name| format!(", {name}")).collect();
        let name: String = name.chars().take(64).collect();
        not_found(format!(
            "the controller's file has no [providers.{name}]; there are the providers local, static{known}; docs/reference/clouds.md says how to add one"
        ))
    })
}

/// Runs `call` with the account `name` on a blocking thread. A failure becomes status 424, which clients neither retry
/// nor mistake for a controller's fault.
pub(super) async fn call_provider<T: Send + 'static>(
    app: &App,
    name: &str,
    call: impl FnOnce(&CloudAccount) -> Result<T, CallFailure> + Send + 'static,
) -> ApiResult<T> {
    let account = find_account(app, name)?;
    // A request may arrive before a new leader has stored its accounts, so wait up to three seconds for that.
    for _ in 0..30 {
        let name = name.to_owned();
        if app.read(move |core| core.state().rentals().account(&name).is_some()).await? {
            break;
        }
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    on_thread(move || call(&account)).await.map_err(|failure| {
        let detail =
            format!("provider {name}: {failure}; `tidegate provider check {name}` tries all that it needs");
        ApiError::new(424, "provider-failed", "The cloud has refused or failed", detail)
    })
}

/// Fetches the VM sizes that the account `name` can rent.
pub(super) async fn fetch_offers(app: &App, name: &str) -> ApiResult<Vec<SizeOffer>> {
    let catalogue = app.controller.catalogue();
    call_provider(app, name, move |account| account.list_offers(&catalogue)).await
}

/// Returns the console output of a rented VM that did not join.
#[utoipa::path(operation_id = "get_boot_log", tag = "providers", params(("node" = String, Path, description = "The VM's node, such as `n12`.")), responses(
    (status = 200, description = "The VM's console output.", body = BootLogView),
))]
#[get("/api/v1/boot-logs/{node}")]
pub(crate) async fn boot_log(app: web::Data<App>, node: web::Path<String>) -> ApiResult {
    let number = node.trim_start_matches('n').parse();
    let node = NodeId(number.map_err(|_| not_found("name the VM by its node, such as n12"))?);
    let log = app.controller.boot_log(node).await.map_err(internal)?;
    Ok(HttpResponse::Ok().json(BootLogView { log: log.ok_or_else(|| no_boot_log(node))? }))
}

/// Lists the accounts from which pools rent VMs.
#[utoipa::path(operation_id = "list_providers", tag = "providers", responses(
    (status = 200, description = "The accounts in the controller's configuration file, and any others that still have pools.", body = Page<ProviderView>),
))]
#[get("/api/v1/providers")]
pub(crate) async fn list(app: web::Data<App>) -> ApiResult {
    let state = app.read(|core| core.state().fork()).await?;
    Ok(HttpResponse::Ok().json(Page::whole(views(&app, &state))))
}

pub(crate) fn views(app: &App, state: &tidegate_scheduler::State) -> Vec<ProviderView> {
    let has_pools = |name: &str| state.pools().any(|(_, pool)| pool.settings.region == name);
    let accounts = state
        .rentals()
        .accounts()
        .filter(|(name, _)| app.controller.accounts().contains_key(*name) || has_pools(name));
    let months = sum_month_by_account(state);
    let views = accounts.map(|(name, account)| ProviderView {
        name: name.to_owned(),
        location: account.terms.location.clone(),
        owner: owner_tag(state.rentals().cluster(), name),
        vms: account.meter.vms,
        max_vms: account.terms.max_vms,
        spending: spending_view(state, &account.meter, account.terms.limits),
        problem: account.problem.as_ref().map(|(_, problem)| problem.clone()).or_else(|| {
            // In standby, no leader manages the accounts or reports their problems.
            (state.is_standby() && !app.controller.accounts().contains_key(name)).then(|| {
                format!("the controller's file has no [providers.{name}]; add it before the take-over")
            })
        }),
        problem_since: account.problem.as_ref().and_then(|(since, _)| Timestamp::of(*since)),
        longest_deletion_s: state.longest_deletion(name).0 / 1000,
        lacks_limit: app.controller.accounts().get(name).is_some_and(|own| own.settings.lacks_limit()),
        cost: months.get(name).copied().map(costs::view),
    });
    views.collect()
}

/// Checks the credentials, permissions, quota, images and network of an account. Creates nothing.
#[utoipa::path(operation_id = "check_provider", tag = "providers", params(("name" = String, Path, description = "The name of the account.")), responses(
    (status = 200, description = "The result of each check.", body = Page<ProviderFinding>),
))]
#[get("/api/v1/providers/{name}/check")]
pub(crate) async fn check(app: web::Data<App>, name: web::Path<String>) -> ApiResult {
    let state = app.read(|core| core.state().fork()).await?;
    let pools = state.pools().filter(|(_, pool)| pool.settings.region == *name && !pool.deleting);
    let pools: Vec<_> = pools
        .filter_map(|(id, pool)| Some((pool.settings.clone(), state.rentals().pool(id)?.terms.image.clone())))
        .collect();
    let problem = state.rentals().account(&name).and_then(|account| account.problem.clone());
    let servers = app.controller.list_urls().await.map_err(stopping)?;
    let catalogue = app.controller.catalogue();
    let own_name = name.to_string();
    let check =
        move |account: &CloudAccount| Ok(account.check(&own_name, &state, servers, &pools, &catalogue));
    let mut found = call_provider(&app, &name, check).await?;
    found.extend(problem.map(|(_, text)| CheckFinding {
        subject: "leader",
        verdict: CheckVerdict::Failed,
        text,
    }));
    let view = |CheckFinding { subject, verdict, text }| {
        let result = match verdict {
            CheckVerdict::Passed => "ok",
            CheckVerdict::Warning => "warning",
            CheckVerdict::Failed => "failed",
        };
        ProviderFinding { subject: subject.to_owned(), result: result.to_owned(), text }
    };
    Ok(HttpResponse::Ok().json(Page::whole(found.into_iter().map(view).collect())))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct ProviderSizeQuery {
    /// Only VM sizes of this family; case does not matter.
    family: Option<String>,
    /// The tier whose prices are listed: `dedicated` (default) or `low_priority`.
    tier: Option<String>,
}

/// Lists the VM sizes of an account. The prices exclude the disk and the address.
#[utoipa::path(operation_id = "list_provider_sizes", tag = "providers", params(("name" = String, Path, description = "The name of the account."), ProviderSizeQuery), responses(
    (status = 200, description = "All matching VM sizes.", body = Page<SizeView>),
))]
#[get("/api/v1/providers/{name}/sizes")]
pub(crate) async fn list_sizes(
    app: web::Data<App>,
    name: web::Path<String>,
    query: web::Query<ProviderSizeQuery>,
) -> ApiResult {
    let tier = read_tier(query.tier.as_deref()).map_err(|error| bad_request(error.to_string()).at("tier"))?;
    let wanted =
        |size: &SizeView| query.family.as_ref().is_none_or(|family| size.family.eq_ignore_ascii_case(family));
    let view = |offer: SizeOffer| SizeView {
        gpu_model: offer.gpu_model.clone(),
        ..size_list::view(&offer.to_priced_size(tier, 0))
    };
    let views = fetch_offers(&app, &name).await?.into_iter().map(view).filter(wanted);
    Ok(HttpResponse::Ok().json(Page::whole(views.collect())))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct QuotaImportQuery {
    /// If `true`, returns the quotas that would be set, and changes nothing.
    #[serde(default)]
    dry_run: bool,
}

/// Sets the quota of an account to the limits of its cloud, less what other VMs use. From then on, the quota follows both.
#[utoipa::path(operation_id = "import_quota", tag = "providers", params(("name" = String, Path, description = "The name of the account."), QuotaImportQuery), responses(
    (status = 200, description = "The quotas that were set.", body = Page<QuotaView>),
))]
#[post("/api/v1/providers/{name}/quota")]
pub(crate) async fn import_quota(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    name: web::Path<String>,
    query: web::Query<QuotaImportQuery>,
) -> ApiResult {
    let earlier = app.read(|core| core.state().fork()).await?;
    let quotas = call_provider(&app, &name, CloudAccount::quotas).await?;
    let later = app.read(|core| core.state().fork()).await?;
    let limits =
        Vec::from_iter(quotas.iter().map(|quota| quota.subtract_foreign_use(&name, &[&earlier, &later])));
    if limits.is_empty() {
        return Err(ApiError::new(
            422,
            "bad-quota",
            "The quota is invalid",
            format!("provider {name} tells no limit on vCPU"),
        ));
    }
    let key_of =
        |limit: &CloudLimit| QuotaKey::new(name.to_string(), limit.tier).with_family(limit.family.clone());
    let keys: Vec<QuotaKey> = limits.iter().map(key_of).collect();
    let command = ClientCommand::Rental(Box::new(RentalCommand::ImportQuota {
        account: name.to_string(),
        limits,
        is_refresh: false,
    }));
    let after = app.try_out(&caller, command.clone()).await?.after;
    if !query.dry_run {
        app.execute(&caller, key, command).await?;
    }
    Ok(HttpResponse::Ok().json(Page::whole(keys.iter().map(|key| vm_quotas::view(&after, key)).collect())))
}

/// Deletes the VMs, disks, network cards and addresses that another cluster has in an account, even if they are in use.
#[utoipa::path(operation_id = "delete_foreign_vms", tag = "providers", params(("name" = String, Path, description = "The name of the account.")),
    request_body = ForeignVms, responses(
    (status = 200, description = "The IDs of the resources that still existed. Repeat the request until the list is empty.", body = Page<String>),
))]
#[post("/api/v1/providers/{name}/delete-vms")]
pub(crate) async fn delete_vms(
    app: web::Data<App>,
    caller: Caller,
    name: web::Path<String>,
    which: JsonBody<ForeignVms>,
) -> ApiResult {
    let owner = which.into_inner().0.owner;
    let cluster = app.read(|core| core.state().rentals().cluster().to_owned()).await?;
    find_account(&app, &name)?;
    let wrong = |detail: String| Err(bad_request(detail).at("owner"));
    match owner.split_once('-').filter(|_| owner.len() <= 100) {
        None => {
            return wrong(format!(
                "an owner has the form CLUSTER-ACCOUNT; `tidegate provider check {name}` names those that have VMs"
            ));
        }
        Some((of, account)) if of == cluster => {
            return wrong(format!(
                "name the owner of another cluster's VMs; this cluster's go with their pools, as long as its file has [providers.{account}]"
            ));
        }
        Some(_) => {}
    }
    app.authorise(&caller, Act::DeleteVms { provider: name.to_string(), cluster: owner.clone() }).await?;
    let delete = move |account: &CloudAccount| {
        let left = account.list(&owner, true)?.into_iter().filter(|vm| vm.state != VmState::Gone);
        left.map(|vm| account.delete(&vm.id).map(|_| vm.id)).collect::<Result<Vec<_>, _>>()
    };
    Ok(HttpResponse::Ok().json(Page::whole(call_provider(&app, &name, delete).await?)))
}
