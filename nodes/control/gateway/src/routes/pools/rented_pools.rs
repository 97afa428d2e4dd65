//! Creates and describes pools whose nodes are rented VMs.

use super::{agent_rights, providers, settings};
use crate::app::App;
use crate::caller::Caller;
use crate::problem::{ApiError, ApiResult};
use tidegate_api::read_region;
use tidegate_cloud::{CloudAccount, PoolImage, SizeOffer, micros};
use tidegate_controller::RentedSettings;
use tidegate_scheduler::command::{ClientCommand, RentalCommand, RentalTerms, SpendingLimits};
use tidegate_scheduler::resources::VmSize;
use tidegate_scheduler::state::rentals::RentedPool;
use tidegate_scheduler::time::Millis;
use tidegate_scheduler::{Core, version};
use tidegate_spec::{PoolSpec, RentedPoolSpec, nearest};

fn bad(key: &str, detail: String) -> ApiError {
    ApiError::new(422, "bad-pool", "The pool is invalid", detail).at(key)
}

/// Builds the command that creates or changes a pool of rented VMs. An existing pool keeps its image if `spec` names
/// none.
pub(super) async fn build_command(
    app: &App,
    caller: &Caller,
    workspace: String,
    spec: &PoolSpec,
    rented: &RentedPoolSpec,
) -> ApiResult<ClientCommand> {
    let name = &rented.provider;
    let account =
        providers::find_account(app, name).map_err(|error| bad("tidegate.provider", error.0.detail))?;
    if !account.settings.admits(&workspace) {
        return Err(bad(
            "tidegate.provider",
            format!("workspace {workspace} is not in the `workspaces` of [providers.{name}]"),
        ));
    }
    let mut provider_settings = build_provider_settings(&account, spec, rented)?;
    let offers = providers::fetch_offers(app, name).await?;
    account.settings.check_tags(&provider_settings.tags).map_err(|failure| bad("tags", failure.message))?;
    let offer = find_size(&offers, spec, name)?;
    // EC2 gives no public address to a VM with several fast network interfaces. The response mentions this, and a pool
    // that explicitly requires the address is rejected.
    provider_settings.public_ip &=
        !(provider_settings.has_fast_network() && offer.fast_interfaces > 1 && rented.public_ip.is_none());
    account
        .check_fast_network(offer, spec.tier().into(), spec.max_instances(), &provider_settings)
        .map_err(|failure| bad("tidegate.fast_network", failure.message))?;
    check_network_change(app, workspace.clone(), spec.name.clone(), &provider_settings).await?;
    let size = offer.to_priced_size(spec.tier().into(), account.extras(&provider_settings));
    check_pod_devices(&account, rented, &size)?;
    account
        .check_zones(&size.name, &provider_settings)
        .map_err(|failure| bad("tidegate.zones", failure.message))?;
    let of = workspace.clone();
    let pool = spec.name.clone();
    let known = move |core: &Core| {
        let (id, pool) = core.state().find_pool(core.state().workspace(&of)?, &pool)?;
        Some((find_current_image(core.state().rentals().pool(id)?), pool.settings.size.clone()))
    };
    let (previous, known_size) = app.read(known).await?.unzip();
    // An existing pool keeps the capacity that its VM size had originally; only the price is updated.
    let known_size = known_size.filter(|known| known.name == size.name);
    let mut size = VmSize { hourly_price_micros: size.hourly_price_micros, ..known_size.unwrap_or(size) };
    if let Some(count) = rented.accelerator.as_ref().and_then(|accelerator| accelerator.count) {
        size.capacity.gpu_milli = count * 1000;
    }
    let kept = previous.and_then(|previous| previous.keep_for(rented.image.as_deref()));
    if kept.is_none() {
        if rented.image.is_none() && !offer.has_default_image {
            let detail = format!(
                "no default image works on {}; name an `image` that does, and install any GPU driver that it lacks in `setup`",
                size.name
            );
            return Err(bad("tidegate.image", detail));
        }
        agent_rights::check_image(app, caller, &workspace, rented.image.is_some())?;
    }
    let image = resolve_image(app, rented, kept, size.clone(), provider_settings.clone()).await?;
    let settings = settings(spec, workspace, size, provider_settings.to_json()).with_region(name.clone());
    agent_rights::check(app, caller, &settings).await?;
    let terms = build_terms(rented, image);
    Ok(ClientCommand::Rental(Box::new(RentalCommand::ApplyPool { settings, terms })))
}

