//! Creates a case's pools and machines, and reports the nodes that have booted.

use super::CaseDriver;
use crate::case::{CaseSupply, PARTITION_NAMES, TEAM_NAMES};
use crate::spec::amounts::{SHARE_OF_GPU, WHOLE};
use crate::spec::cluster::{PoolAccess, TinyBackfill, TinyOrder};
use crate::spec::gpu_set::GpuSet;
use tidegate_scheduler::Outcome;
use tidegate_scheduler::build_tools::BuildTools;
use tidegate_scheduler::command::{ClientCommand, Command, Observation, PoolSettings, QueueOrder};
use tidegate_scheduler::gpu_record::{GpuHealth, GpuRecord};
use tidegate_scheduler::ids::{ContentId, DEFAULT_WORKSPACE, NodeId};
use tidegate_scheduler::isolation::Isolation;
use tidegate_scheduler::machine::{Admits, JoinToken, JoiningMachine, Labels};
use tidegate_scheduler::policy::{Backfill, PoolOptions, Preemption};
use tidegate_scheduler::resources::{Resources, Tier, VmSize};
use tidegate_scheduler::run_quota::TeamChange;
use tidegate_scheduler::time::{Millis, WallMicros};

pub(super) const VM_SIZE: &str = "gpus";
pub(super) const SHARED_FAMILY: &str = "shared";
const FOREIGN_TEAM: &str = "foreign";

pub(super) fn name_pool(pool: usize) -> String {
    format!("p{}", pool + 1)
}

pub(super) fn name_machine(node: usize) -> String {
    format!("m{}", node + 1)
}

/// Returns `gpus` GPUs with their share of CPUs and memory, as a node has them.
fn size_for(gpus: u32) -> Resources {
    let share = SHARE_OF_GPU * gpus;
    Resources { vcpu: share, memory_mib: 1024 * u64::from(share), gpu_milli: WHOLE * gpus }
}

