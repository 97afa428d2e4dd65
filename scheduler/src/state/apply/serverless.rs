//! Chooses the pool of a run that names none: that of the cheapest VM size that quota allows. Missing
//! pools are created.

use super::{ApplyContext, IndexUpdate, State};
use crate::command::{PoolSettings, QueueOrder, Scheduling, Submit};
use crate::ids::{PoolId, WorkspaceId};
use crate::limits::agreed;
use crate::policy::{PoolPolicy, Serverless};
use crate::refusal::{Refusal, check_limit};
use crate::resources::{Tier, VmSize};
use crate::state::pools::{self, Pool, SERVERLESS};
use crate::state::rentals::RentedPool;
use crate::time::Millis;

/// How many VM sizes are fallbacks for each other.
const FALLBACK_GROUP_SIZE: usize = 3;
/// The maximum number of nodes of a pool that is created for runs.
const MAX_INSTANCES: u32 = 1000;
/// How long such a pool keeps an idle node.
const IDLE_TIME: Millis = Millis::seconds(120);

/// Ranks VM sizes: the lowest value is the best. The most serious obstacle is the first field.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SizeObstacles {
    /// The run would not fit even if all quota were free.
    exceeds_quota: bool,
    is_drained: bool,
    lacks_free_quota: bool,
}

impl State {
    /// The pool for a run that names none; created if it does not exist.
    pub(super) fn serverless_pool(
        &mut self,
        workspace: WorkspaceId,
        submit: &Submit,
        serverless: &Serverless,
        context: &mut ApplyContext<'_>,
    ) -> Result<PoolId, Refusal> {
        let count = serverless.sizes.len() as u64;
        check_limit("the number of VM sizes to choose from", count, agreed::SIZES as u64)?;
        let is_rented = self.rentals.account(&serverless.region).is_some();
        let settings = |size: &VmSize| settings(&submit.workspace, serverless, size, is_rented);
        let mut choices: Vec<PoolSettings> = serverless.sizes.iter().map(settings).collect();
        // Check everything before the first pool is created.
        choices.retain(|choice| {
            choice.size.capacity.fits(&submit.need.on(&choice.size.capacity)) && pools::check(choice).is_ok()
        });
        // The sort is stable: among equal choices the cheapest stays first.
        choices.sort_by_cached_key(|choice| self.obstacles(workspace, choice, submit));
        let usable = |choice: &PoolSettings| {
            let known = self.find_pool(workspace, &choice.name);
            known.is_none_or(|(_, pool)| !pool.deleting && pool.can_hold(&submit.need))
        };
        let mut choices: Vec<PoolSettings> =
            choices.into_iter().filter(usable).take(FALLBACK_GROUP_SIZE).collect();
        let names: Vec<String> = choices.iter().map(|choice| choice.name.clone()).collect();
        for choice in &mut choices {
            choice.policy.fallbacks = names.iter().filter(|name| **name != choice.name).cloned().collect();
        }
        let mut first = None;
        for choice in choices {
            let id = match self.find_pool(workspace, &choice.name) {
                Some((id, _)) => id,
                None => {
                    let id = self.add_pool(workspace, choice.clone());
                    if is_rented {
                        self.rentals.pools.insert(id, RentedPool::default());
                    }
                    context.touch(IndexUpdate::Pool(id));
                    self.record_pool(&choice, context);
                    id
                }
            };
            first.get_or_insert(id);
        }
        let refusal = || Refusal::NoSize { need: submit.need.to_string(), tier: serverless.tier };
        let first = first.ok_or_else(refusal)?;
        // The sizes of an account have the prices of one tier, so they say nothing about dedicated VMs.
        if serverless.tier == Tier::LowPriority && may_need_dedicated(&submit.scheduling) && !is_rented {
            // The run may move to this pool later. If no size fits, it stays where it is.
            let dedicated = Serverless { tier: Tier::Dedicated, ..serverless.clone() };
            self.serverless_pool(workspace, submit, &dedicated, context).ok();
        }
        Ok(first)
    }

    /// Whether a pool still has the settings of an automatically created one. The name alone proves nothing, since clients
    /// can use it too.
    pub(crate) fn is_as_created_for_runs(&self, id: PoolId, pool: &Pool) -> bool {
        let found = &pool.settings;
        let region = found.region.clone();
        let provider = found.provider.clone();
        let serverless = Serverless { tier: found.tier, region, sizes: Vec::new(), provider };
        let policy = PoolPolicy { fallbacks: found.policy.fallbacks.clone(), ..PoolPolicy::default() };
        *found
            == PoolSettings {
                policy,
                ..settings(&found.workspace, &serverless, &found.size, self.rentals.pool(id).is_some())
            }
    }

    /// What speaks against a VM size for this run.
    fn obstacles(&self, workspace: WorkspaceId, choice: &PoolSettings, submit: &Submit) -> SizeObstacles {
        let account = choice.account();
        let members = if submit.scheduling.gang.is_some() { submit.count } else { 1 };
        let vcpu = u64::from(choice.size.capacity.vcpu) * u64::from(members);
        let lacks_free_quota = self.quota.room(&account, vcpu, self.moment()) == 0;
        let known = self.find_pool(workspace, &choice.name);
        let is_drained = known.is_some_and(|(id, _)| self.pool_drain(id).is_some());
        SizeObstacles {
            exceeds_quota: lacks_free_quota && !self.quota.could_ever(&account, vcpu),
            is_drained,
            lacks_free_quota,
        }
    }
}

/// Whether the run may move from low-priority to dedicated VMs.
fn may_need_dedicated(scheduling: &Scheduling) -> bool {
    scheduling.dedicated_after.is_some() || scheduling.deadline.is_some()
}

fn settings(workspace: &str, serverless: &Serverless, size: &VmSize, is_rented: bool) -> PoolSettings {
    let tier = match serverless.tier {
        Tier::Dedicated => "",
        Tier::LowPriority => "-low-priority",
    };
    // Several accounts may have a size of the same name.
    let name = if is_rented {
        format!("{}-{}", serverless.region, size.name.replace('.', "-"))
    } else {
        size.name.clone()
    };
    PoolSettings {
        workspace: workspace.to_owned(),
        name: format!("{SERVERLESS}{name}{tier}"),
        team: None,
        region: serverless.region.clone(),
        size: size.clone(),
        tier: serverless.tier,
        min_instances: 0,
        max_instances: MAX_INSTANCES,
        idle_time_before_scale_down: IDLE_TIME,
        order: QueueOrder::Fair,
        policy: PoolPolicy::default(),
        provider: serverless.provider.clone(),
    }
}