/// Returns the image of the pool's next VM.
fn find_current_image(pool: &RentedPool) -> PoolImage {
    // After a failure the pool is back on an earlier image, which has nothing to do with the source of the failed one.
    let source = if pool.image_failure.is_none() { pool.terms.image_source.clone() } else { None };
    PoolImage { id: pool.image().to_owned(), source }
}

/// Returns the image `kept` if the cloud still has it, and otherwise resolves the one that the pool's file asks for.
async fn resolve_image(
    app: &App,
    rented: &RentedPoolSpec,
    kept: Option<PoolImage>,
    size: VmSize,
    settings: RentedSettings,
) -> ApiResult<PoolImage> {
    let named = rented.image.clone().unwrap_or_default();
    let find = move |account: &CloudAccount| match kept {
        Some(kept) => account.renew_image(kept, &size, &settings),
        None => account.image(&named, &size, &settings),
    };
    let mut image = providers::call_provider(app, &rented.provider, find)
        .await
        .map_err(|error| error.at("tidegate.image"))?;
    if app.read(|core| core.state().version()).await? < version::VM_LIFECYCLE {
        image.source = None;
    }
    Ok(image)
}

fn build_terms(rented: &RentedPoolSpec, image: PoolImage) -> RentalTerms {
    RentalTerms {
        limits: SpendingLimits {
            hourly: rented.max_hourly_cost.map(micros),
            monthly: rented.max_monthly_cost.map(micros),
            ..SpendingLimits::default()
        },
        boot_timeout: rented.boot_timeout.map_or(RentalTerms::default().boot_timeout, Millis::seconds),
        image: image.id,
        image_source: image.source,
    }
}

/// Refuses a change that would leave the VMs of a pool in different networks.
async fn check_network_change(
    app: &App,
    workspace: String,
    name: String,
    own: &RentedSettings,
) -> ApiResult<()> {
    let read = move |core: &Core| {
        let state = core.state();
        let pool = state.workspace(&workspace).and_then(|workspace| state.find_pool(workspace, &name));
        let in_use = pool.filter(|(_, pool)| pool.nodes > 0).map(|(_, pool)| &pool.settings.provider);
        in_use.and_then(|stored| RentedSettings::parse(stored).ok())
    };
    if app.read(read).await?.is_none_or(|stored| stored.has_fast_network() == own.has_fast_network()) {
        return Ok(());
    }
    let detail = "it cannot change while the pool has VMs, which keep their network; let them leave first, or make another pool";
    Err(bad("tidegate.fast_network", detail.to_owned()))
}

/// Returns warnings about the zones and the network in `spec` that the user may not intend.
pub(super) async fn list_warnings(app: &App, spec: &PoolSpec) -> ApiResult<Vec<String>> {
    let Some(rented) = spec.rented() else { return Ok(Vec::new()) };
    let account = providers::find_account(app, &rented.provider)?;
    let own = build_provider_settings(&account, spec, rented)?;
    let offers = providers::fetch_offers(app, &rented.provider).await?;
    let offer = find_size(&offers, spec, &rented.provider)?;
    let unused = account.describe_unused_network(offer, spec.tier().into(), spec.max_instances(), &own);
    let private = (own.has_fast_network() && offer.fast_interfaces > 1 && own.public_ip).then(|| {
        format!(
            "with its {} network interfaces, a {} gets no public address, so it needs a NAT gateway to download packages; \
             `tidegate.public_ip: false` hides this warning",
            offer.fast_interfaces, offer.size.name
        )
    });
    let zones = account
        .check_zones(&offer.size.name, &own)
        .map_err(|failure| bad("tidegate.zones", failure.message))?;
    Ok(zones.into_iter().chain(unused).chain(private).collect())
}

