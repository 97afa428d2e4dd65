//! Lists and sets quota.

use crate::app::App;
use crate::caller::Caller;
use crate::idempotency_key::IdempotencyKey;
use crate::named_fields::JsonBody;
use crate::problem::{ApiError, ApiResult};
use actix_web::{HttpResponse, get, put, web};
use tidegate_api::{
    Page, QuotaAllowance, QuotaPeriod, QuotaPut, QuotaView, parse_quota_unit, read_region, read_tier,
};
use tidegate_reconcile::capacity::vm_quotas::{
    is_limited, is_visible, list_machines_keys, list_warnings, view,
};
use tidegate_scheduler::State;
use tidegate_scheduler::access::AccessRole;
use tidegate_scheduler::command::{ClientCommand, PoolSettings, QuotaKey};
use tidegate_scheduler::state::machines::MACHINES_REGION;
use tidegate_scheduler::state::quota::{Allowance, Budget, Period};

/// Lists all allowances, and the usage that counts against them.
#[utoipa::path(operation_id = "list_quotas", tag = "quota", responses(
    (status = 200, description = "All quotas.", body = Page<QuotaView>),
))]
#[get("/api/v1/quotas")]
pub(crate) async fn list(app: web::Data<App>, caller: Caller) -> ApiResult {
    let views = app
        .read(move |core| {
            let state = core.state();
            // Always show a family's usage in the whole region. Show a workspace or team only if it or one of its
            // siblings has an allowance.
            let granted: Vec<QuotaKey> =
                state.quota().keys().filter(|key| state.quota().allowance(key).is_some()).collect();
            let shown = |key: &QuotaKey| {
                let whole_region = key.workspace.is_none() && key.family.is_some();
                whole_region || granted.iter().any(|other| are_siblings(key, other))
            };
            let mut keys: Vec<QuotaKey> = state.quota().keys().filter(shown).collect();
            let more: Vec<QuotaKey> = list_machines_keys(state).filter(|key| !keys.contains(key)).collect();
            keys.extend(more);
            let visible = keys.iter().filter(|key| is_visible(state, caller.user(), key));
            visible.map(|key| view(state, key)).collect::<Vec<_>>()
        })
        .await?;
    Ok(HttpResponse::Ok().json(Page::whole(views)))
}

/// Returns `true` if the two keys are equal or siblings: accounts on the same level under the same parent.
fn are_siblings(one: &QuotaKey, other: &QuotaKey) -> bool {
    let of = |key: &QuotaKey| {
        let within = key.team.as_ref().and(key.workspace.clone());
        (
            key.family.clone(),
            key.tier,
            key.region.clone(),
            key.workspace.is_some(),
            key.team.is_some(),
            within,
        )
    };
    of(one) == of(other)
}

/// Sets or removes an allowance. If more is already in use, no new nodes are granted until usage falls.
#[utoipa::path(operation_id = "put_quota", tag = "quota", request_body = QuotaPut, responses(
    (status = 200, description = "The quota after the change.", body = QuotaView),
))]
#[put("/api/v1/quotas")]
pub(crate) async fn put(
    app: web::Data<App>,
    caller: Caller,
    key: IdempotencyKey,
    wanted: JsonBody<QuotaPut>,
) -> ApiResult {
    let state = app.read(|core| core.state().fork()).await?;
    let (granted_to, granted) = parse_change(&app, &state, wanted.into_inner().0).await?;
    app.execute(&caller, key, ClientCommand::SetQuota { key: granted_to.clone(), allowance: granted })
        .await?;
    let response = app.read(move |core| QuotaView {
        warnings: list_warnings(core.state(), &granted_to),
        ..view(core.state(), &granted_to)
    });
    Ok(HttpResponse::Ok().json(response.await?))
}

pub(super) async fn parse_change(
    app: &App,
    state: &State,
    wanted: QuotaPut,
) -> ApiResult<(QuotaKey, Option<Allowance>)> {
    let QuotaPut { family, tier, region, workspace, team, limit, allowance } = wanted;
    let bad = |detail: String| ApiError::new(422, "bad-quota", "The quota is invalid", detail);
    let region = read_region(region.as_deref());
    let family = match family {
        None => None,
        Some(family) if app.controller.accounts().contains_key(&region) => {
            let offers = super::providers::fetch_offers(app, &region).await?;
            let known = offers
                .into_iter()
                .flat_map(|offer| offer.low_priority_family.into_iter().chain([offer.size.family]))
                .find(|known| known.eq_ignore_ascii_case(&family));
            let unknown = format!(
                "provider {region} has no such VM family; `tidegate size list --provider {region}` lists all"
            );
            Some(known.ok_or_else(|| {
                ApiError::new(422, "unknown-family", "There is no such VM family", unknown).at("family")
            })?)
        }
        Some(family) => Some(find_family(app, state, &region, &family)?),
    };
    let tier = read_tier(tier.as_deref()).map_err(|error| bad(error.to_string()).at("tier"))?;
    let granted = match (limit, allowance) {
        (Some(_), Some(_)) => {
            return Err(bad("use either `limit` or `allowance`, not both".to_owned()).at("limit"));
        }
        (Some(limit), None) if workspace.is_none() => Some(Allowance::limited(limit)),
        (Some(limit), None) => Some(Allowance::capped(limit)),
        (None, allowance) => allowance.map(allowance_from),
    };
    Ok((QuotaKey::new(region, tier).with_family(family).with_workspace(workspace).with_team(team), granted))
}

