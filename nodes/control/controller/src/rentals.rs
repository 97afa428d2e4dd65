//! Drives the core's reconciler for each provider account while this controller leads.

mod boot_logs;
mod orders;
mod refresh;

use crate::controller::Controller;
use actix::Arbiter;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tidegate_cloud::{CloudAccount, owner_tag};
use tidegate_os::erased::{ErasedResult, erase};
use tidegate_provider::RentedSettings;
use tidegate_scheduler::command::{AccountTerms, ClientCommand, RentalCommand, ServerlessTerms};
use tidegate_scheduler::ids::PoolId;
use tidegate_scheduler::rental::{CloudAnswer, CloudCall, Pacing, Reconciler, RentingPool};
use tidegate_scheduler::resources::Tier;
use tidegate_scheduler::time::Millis;
use tidegate_scheduler::{Core, Input, Refusal, State, version};
use tokio::sync::{mpsc, oneshot};

/// The maximum interval between two steps of the reconciler.
const TICK: Duration = Duration::from_millis(250);

/// Runs the blocking function `work` on a detached thread, and returns its result. The controller does not wait for the
/// thread when it stops, because a call to a cloud can take minutes.
pub async fn on_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    run_erased_on_thread(erase(work)).await.restore()
}

async fn run_erased_on_thread(work: Box<dyn FnOnce() -> ErasedResult + Send>) -> ErasedResult {
    let (done, result) = oneshot::channel();
    // The receiver is gone if the controller has stopped.
    std::thread::spawn(move || drop(done.send(work())));
    result.await.expect("a call to a cloud has panicked")
}

pub(crate) fn start(thread: &Arbiter, controller: Controller) {
    thread.spawn_fn(move || {
        for (name, account) in controller.accounts() {
            actix_rt::spawn(refresh::keep_fresh(controller.clone(), name.clone(), account.clone()));
        }
        actix_rt::spawn(lead(controller));
    });
}

async fn lead(controller: Controller) -> Option<()> {
    let mut leadership = controller.leadership();
    loop {
        leadership.wait_for(|now| now.leading).await.ok()?;
        let known = |core: &Core| {
            (core.term(), core.state().rentals().accounts().map(|(name, _)| name.to_owned()).collect())
        };
        let (term, mut names): (u64, BTreeSet<String>) = controller.read(known).await.ok()?;
        names.extend(controller.accounts().keys().cloned());
        if names.is_empty() {
            leadership.changed().await.ok()?;
        }
        join_all(names.iter().map(|name| drive(&controller, name, term))).await;
    }
}

/// Reconciles the VMs of the account `name` until the Raft term `term` ends.
async fn drive(controller: &Controller, name: &str, term: u64) -> Option<()> {
    let account = controller.accounts().get(name);
    let mut reconciler =
        Reconciler::new(account.map_or(Pacing::every(Millis::NEVER), |account| account.settings.pacing()));
    let (response_tx, mut response_rx) = mpsc::unbounded_channel();
    let mut first = None;
    loop {
        // Wake the core, because a single controller without nodes sets no timer, but VMs and leftover resources can
        // outlive their nodes.
        controller.0.handles.core.input(Input::Wake);
        let look = move |core: &Core| {
            (core.is_leading() && core.term() == term).then(|| (core.state().fork(), core.cluster_now()))
        };
        let (state, now) = controller.read(look).await.ok()??;
        for response in first.take().into_iter().chain(std::iter::from_fn(|| response_rx.try_recv().ok())) {
            reconciler.answer(now, response);
        }
        let known = state.rentals().account(name);
        if state.is_standby() {
            tokio::time::sleep(TICK).await;
            continue;
        }
        let problem = match (account, known) {
            (Some(account), known) if is_outdated(account, &state, name) || known.is_none() => {
                register(controller, name, find_terms(account, &state)).await;
                None
            }
            (Some(account), Some(known)) if known.terms.location == account.settings.to_scheduler_settings().location => {
                let step = reconciler.step(now, &state, &pools(&state, name, account));
                for (node, event) in step.events {
                    controller.0.handles.core.input(Input::Provider { node, event });
                }
                if step.calls.iter().any(|call| lacks_dedicated_price(&state, call)) {
                    let store = refresh::store_prices(controller.clone(), name.to_owned(), account.clone(), state.fork());
                    actix_rt::spawn(store);
                }
                for call in step.calls {
                    let response = call_cloud(controller.clone(), account.clone(), name, &state, call);
                    let response_tx = response_tx.clone();
                    // The receiver is gone if the term has ended.
                    actix_rt::spawn(async move { drop(response_tx.send(response.await)) });
                }
                reconciler.problem()
            }
            (Some(account), Some(known)) => Some(format!(
                "it has VMs in {}, but the leader's file now says {}, so no VM is created or deleted; change the file back until they are gone",
                known.terms.location,
                account.settings.to_scheduler_settings().location
            )),
            (_, known) => known.map(|known| {
                format!("the leader's file has no [providers.{name}] for {}, so no VM is created or deleted there; put that table back", known.terms.location)
            }),
        };
        // A cloud's error message can vary between calls, so only the first error of each kind is stored.
        let kind = |text: &str| text.split(':').take(2).collect::<String>();
        if known.is_some_and(|known| {
            known.problem.as_ref().map(|(_, text)| kind(text)) != problem.as_deref().map(kind)
        }) {
            tracing::warn!(provider = name, "{}", problem.as_deref().unwrap_or("the provider works again"));
            send(controller, RentalCommand::SetProblem { account: name.to_owned(), problem }).await;
        }
        drop(state);
        first = tokio::time::timeout(TICK, response_rx.recv()).await.ok().flatten();
    }
}

