//! Describes the settings of a pool, as its file has them.

use super::pool_rules::{add_options, add_stall_rules};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tidegate_api::{MachineSizeView, PoolView, RentalView, SpendingView};
use tidegate_controller::{MachineSettings, ProviderSettings, RentedSettings, wall};
use tidegate_scheduler::State;
use tidegate_scheduler::command::{PoolSettings, RentalTerms, SpendingLimits};
use tidegate_scheduler::ids::PoolId;
use tidegate_scheduler::resources::Resources;
use tidegate_scheduler::state::costs::SpendingMeter;
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::state::rentals::RentedPool;

/// Describes a pool without its nodes and its queue, which the state alone does not tell.
pub fn view_settings(state: &State, id: PoolId, pool: &Pool) -> PoolView {
    let settings = &pool.settings;
    let capacity = if pool.is_unequal() && pool.nodes == 0 { Resources::default() } else { *pool.capacity() };
    let has_machines = state.machines().has_pool(id);
    let rented = state.rentals().pool(id);
    let of_provider = match ProviderSettings::of(state, id) {
        Ok(ProviderSettings::Machines(machines)) => describe_machines(machines),
        Ok(ProviderSettings::Rented(rented_settings)) => rented
            .map_or(Value::Null, |rented| describe_rented(&settings.region, &rented_settings, &rented.terms)),
        // Show the settings as stored, even if this release cannot use them.
        Ok(ProviderSettings::Local(_)) | Err(_) => {
            serde_json::from_slice(&settings.provider).unwrap_or(Value::Null)
        }
    };
    PoolView {
        provider: rented
            .map_or(if has_machines { "static" } else { "local" }, |_| &settings.region)
            .to_owned(),
        rental: rented.map(|rented| view_rental(state, settings, rented)),
        warnings: Vec::new(),
        name: settings.name.clone(),
        is_default: state.default_pool(pool.workspace).is_some_and(|(default, _)| default == id),
        workspace: settings.workspace.clone(),
        team: settings.team.clone(),
        order: variant_name(&settings.order),
        backfill: variant_name(&settings.policy.backfill),
        preemption: variant_name(&settings.policy.preemption),
        min_run_time: settings.policy.min_run_time.0 as f64 / 1000.0,
        headroom: settings.policy.headroom,
        fallbacks: settings.policy.fallbacks.clone(),
        location: settings.region.clone(),
        size: settings.size.name.clone(),
        family: settings.size.family.clone(),
        tier: settings.tier.to_string(),
        vcpu: capacity.vcpu,
        memory_mib: capacity.memory_mib,
        gpus: gpus(capacity.gpu_milli),
        machine_sizes: pool.sizes.as_ref().map(size_views),
        min_instances: settings.min_instances,
        max_instances: settings.max_instances,
        idle_time_before_scale_down: settings.idle_time_before_scale_down.0 as f64 / 1000.0,
        nodes: tidegate_api::NodeCounts::default(),
        open_runs: pool.open_runs,
        queued_elements: 0,
        evictions: pool.evictions,
        boot_seconds: (pool.boot_time.0 > 0).then(|| pool.boot_time.0 as f64 / 1000.0),
        deleting: pool.deleting,
        drained: state.pool_drain(id).map(str::to_owned),
        boot_failures: pool.boot_failures,
        last_failure: pool.last_failure.clone(),
        tidegate: add_options(add_stall_rules(of_provider, pool.stall_rules), &state.pool_options(id)),
    }
}

/// Returns the name of the enum variant `choice`, as job and pool files spell it.
pub fn variant_name(choice: &impl serde::Serialize) -> String {
    serde_json::to_value(choice).ok().and_then(|value| value.as_str().map(str::to_owned)).unwrap_or_default()
}

/// Returns the `tidegate` map of a pool file that would recreate the pool, without the settings that all pools have.
pub fn describe_machines(settings: MachineSettings) -> Value {
    let MachineSettings {
        setup,
        conda,
        containers,
        accelerator,
        mounts,
        checkpoint_store,
        shared_directories,
        ..
    } = settings;
    let given = [
        ("setup", setup.map(Value::from)),
        ("conda", conda.map(Value::from)),
        ("containers", containers.map(Value::from)),
        ("accelerator", accelerator),
        ("checkpoint_store", checkpoint_store.map(Value::from)),
        ("shared_directories", (!shared_directories.is_empty()).then(|| shared_directories.into())),
        ("mounts", (!mounts.is_empty()).then(|| mounts.into())),
    ];
    let given = given.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?)));
    [("provider".to_owned(), json!("static"))].into_iter().chain(given).collect()
}

fn size_views(sizes: &BTreeMap<Resources, u32>) -> Vec<MachineSizeView> {
    let view = |(size, count): (&Resources, &u32)| MachineSizeView {
        count: *count,
        vcpu: size.vcpu,
        memory_mib: size.memory_mib,
        gpus: gpus(size.gpu_milli),
    };
    sizes.iter().map(view).collect()
}

/// Returns the `tidegate` map of a pool file that would recreate the pool, without the settings that all pools have.
fn describe_rented(provider: &str, own: &RentedSettings, rental: &RentalTerms) -> Value {
    let image = rental.image_source.as_ref().unwrap_or(&rental.image);
    let mut all = json!({
        "provider": provider, "image": Some(image).filter(|image| !image.is_empty()), "disk_gb": own.disk_gb,
        "zones": own.zones, "public_ip": own.public_ip, "setup": own.setup, "conda": own.conda, "containers": own.containers,
        "boot_timeout": format!("{}s", rental.boot_timeout.0 / 1000), "power_off_after": format!("{}s", own.power_off_after_s),
        "shared_directories": Some(&own.shared_directories).filter(|all| !all.is_empty()),
        "accelerator": own.accelerator, "checkpoint_store": own.checkpoint_store,
        "mounts": Some(&own.mounts).filter(|mounts| !mounts.is_empty()),
        "max_hourly_cost": rental.limits.hourly.map(dollars), "max_monthly_cost": rental.limits.monthly.map(dollars),
        "fast_network": own.fast_network,
    });
    if let Some(keys) = all.as_object_mut() {
        keys.retain(|_, value| !value.is_null());
    }
    all
}

fn view_rental(state: &State, settings: &PoolSettings, pool: &RentedPool) -> RentalView {
    RentalView {
        hourly_price: Some(settings.size.hourly_price_micros).filter(|price| *price > 0).map(dollars),
        image: pool.image().to_owned(),
        tags: RentedSettings::parse(&settings.provider).unwrap_or_default().tags,
        warnings: Vec::new(),
        image_failure: pool.image_failure.clone(),
        spending: spending_view(state, &pool.meter, pool.terms.limits),
    }
}

pub fn spending_view(state: &State, meter: &SpendingMeter, limits: SpendingLimits) -> SpendingView {
    SpendingView {
        hourly_cost: dollars(meter.hourly),
        max_hourly_cost: limits.hourly.map(dollars),
        monthly_cost: dollars(meter.month(state.plausible_wall(wall()))),
        max_monthly_cost: limits.monthly.map(dollars),
    }
}

pub fn dollars(micros: u64) -> f64 {
    micros as f64 / 1e6
}

/// Converts thousandths of a GPU to a number of GPUs.
pub fn gpus(milli: u32) -> f64 {
    f64::from(milli) / 1000.0
}
