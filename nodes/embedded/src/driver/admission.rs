//! The leader's choice of a pool for new work, and the end of the pools and quota that the builder no longer has.

use super::EmbeddedDriver;
use crate::ledger::{BuilderNames, LedgerNote};
use std::collections::BTreeMap;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::ids::{DEFAULT_WORKSPACE, NodeId, PoolId};
use tidegate_scheduler::resources::{Need, Resources};
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::state::quota::Account;
use tidegate_scheduler::{Refusal, State};

/// Why `members` calls cannot start at once in this pool, even if all others end but those that have `kept` of their nodes.
pub(super) fn no_room(
    state: &State,
    id: PoolId,
    need: Need,
    members: u32,
    kept: &BTreeMap<NodeId, Resources>,
) -> Option<String> {
    let pool =
        state.pool(id).filter(|pool| pool.settings.policy.fallbacks.is_empty() && pool.can_hold(&need))?;
    let (size, most) = (pool.capacity(), pool.settings.max_instances);
    let (need, mut lacking, mut nodes, mut kept_vcpu) = (need.on(size), u64::from(members), 0, 0);
    for (node, used) in kept {
        let of = state.node(*node)?.pool;
        kept_vcpu += u64::from(state.pool(of)?.capacity().vcpu);
        if of == id {
            nodes += 1;
            lacking = lacking.saturating_sub(size.minus(used)?.times(&need));
        }
    }
    let more = Some(lacking.div_ceil(size.times(&need).max(1))).filter(|more| *more > 0)?;
    let (nodes, name) = (nodes + more, &pool.settings.name);
    if nodes > most.into() {
        return Some(format!("it needs {nodes} of the nodes of pool {name} at once, whose limit is {most}"));
    }
    let (quota, account) = (state.quota(), pool.account());
    let (vcpu, more_vcpu) = (nodes * u64::from(size.vcpu), more * u64::from(size.vcpu));
    let is_allowed = quota.could_ever(&account, vcpu)
        && quota.could_ever(&Account { team: None, ..account.clone() }, kept_vcpu + more_vcpu);
    // The total grows to the sum of what the teams own.
    let is_short = !is_allowed && quota.available(&account, state.moment()) < more_vcpu as i64;
    is_short
        .then(|| format!("it needs nodes with {vcpu} vCPU at once, which is beyond the quota of pool {name}"))
}

impl EmbeddedDriver {
    /// Gives new work its pool, and refuses it if it could never start there.
    pub(super) fn admit(&self, command: &mut ClientCommand) -> Result<(), Refusal> {
        let ClientCommand::SubmitJob(job) = command else { return Ok(()) };
        let (state, submit) = (self.core.state(), &mut job.submit);
        if !self.core.is_leading() || state.find_run(&submit.workspace, &submit.name).is_some() {
            return Ok(());
        }
        let is_open = |pool: &Pool| {
            !pool.deleting && !self.ledger.retired.contains(&pool.settings.name.to_ascii_lowercase())
        };
        let mut open = state.pools().filter(|(_, pool)| is_open(pool));
        let (id, pool) = match &submit.pool {
            Some(name) => open
                .find(|(_, pool)| pool.settings.name.eq_ignore_ascii_case(name))
                .ok_or_else(|| Refusal::UnknownPool(name.clone()))?,
            // Only in a pool of its team does the work use that team's quota.
            None => open
                .min_by_key(|(_, Pool { settings, .. })| {
                    let is_own = settings.team.is_some() && settings.team == submit.scheduling.team;
                    (!is_own, !settings.name.eq_ignore_ascii_case("default"))
                })
                .ok_or(Refusal::NoPool)?,
        };
        submit.pool = Some(pool.settings.name.clone());
        let members = if submit.scheduling.gang.is_some() { submit.count } else { 1 };
        no_room(state, id, submit.need, members, &BTreeMap::new()).map_or(Ok(()), |reason| {
            let reason = format!("{reason}; ask for less, or allow more");
            Err(Refusal::BadRun { run: submit.name.clone(), reason })
        })
    }

    /// Removes the quota, and retires the pools, that the builder before has named and this one does not.
    pub(super) fn declare(&mut self, names: BuilderNames) {
        for key in &self.ledger.declared.quotas - &names.quotas {
            self.order(ClientCommand::SetQuota { key, allowance: None });
        }
        self.note(LedgerNote::Declared(names));
    }

    pub(super) fn delete_retired_pools(&mut self) {
        // A command that is on its way may name the pool again.
        if !self.leading.askers.is_empty() {
            return;
        }
        let unused = self.core.state().pools().filter(|(_, pool)| pool.open_runs == 0 && !pool.deleting);
        let names: Vec<String> = unused.map(|(_, pool)| pool.settings.name.to_ascii_lowercase()).collect();
        for pool in names {
            if self.ledger.retired.contains(&pool) {
                self.order(ClientCommand::DeletePool {
                    workspace: DEFAULT_WORKSPACE.into(),
                    pool,
                    force: false,
                });
            }
        }
    }
}