/// Returns the canonical spelling of `family`: that of a static pool's family in the region `machines`, or else the
/// catalogue's. Fails if the family is unknown.
fn find_family(app: &App, state: &State, region: &str, family: &str) -> ApiResult<String> {
    let of_machines =
        state.pools().map(|(_, pool)| &pool.settings).filter(|pool| pool.region == MACHINES_REGION);
    // Include the families of existing quotas, because a quota may outlive its pool and must remain removable.
    let granted = list_machines_keys(state).filter_map(|key| key.family);
    let mut machine_family = of_machines.map(|pool| pool.size.family.clone()).chain(granted);
    let machine_family =
        machine_family.find(|known| region == MACHINES_REGION && known.eq_ignore_ascii_case(family));
    machine_family
        .or_else(|| app.controller.catalogue().family(family).map(str::to_owned))
        .ok_or_else(|| unknown_family(app, family))
}

/// Fails if an operator of a limited workspace would escape its quota by creating a pool in a new location. The
/// `location` of a local pool can be any text, so quotas cannot be set for every location in advance.
pub(super) fn check_location(state: &State, user: &str, wanted: &PoolSettings) -> ApiResult<()> {
    let PoolSettings { workspace, region, .. } = wanted;
    let is_operator = |scope| state.users().role(user, scope) >= Some(AccessRole::Operator);
    // Leave users who may not create the pool at all to the core, which refuses them.
    if is_operator(None) || !is_operator(Some(workspace.as_str())) {
        return Ok(());
    }
    let workspace_keys =
        state.quota().keys().filter(|key| key.workspace.as_ref() == Some(workspace) && key.team.is_none());
    let limited: Vec<String> =
        workspace_keys.filter(|key| is_limited(state, key)).map(|key| key.region).collect();
    let is_in_use = state
        .pools()
        .any(|(_, pool)| pool.settings.workspace == *workspace && pool.settings.region == *region);
    if limited.is_empty() || limited.contains(region) || is_in_use || *region == read_region(None) {
        return Ok(());
    }
    let detail = format!(
        "the quota of workspace {workspace} would not count a pool in region {region:.100}; leave `location` out, or ask an \
         `operator` of the whole cluster to set a limit there or to apply the pool"
    );
    Err(ApiError::new(403, "not-allowed", "The user lacks the role", detail).at("location"))
}

fn unknown_family(app: &App, family: &str) -> ApiError {
    let written: String = family.chars().take(64).collect();
    let plain = written.to_lowercase();
    let is_similar = |known: &&str| {
        let known = known.to_lowercase();
        known.contains(&plain)
            || plain.contains(known.trim_start_matches("standard").trim_end_matches("family"))
    };
    let catalogue = app.controller.catalogue();
    let near: Vec<&str> = catalogue.families().filter(is_similar).take(3).collect();
    // A common mistake is to give a VM size instead of its family.
    let hint = match (app.controller.catalogue().find(&written), near.as_slice()) {
        _ if parse_quota_unit(family).is_some() => {
            "as a unit of what runs hold, it takes neither `--region` nor `--tier`".to_owned()
        }
        (Ok(size), _) => format!("this is a VM size; its family is {}", size.family),
        (Err(_), []) => "`tidegate size list` lists all families".to_owned(),
        (Err(_), near) => format!("did you mean {}?", near.join(" or ")),
    };
    let detail = format!("there is no VM family `{written}`: {hint}");
    ApiError::new(422, "unknown-family", "There is no such VM family", detail).at("family")
}

pub(super) fn allowance_from(wanted: QuotaAllowance) -> Allowance {
    let QuotaAllowance { nominal, borrowing_limit, lending_limit, weight, budget } = wanted;
    let period = |period| match period {
        QuotaPeriod::Day => Period::Day,
        QuotaPeriod::Week => Period::Week,
        QuotaPeriod::Month => Period::Month,
    };
    let budget = budget.map(|budget| Budget::new(budget.vcpu_hours, period(budget.period)));
    Allowance { nominal, borrowing_limit, lending_limit, weight, budget }
}