/// Returns whether `call` creates a low-priority VM whose saving the ledger could not count.
fn lacks_dedicated_price(state: &State, call: &CloudCall) -> bool {
    let CloudCall::Create { node, .. } = call else { return false };
    let Some(id) = state.node(*node).map(|node| node.pool) else { return false };
    state.pool(id).is_some_and(|pool| pool.settings.tier == Tier::LowPriority)
        && state.rentals().pool(id).is_some_and(|pool| pool.dedicated_price.is_none())
}

/// Returns `true` if the account's terms in `state` must be updated from the configuration file. The location is
/// ignored while VMs exist, because it cannot change then.
fn is_outdated(account: &CloudAccount, state: &State, name: &str) -> bool {
    state.rentals().account(name).is_some_and(|known| {
        let settings = find_terms(account, state);
        let location = if known.meter.vms > 0 { &known.terms.location } else { &settings.location }.clone();
        known.terms != AccountTerms { location, ..settings }
    })
}

/// Returns the account's terms in the configuration file, without those that the cluster's machine version cannot store
/// yet. No VM is created or deleted while the terms are refused.
fn find_terms(account: &CloudAccount, state: &State) -> AccountTerms {
    let terms = account.settings.to_scheduler_settings();
    if state.version() >= version::OFFERS {
        return terms;
    }
    AccountTerms { serverless: ServerlessTerms::default(), image_hash: 0, ..terms }
}

async fn register(controller: &Controller, name: &str, terms: AccountTerms) {
    match controller.load_sealing_key().await {
        Ok((_, key)) => {
            let cluster = format!("{:012x}", rand::random::<u64>() >> 16);
            send(controller, RentalCommand::SetAccount { account: name.to_owned(), terms, cluster, key })
                .await;
        }
        Err(error) => tracing::warn!(provider = name, %error, "the provider cannot be set up yet"),
    }
}

/// Executes `command`. A refusal is only logged, because callers repeat the command until the state reflects it.
async fn send(controller: &Controller, command: RentalCommand) {
    let response = controller.execute(None, ClientCommand::Rental(Box::new(command))).await;
    // `OtherSecretsKey` is expected when several accounts are set up concurrently, because only one of them creates the
    // secrets key.
    if let Some(refusal) = response.err().filter(|refusal| *refusal != Refusal::OtherSecretsKey) {
        tracing::warn!(%refusal, "a change of a provider was refused");
    }
}

fn pools(state: &State, name: &str, account: &CloudAccount) -> BTreeMap<PoolId, RentingPool> {
    let of_account = state.pools().filter(|(_, pool)| pool.settings.region == name);
    let renting = of_account.filter_map(|(id, pool)| {
        let boot_timeout = state.rentals().pool(id)?.terms.boot_timeout;
        // Invalid provider settings are reported elsewhere: they fail each VM request with the parse error.
        let rented = RentedSettings::parse(&pool.settings.provider).unwrap_or_default();
        Some((
            id,
            RentingPool {
                zones: account.zones(&pool.settings.size.name, &rented),
                boot_timeout,
                is_one_zone: rented.has_fast_network(),
            },
        ))
    });
    renting.collect()
}

fn call_cloud(
    controller: Controller,
    account: Arc<CloudAccount>,
    name: &str,
    state: &State,
    call: CloudCall,
) -> impl Future<Output = CloudAnswer> + use<> {
    let owner = owner_tag(state.rentals().cluster(), name);
    let name = name.to_owned();
    async move {
        match call {
            CloudCall::List { with_leftovers } => {
                CloudAnswer::Listed(on_thread(move || account.list(&owner, with_leftovers)).await)
            }
            CloudCall::Create { node, zone } => {
                let result = match orders::order(&controller, &account, owner, node, zone.clone()).await {
                    Ok(order) => on_thread(move || account.create(order)).await,
                    Err(failure) => Err(failure),
                };
                match &result {
                    Ok(vm) => tracing::info!(provider = name, %node, zone, vm = vm.id, "a VM is created"),
                    Err(failure) => {
                        tracing::warn!(provider = name, %node, zone, %failure, "a request for a VM failed")
                    }
                }
                CloudAnswer::Created { node, result }
            }
            CloudCall::Delete { vm } => {
                on_thread(move || CloudAnswer::Deleted { result: account.delete(&vm), vm }).await
            }
            CloudCall::Describe { vm } => {
                on_thread(move || CloudAnswer::Described { result: account.describe(&vm), vm }).await
            }
            CloudCall::ReadBootLog { node, vm } => {
                let directory = controller.boot_logs();
                let read = move || account.boot_log(&vm).map(|log| boot_logs::keep(&directory, node, &log));
                CloudAnswer::BootLog { node, result: on_thread(read).await }
            }
        }
    }
}
