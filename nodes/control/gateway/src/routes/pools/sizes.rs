//! Lists VM sizes, and looks up the size that a pool file names.

use crate::app::App;
use crate::problem::ApiError;
use actix_web::{HttpResponse, get, web};
use serde::Deserialize;
use tidegate_api::{Page, SizeView};
use tidegate_reconcile::capacity::pools::gpus;
use tidegate_scheduler::resources::VmSize;
use tidegate_scheduler::state::pools::{DEFAULT_POOL, THIS_MACHINE};
use tidegate_spec::PoolSpec;
use utoipa::IntoParams;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct SizeListQuery {
    /// Only VM sizes of this family; case does not matter.
    family: Option<String>,
}

/// Lists the VM sizes that pools can use.
#[utoipa::path(operation_id = "list_sizes", tag = "pools", params(SizeListQuery), responses(
    (status = 200, description = "All matching VM sizes.", body = Page<SizeView>),
))]
#[get("/api/v1/sizes")]
pub(crate) async fn list(app: web::Data<App>, query: web::Query<SizeListQuery>) -> HttpResponse {
    let wanted =
        |size: &&VmSize| query.family.as_ref().is_none_or(|family| size.family.eq_ignore_ascii_case(family));
    let catalogue = app.controller.catalogue();
    let describe = |size: &VmSize| SizeView {
        price_date: catalogue.find_price_date(&size.name).map(str::to_owned),
        retired: catalogue.retirement(&size.name).map(str::to_owned),
        ..view(size)
    };
    let sizes = catalogue.sizes().filter(wanted).map(describe).collect();
    HttpResponse::Ok().json(Page::whole(sizes))
}

/// Looks up the VM size that `spec` names in the catalogue. Fails if it is unknown, or is the server's own machine and
/// this pool may not use that.
pub(super) fn find_catalogue_size(app: &App, spec: &PoolSpec) -> Result<VmSize, ApiError> {
    let size = app.controller.catalogue().find(spec.size()).map_err(|error| {
        ApiError::new(422, "unknown-size", "There is no such VM size", error.to_string()).at("size")
    })?;
    let is_named = |name| spec.machines().is_none() && spec.name.eq_ignore_ascii_case(name);
    // The `default` pool may have several nodes of this size, which is the supported way to oversubscribe the machine.
    let may_be_machine = is_named(DEFAULT_POOL) || (is_named(THIS_MACHINE) && spec.max_instances() <= 1);
    if size.name == THIS_MACHINE && !may_be_machine {
        let detail = format!(
            "only the pool `{DEFAULT_POOL}` can have this size, or `{THIS_MACHINE}` with one node at most: each further node would \
             offer the same cores, memory and GPUs again"
        );
        return Err(ApiError::new(422, "bad-pool", "The pool is invalid", detail).at("size"));
    }
    Ok(size)
}

pub(super) fn view(size: &VmSize) -> SizeView {
    SizeView {
        name: size.name.clone(),
        family: size.family.clone(),
        vcpu: size.capacity.vcpu,
        memory_mib: size.capacity.memory_mib,
        gpus: gpus(size.capacity.gpu_milli),
        gpu_model: None,
        hourly_price: (size.hourly_price_micros > 0).then(|| size.hourly_price_micros as f64 / 1e6),
        price_date: None,
        retired: None,
    }
}
