//! Periodically refreshes an account's VM sizes and prices on every controller. The leader also stores the prices, the
//! quota and the successors of withdrawn images in the state.

use super::{on_thread, send};
use crate::controller::Controller;
use std::sync::Arc;
use std::time::Duration;
use tidegate_cloud::{CloudAccount, PoolImage};
use tidegate_provider::{Catalogue, RentedSettings};
use tidegate_scheduler::command::RentalCommand;
use tidegate_scheduler::rental::CallFailure;
use tidegate_scheduler::resources::Tier;
use tidegate_scheduler::{Core, State, version};

/// The number of refresh rounds between two reads of the price list. Twelve rounds take an hour.
const PRICE_ROUNDS: u64 = 12;

pub(super) async fn keep_fresh(controller: Controller, name: String, account: Arc<CloudAccount>) {
    for round in 0.. {
        let Ok(state) = controller.read(|core| core.is_leading().then(|| core.state().fork())).await else {
            return;
        };
        let of = account.clone();
        let named = name.clone();
        let catalogue = controller.catalogue();
        let changes = on_thread(move || {
            let prices = if round % PRICE_ROUNDS == 0 { of.refresh_offers(&catalogue) } else { Ok(()) };
            let changes = state.iter().flat_map(|state| {
                [
                    compute_price_changes(state, &named, &of, &catalogue),
                    Ok(find_image_changes(state, &named, &of)),
                ]
            });
            changes.chain([prices.map(|()| Vec::new())]).collect::<Vec<_>>()
        });
        for changes in changes.await {
            match changes {
                Ok(commands) => {
                    for command in commands {
                        send(&controller, command).await;
                    }
                }
                Err(failure) => tracing::warn!(provider = name, %failure, "prices stay as they are"),
            }
        }
        if let Err(failure) = follow_quota(&controller, &name, account.clone()).await {
            tracing::warn!(provider = name, %failure, "the quota stays as it is");
        }
        tokio::time::sleep(Duration::from_millis(account.settings.pacing().sweep.0)).await;
    }
}

/// Stores the account's known prices in `state` at once, for a pool whose first VM should not wait for the next round.
pub(super) async fn store_prices(
    controller: Controller,
    name: String,
    account: Arc<CloudAccount>,
    state: State,
) {
    let (named, catalogue) = (name.clone(), controller.catalogue());
    match on_thread(move || compute_price_changes(&state, &named, &account, &catalogue)).await {
        Ok(commands) => {
            for command in commands {
                send(&controller, command).await;
            }
        }
        Err(failure) => tracing::warn!(provider = name, %failure, "prices stay as they are"),
    }
}

/// Returns the commands that update the prices of the account's pools to the current offers. A pool whose price is no
/// longer known keeps its old price.
fn compute_price_changes(
    state: &State,
    name: &str,
    account: &CloudAccount,
    catalogue: &Catalogue,
) -> Result<Vec<RentalCommand>, CallFailure> {
    let offers = account.list_offers(catalogue)?;
    let mut changes = Vec::new();
    for (id, pool) in state.pools().filter(|(_, pool)| pool.settings.region == name) {
        let settings = &pool.settings;
        let offer = offers.iter().find(|offer| offer.size.name == settings.size.name);
        let (Some(offer), Some(rented), Ok(own)) =
            (offer, state.rentals().pool(id), account.settings.read_pool_settings(settings))
        else {
            continue;
        };
        let find_price = |tier| offer.to_priced_size(tier, account.extras(&own)).hourly_price_micros;

        let price = find_price(settings.tier);
        if price != 0 && price != settings.size.hourly_price_micros {
            changes.push(RentalCommand::SetPrice { pool: id, price });
        }
        let price = find_price(Tier::Dedicated);
        let is_compared = settings.tier == Tier::LowPriority && state.version() >= version::FIRM_LIMITS;
        if is_compared && price != 0 && Some(price) != rented.dedicated_price {
            changes.push(RentalCommand::SetDedicatedPrice { pool: id, price });
        }
    }
    Ok(changes)
}

/// Returns the commands that replace the images that the cloud has withdrawn, in the pools that do not pin theirs.
fn find_image_changes(state: &State, name: &str, account: &CloudAccount) -> Vec<RentalCommand> {
    let mut changes = Vec::new();
    for (id, pool) in state.pools().filter(|(_, pool)| pool.settings.region == name) {
        let Some(rented) = state.rentals().pool(id).filter(|rented| rented.terms.image_source.is_some())
        else {
            continue;
        };
        let Ok(settings) = RentedSettings::parse(&pool.settings.provider) else { continue };
        let known = PoolImage { id: rented.image().to_owned(), source: rented.terms.image_source.clone() };
        match account.renew_image(known, &pool.settings.size, &settings) {
            Ok(image) if image.id == rented.image() => {}
            Ok(image) => {
                tracing::info!(pool = pool.settings.name, image = image.id, "a withdrawn image is replaced");
                changes.push(RentalCommand::RenewImage {
                    pool: id,
                    withdrawn: rented.image().to_owned(),
                    image: image.id,
                });
            }
            Err(failure) => {
                tracing::warn!(pool = pool.settings.name, %failure, "the image cannot be renewed")
            }
        }
    }
    changes
}

/// Sets the quota to what the cloud's limits leave for this cluster, if this controller leads and the quota was imported.
async fn follow_quota(
    controller: &Controller,
    name: &str,
    account: Arc<CloudAccount>,
) -> Result<(), CallFailure> {
    let fork = |core: &Core| core.is_leading().then(|| core.state().fork());
    let Ok(Some(before)) = controller.read(fork).await else { return Ok(()) };
    let Some(known) = before.rentals().account(name).filter(|known| !known.imported.is_empty()) else {
        return Ok(());
    };
    let quotas = on_thread(move || account.quotas()).await?;
    let Ok(Some(after)) = controller.read(fork).await else { return Ok(()) };

    let limits =
        Vec::from_iter(quotas.iter().map(|quota| quota.subtract_foreign_use(name, &[&before, &after])));
    if !limits.is_empty() && limits != *known.imported {
        send(controller, RentalCommand::ImportQuota { account: name.to_owned(), limits, is_refresh: true })
            .await;
    }
    Ok(())
}
