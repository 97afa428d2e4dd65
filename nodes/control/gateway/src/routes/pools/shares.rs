//! Shows who holds what in each pool, with their shares and quotas, and which GPUs are free.

use super::gpu_models::name_model_of_device;
use super::run_quotas::fork_with_time;
use crate::app::{App, run_blocking};
use crate::gpu_view::count_free_milli;
use crate::problem::ApiResult;
use crate::routes::runs::explain::forecast_fork;
use crate::vocabulary::node_state;
use actix_web::{HttpResponse, get, web};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_api::{
    FairShareView, GpuModelView, NodeState, Page, PersonShareView, PoolShareView, RunQuotaView, ShareView,
    TeamShareView,
};
use tidegate_reconcile::capacity::pools::variant_name;
use tidegate_reconcile::capacity::run_quotas;
use tidegate_scheduler::access::principal;
use tidegate_scheduler::forecast::{Fork, ShareFractions, list_shares};
use tidegate_scheduler::gpus::Gpus;
use tidegate_scheduler::ids::{NodeId, PoolId, RunId};
use tidegate_scheduler::run_quota::QuotaHolder;
use tidegate_scheduler::state::DEFAULT_WORKSPACE;
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::state::run_quota::RunQuotaAccount;
use tidegate_scheduler::{Core, Refusal, State};
use utoipa::IntoParams;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct ShareQuery {
    /// Name of the workspace; `default` if absent.
    workspace: Option<String>,
    /// Only this pool.
    pool: Option<String>,
}

/// Lists the resources that teams and users hold in each pool of a workspace, with their shares and limits, and the
/// free GPUs by model.
#[utoipa::path(operation_id = "list_shares", tag = "quota", params(ShareQuery), responses(
    (status = 200, description = "The shares of teams and users, with one item for each pool.", body = Page<PoolShareView>),
))]
#[get("/api/v1/shares")]
pub(crate) async fn list(app: web::Data<App>, query: web::Query<ShareQuery>) -> ApiResult {
    let ShareQuery { workspace, pool } = query.into_inner();
    let workspace = workspace.unwrap_or_else(|| DEFAULT_WORKSPACE.to_owned());
    let read = |core: &Core| (forecast_fork(core), fork_with_time(core).1, list_usable_nodes(core));
    let (fork, now, usable) = app.read(read).await?;
    let items = run_blocking(move || {
        let state = fork.state();
        let workspace = state.workspace(&workspace);
        let pools: Vec<(PoolId, &Pool)> = match pool {
            Some(name) => {
                vec![workspace.and_then(|id| state.find_pool(id, &name)).ok_or(Refusal::UnknownPool(name))?]
            }
            None => state
                .pools()
                .filter(|(_, pool)| Some(pool.workspace) == workspace && !pool.is_pruned)
                .collect(),
        };
        let accounts = state.list_occupied_accounts(now);
        let views = pools.into_iter().map(|pool| view(&app, &fork, pool, &usable, &accounts));
        Ok::<Vec<_>, Refusal>(views.collect())
    });
    Ok(HttpResponse::Ok().json(Page::whole(items.await?)))
}

/// Lists the nodes on which runs can start. Only the core knows which ones are silent.
fn list_usable_nodes(core: &Core) -> BTreeSet<NodeId> {
    let nodes = core.state().nodes();
    let usable = nodes
        .filter(|(id, node)| matches!(node_state(core, *id, node).0, NodeState::Idle | NodeState::Running));
    usable.map(|(id, _)| id).collect()
}

/// The shares in one pool, by team and then by user.
#[derive(Default)]
struct ShareTally(BTreeMap<String, (ShareView, BTreeMap<String, ShareView>)>);

impl ShareTally {
    /// Applies `change` to the shares of both the team and the owner of `run`.
    fn charge(&mut self, state: &State, run: RunId, change: &dyn Fn(&mut ShareView)) {
        let (team, people) = self.0.entry(state.charged_team(run).to_owned()).or_default();
        change(team);
        change(people.entry(principal::user_of(state.owner(run)).to_owned()).or_default());
    }

    /// Adds the resources that the attempts on `node` hold. `models` has the model of each of the node's GPUs.
    fn count_attempts(&mut self, state: &State, node: NodeId, models: &[String]) {
        let fences = state.node(node).into_iter().flat_map(|node| &node.attempts);
        for attempt in fences.filter_map(|fence| state.attempt(*fence)) {
            let gpu_milli = attempt.resources.gpu_milli;
            self.charge(state, attempt.slot.run, &|share| {
                share.running += 1;
                share.vcpu += u64::from(attempt.resources.vcpu);
                add_gpus(&mut share.gpus, gpu_milli);
                for model in attempt.devices.iter().filter_map(|device| models.get(device)) {
                    let each = gpu_milli / attempt.devices.count() as u32;
                    add_gpus(share.gpu_models.entry(model.clone()).or_default(), each);
                }
            });
        }
    }