/// Fails if the pool's accelerator does not match the devices that a Pod of `size` requests. A Pod has only those
/// devices, so it would fail its health check, and so would every replacement.
fn check_pod_devices(account: &CloudAccount, rented: &RentedPoolSpec, size: &VmSize) -> ApiResult<()> {
    let Some(resource) = account.settings.gpu_resource(&size.name) else { return Ok(()) };
    let count = size.capacity.gpu_milli / 1000;
    let is_nvidia = resource.starts_with("nvidia.com/");
    let fits = match &rented.accelerator {
        Some(named) => count > 0 && named.count.is_none() && (named.is_nvidia() || !is_nvidia),
        None => is_nvidia || resource == "amd.com/gpu",
    };
    if fits {
        return Ok(());
    }
    let detail = format!(
        "a Pod of size {} has {count} of {resource}; name that kind without a `count`, or a size with other `gpus` and \
         `gpu_resource`",
        size.name
    );
    Err(bad("tidegate.accelerator", detail))
}

fn build_provider_settings(
    account: &CloudAccount,
    spec: &PoolSpec,
    rented: &RentedPoolSpec,
) -> ApiResult<RentedSettings> {
    let name = &rented.provider;
    let region = account.settings.region();
    let zones = account.settings.zones();
    let location = spec.location.as_deref().map(|location| read_region(Some(location)));
    if let Some(location) = location.filter(|location| location != name && location != region) {
        return Err(bad(
            "location",
            format!("provider {name} is not in {location}; remove `location`, or name another provider"),
        ));
    }
    if let Some(zone) = rented.zones.iter().find(|zone| !zones.contains(zone)) {
        return Err(bad(
            "tidegate.zones",
            format!("`{zone}` is not among the `zones` of [providers.{name}]: {zones:?}"),
        ));
    }
    if rented.public_ip == Some(true) && !spec.enable_node_public_ip {
        return Err(bad(
            "tidegate.public_ip",
            "`enable_node_public_ip` says the opposite; remove one of them".into(),
        ));
    }
    let defaults = RentedSettings::default();
    Ok(RentedSettings {
        disk_gb: rented.disk_gb.unwrap_or(defaults.disk_gb),
        public_ip: spec.enable_node_public_ip && rented.public_ip.unwrap_or(defaults.public_ip),
        fast_network: rented.fast_network,
        zones: rented.zones.clone(),
        setup: rented.setup.clone(),
        power_off_after_s: rented.power_off_after.unwrap_or(defaults.power_off_after_s),
        conda: rented.conda,
        containers: rented.containers,
        accelerator: super::accelerators::stored_accelerator(spec),
        tags: spec.tags.clone().into_iter().flatten().collect(),
        mounts: spec.stored_mounts(),
        checkpoint_store: spec.checkpoint_store().map(str::to_owned),
        shared_directories: spec.shared_directories().to_vec(),
    })
}

fn find_size<'a>(offers: &'a [SizeOffer], spec: &PoolSpec, provider: &str) -> ApiResult<&'a SizeOffer> {
    offers.iter().find(|offer| offer.size.name.eq_ignore_ascii_case(spec.size())).ok_or_else(|| {
        let written: String = spec.size().chars().take(64).collect();
        let near = nearest(&written, offers.iter().map(|offer| offer.size.name.as_str()));
        let near = near.map(|near| format!(" did you mean {near}?")).unwrap_or_default();
        let missing = if spec.size.is_some() {
            format!("lists no size `{written}` that it can rent in its region and that runs the controller's program")
        } else {
            "needs a `size`".into()
        };
        let detail = format!(
            "provider {provider} {missing};{near} `tidegate size list --provider {provider}` lists all"
        );
        ApiError::new(422, "unknown-size", "There is no such VM size", detail).at("size")
    })
}