impl CaseDriver<'_> {
    pub(super) fn create_pools(&mut self) {
        for pool in 0..self.case.supplies.len() {
            let settings = Box::new(self.build_pool_settings(pool));
            let rules = self.cluster.pools[pool];
            let command = if rules.is_rented {
                ClientCommand::ApplyPool(settings)
            } else {
                ClientCommand::ApplyMachinePool(settings)
            };
            self.request(command).expect("the pool is accepted");
            self.pool_ids.extend(self.state.pools().map(|(id, _)| id).max());
            let mut options = Box::<PoolOptions>::default();
            options.yield_after = rules.yield_after.map(Millis::seconds);
            options.defragments = rules.defragments;
            options.short_first = rules.short_first;
            options.fallback_after = Millis::seconds(rules.fallback_after);
            if pool == 0 && self.case.has_partitions() {
                self.add_partitions(&mut options);
            }
            if !options.is_empty() {
                let command = ClientCommand::SetPoolOptions {
                    workspace: DEFAULT_WORKSPACE.into(),
                    pool: name_pool(pool),
                    options,
                };
                self.request(command).expect("the pool's options are accepted");
            }
            if !rules.is_rented {
                self.join_machines(pool);
            }
        }
        if self.cluster.pools.iter().any(|pool| pool.access == PoolAccess::Foreign) {
            self.declare_teams();
        }
        self.set_family_quota();
        if self.case.supplies.contains(&CaseSupply::FixedVms) {
            self.plan_until_quiet();
        }
    }

    fn add_partitions(&self, options: &mut PoolOptions) {
        for (name, members) in PARTITION_NAMES.into_iter().zip(self.case.partitions) {
            let nodes = (0..self.cluster.nodes.len()).filter(|node| members.contains(GpuSet::host_of(*node)));
            options.partitions.entry(name.to_owned()).or_default().machines =
                nodes.map(name_machine).collect();
        }
        options.default_partition = PARTITION_NAMES.last().map(|name| (*name).to_owned());
    }

    /// Closes the team of the foreign pools. Only declared teams can be named then, so it also declares the others.
    fn declare_teams(&mut self) {
        for name in TEAM_NAMES.into_iter().chain([FOREIGN_TEAM]) {
            let mut change = TeamChange::new(DEFAULT_WORKSPACE, name);
            change.is_closed = Some(name == FOREIGN_TEAM);
            self.request(ClientCommand::ChangeTeam(Box::new(change))).expect("the team is accepted");
        }
    }

    fn build_pool_settings(&self, pool: usize) -> PoolSettings {
        let (rules, supply) = (&self.cluster.pools[pool], self.case.supplies[pool]);
        let nodes: Vec<_> = self.cluster.nodes.iter().filter(|node| node.pool == pool).collect();
        let capacity = size_for(if supply == CaseSupply::Machines { 0 } else { nodes[0].gpus.count() });
        let family = if rules.shares_family { SHARED_FAMILY.to_owned() } else { name_pool(pool) };
        let size = VmSize { name: VM_SIZE.into(), family, capacity, hourly_price_micros: 0 };
        let mut settings = PoolSettings::new(name_pool(pool), size, nodes.len() as u32);
        if supply == CaseSupply::FixedVms {
            settings.min_instances = settings.max_instances;
        }
        settings.order = match rules.order {
            TinyOrder::People => QueueOrder::People,
            TinyOrder::Fair => QueueOrder::Fair,
            TinyOrder::Strict => QueueOrder::Strict,
        };
        settings.policy.backfill = match rules.backfill {
            TinyBackfill::Easy => Backfill::Easy,
            TinyBackfill::Conservative => Backfill::Conservative,
            TinyBackfill::None => Backfill::None,
        };
        settings.policy.preemption = match (rules.preempts_by_band, rules.preempts_by_share) {
            (_, true) => Preemption::Shares,
            (true, false) => Preemption::Bands,
            (false, false) => Preemption::None,
        };
        settings.policy.min_run_time = Millis::seconds(rules.min_run_time);
        if pool == 0 {
            let is_fallback = |other: &usize| self.cluster.pools[*other].access == PoolAccess::Fallback;
            settings.policy.fallbacks =
                (1..self.cluster.pools.len()).filter(is_fallback).map(name_pool).collect();
        }
        if rules.is_spot {
            settings.tier = Tier::LowPriority;
        }
        if rules.access == PoolAccess::Foreign {
            settings.team = Some(FOREIGN_TEAM.to_owned());
        }
        settings
    }

    fn join_machines(&mut self, pool: usize) {
        let id = ContentId([pool as u8; 32]);
        let admits =
            Admits::Workers { workspace: DEFAULT_WORKSPACE.into(), pool: name_pool(pool), node: None };
        let token = JoinToken { admits, expires: WallMicros(u64::MAX), uses: u32::MAX };
        self.request(ClientCommand::AddJoinToken { id, token }).expect("the token is accepted");
        let case = self.case;
        for (node, tiny) in case.cluster.nodes.iter().enumerate().filter(|(_, node)| node.pool == pool) {
            let (name, key, capacity) =
                (name_machine(node), ContentId([node as u8; 32]), size_for(tiny.gpus.count()));
            let machine = JoiningMachine { token: id, name, key, capacity, labels: Labels::new() };
            match self.request(ClientCommand::JoinMachine(Box::new(machine))) {
                Some(Outcome::Machine { nodes }) => self.boot(node, nodes[0]),
                outcome => panic!("a machine that joins gets the reply {outcome:?}"),
            }
        }
    }

    pub(super) fn boot(&mut self, node: usize, id: NodeId) {
        self.node_ids[node] = Some(id);
        let ready = Observation::NodeReady { node: id, incarnation: 1 };
        let mut reports = vec![Command::Observed(ready), self.build_gpu_report(node, id)];
        for (nodes, isolation) in [
            (self.cluster.for_one_user, Isolation::OneUser),
            (self.cluster.for_owners, Isolation::OwnersOnly),
        ] {
            if nodes.contains(GpuSet::host_of(node)) {
                reports.insert(0, Command::Observed(Observation::IsolationReported { node: id, isolation }));
            }
        }
        if self.cluster.without_engine.contains(GpuSet::host_of(node)) {
            let missing = BuildTools::CONTAINERS;
            reports.insert(0, Command::Observed(Observation::ToolsReported { node: id, missing }));
        }
        self.apply(reports);
    }

    pub(super) fn build_gpu_report(&self, node: usize, id: NodeId) -> Command {
        let build_record = |device| {
            let (gpu, mut record) = (GpuSet::on_node(node, [device]), GpuRecord::default());
            record.model =
                if self.cluster.v100s.contains(gpu) { "Tesla V100" } else { "NVIDIA A100" }.to_owned();
            record.health = if self.unhealthy.contains(gpu) {
                GpuHealth::Unhealthy("ECC".into())
            } else {
                GpuHealth::Healthy
            };
            record
        };
        let records = (0..self.cluster.nodes[node].gpus.count()).map(build_record).collect();
        Command::Observed(Observation::GpusReported { node: id, records })
    }
}