    fn add_fair_shares(&mut self, fork: &Fork, id: PoolId, pool: &Pool) {
        let add = |share: &mut ShareView, ShareFractions { weight, entitled, present, recent, .. }| {
            let sum = share.fair_share.get_or_insert(FairShareView {
                weight,
                entitled: 0.0,
                present: 0.0,
                recent: 0.0,
            });
            sum.weight = sum.weight.max(weight);
            sum.entitled = (sum.entitled + entitled).min(1.0);
            sum.present += present;
            sum.recent += recent;
        };
        for listed in list_shares(fork, id) {
            // The queue tracks runs without a team separately, but they are charged to the pool's team.
            let name = pool.settings.team.clone().filter(|_| listed.team.is_empty()).unwrap_or(listed.team);
            let (team, people) = self.0.entry(name).or_default();
            add(team, listed.share);
            for (user, share) in listed.people {
                add(people.entry(user).or_default(), share);
            }
        }
    }

    /// Adds the quotas of teams and users. `accounts` are the quota accounts that cover the pool.
    fn add_quotas(&mut self, accounts: &mut dyn Iterator<Item = &RunQuotaAccount>) {
        let mut templates = Vec::new();
        let mut of_users = BTreeMap::new();
        for account in accounts {
            let is_binding = account.limit.is_some()
                || account.spending.is_some()
                || account.allowance.is_some_and(|allowance| allowance.nominal > 0);
            match &account.key.holder {
                QuotaHolder::Team(team) if is_binding => {
                    self.0.entry(team.clone()).or_default().0.quotas.push(run_quotas::view(account));
                }
                QuotaHolder::EachUser if is_binding => templates.push(account),
                QuotaHolder::User(user) if is_binding => {
                    of_users
                        .entry(user.as_str())
                        .or_insert_with(BTreeMap::new)
                        .insert(&account.key.scope, account);
                }
                _ => {}
            }
        }
        for (user, share) in self.0.values_mut().flat_map(|(_, people)| people) {
            // A user who holds no resources has no account, but the `EachUser` quotas still apply.
            let mut user_accounts: BTreeMap<_, _> =
                templates.iter().map(|account| (&account.key.scope, *account)).collect();
            user_accounts.extend(of_users.get(user.as_str()).cloned().unwrap_or_default());
            let describe = |account| RunQuotaView {
                user: Some(user.clone()),
                each_user: false,
                ..run_quotas::view(account)
            };
            share.quotas = user_accounts.into_values().map(describe).collect();
        }
    }
}

/// Adds thousandths of a GPU to a sum, without the error that adding fractions would accumulate.
fn add_gpus(sum: &mut f64, milli: u32) {
    *sum = ((*sum * 1000.0).round() + f64::from(milli)) / 1000.0;
}

fn view(
    app: &App,
    fork: &Fork,
    (id, pool): (PoolId, &Pool),
    usable: &BTreeSet<NodeId>,
    accounts: &[RunQuotaAccount],
) -> PoolShareView {
    let state = fork.state();
    let mut tally = ShareTally::default();
    let mut models: BTreeMap<String, GpuModelView> = BTreeMap::new();
    for (number, node) in state.nodes().filter(|(_, node)| node.pool == id) {
        let free = node.gpus.free();
        let names: Vec<String> =
            (0..free.len()).map(|device| name_model_of_device(app, state, number, pool, device)).collect();
        tally.count_attempts(state, number, &names);
        for (device, model) in names.into_iter().enumerate() {
            let gpus = models
                .entry(model.clone())
                .or_insert_with(|| GpuModelView { model, ..GpuModelView::default() });
            add_gpus(&mut gpus.total, Gpus::WHOLE.into());
            add_gpus(&mut gpus.used, (Gpus::WHOLE - free[device]).into());
            if usable.contains(&number) {
                add_gpus(&mut gpus.free, count_free_milli(state, number, node, device));
            }
        }
    }
    for (number, run) in state.runs().iter().filter(|(_, run)| run.pool == id) {
        if let waiting @ 1.. = run.elements.counts().waiting {
            tally.charge(state, number, &|share| share.queued += u64::from(waiting));
        }
    }
    tally.add_fair_shares(fork, id, pool);
    tally.add_quotas(&mut accounts.iter().filter(|account| account.key.scope.covers(&pool.settings)));
    let teams = tally.0.into_iter().map(|(team, (share, people))| TeamShareView {
        team: Some(team).filter(|team| !team.is_empty()),
        share,
        people: people.into_iter().map(|(user, share)| PersonShareView { user, share }).collect(),
    });
    PoolShareView {
        pool: pool.settings.name.clone(),
        workspace: pool.settings.workspace.clone(),
        order: variant_name(&pool.settings.order),
        gpu_models: models.into_values().collect(),
        teams: teams.collect(),
    }
}
