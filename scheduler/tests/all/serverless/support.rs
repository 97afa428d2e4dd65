//! A cloud account with a list of sizes, whose VMs boot when a test lets them.

use crate::manual_cluster::{ManualCluster, run, vcpu};
use std::collections::BTreeSet;
use tidegate_scheduler::Input;
use tidegate_scheduler::command::{AccountTerms, ClientCommand, QuotaKey, RentalCommand, Submit};
use tidegate_scheduler::forecast::{self, Fork};
use tidegate_scheduler::ids::{ContentId, NodeId};
use tidegate_scheduler::message::{End, FromWorker};
use tidegate_scheduler::policy::{Scarcity, Serverless};
use tidegate_scheduler::resources::{Resources, Tier, VmSize};
use tidegate_scheduler::state::quota::Allowance;
use tidegate_scheduler::time::Millis;

/// A size whose family is the first letter of its name.
pub(super) fn size(name: &str, vcpu: u32, cents: u64) -> VmSize {
    VmSize {
        name: name.into(),
        family: name[..1].into(),
        capacity: Resources { vcpu, memory_mib: 4096 * u64::from(vcpu), gpu_milli: 0 },
        hourly_price_micros: cents * 10_000,
    }
}

pub(super) fn job(name: &str, cpus: u32, tier: Tier, sizes: &[VmSize]) -> Submit {
    let mut job = run(name, 1, vcpu(cpus));
    job.scheduling.serverless = Some(Box::new(Serverless::new(tier, "sky", sizes.to_vec())));
    job
}

/// A job for low-priority VMs, which also brings the same sizes as dedicated VMs at `factor` times the price.
pub(super) fn spot_job(name: &str, cpus: u32, sizes: &[VmSize], factor: f64) -> Submit {
    let to_dedicated = |size: &VmSize| VmSize {
        hourly_price_micros: (size.hourly_price_micros as f64 * factor) as u64,
        ..size.clone()
    };
    let mut job = job(name, cpus, Tier::LowPriority, sizes);
    job.settings.other_accounts =
        vec![Serverless::new(Tier::Dedicated, "sky", sizes.iter().map(to_dedicated).collect())];
    job
}

pub(super) struct OfferCloud {
    pub(super) cluster: ManualCluster,
    /// The offers of which the cloud has no VM, as `SIZE` or `SIZE-spot`.
    pub(super) sold_out: BTreeSet<String>,
    pub(super) boot_time: Millis,
    /// The offer of each VM that was created.
    pub(super) created: Vec<String>,
    answered: BTreeSet<NodeId>,
}

impl OfferCloud {
    pub(super) fn new() -> OfferCloud {
        OfferCloud::with(AccountTerms { max_vms: 100, ..AccountTerms::default() })
    }

    pub(super) fn with(terms: AccountTerms) -> OfferCloud {
        let mut cluster = ManualCluster::new();
        cluster.automatic = false;
        let (sold_out, created, answered) = Default::default();
        let mut sky = OfferCloud { cluster, sold_out, boot_time: Millis(0), created, answered };
        sky.set_terms(terms);
        sky
    }

    pub(super) fn set_terms(&mut self, terms: AccountTerms) {
        let set =
            RentalCommand::SetAccount { account: "sky".into(), terms, cluster: "c".into(), key: vec![1] };
        self.send(ClientCommand::Rental(Box::new(set)));
    }

    pub(super) fn send(&mut self, command: ClientCommand) {
        let token = self.cluster.send(command);
        self.settle();
        let reply = self.cluster.replies.remove(&token);
        assert!(matches!(reply, Some(Ok(_))), "{reply:?}");
    }

    pub(super) fn submit(&mut self, job: Submit) {
        self.send(ClientCommand::Submit(Box::new(job)));
    }

    /// Limits the dedicated vCPUs of a family, for the whole account or for a team.
    pub(super) fn limit(&mut self, family: &str, team: Option<&str>, vcpu: u64) {
        let key = QuotaKey::new("sky", Tier::Dedicated)
            .with_family(Some(family.into()))
            .with_workspace(team.map(|_| "default".into()))
            .with_team(team.map(str::to_owned));
        self.send(ClientCommand::SetQuota { key, allowance: Some(Allowance::limited(vcpu)) });
    }

    fn name_offer(&self, node: NodeId) -> String {
        let state = self.cluster.core.state();
        let settings = &state.pool(state.node(node).unwrap().pool).unwrap().settings;
        format!("{}{}", settings.size.name, if settings.tier == Tier::LowPriority { "-spot" } else { "" })
    }

    /// Lets the cloud and the agents respond until nothing more happens at this moment.
    pub(super) fn settle(&mut self) {
        for _ in 0..10_000 {
            self.cluster.sync_all();
            let state = self.cluster.core.state();
            let now = self.cluster.core.cluster_now();
            let coming = || {
                state.nodes().filter(|(id, node)| node.is_coming() && !self.cluster.workers.contains_key(id))
            };
            let new = coming().map(|(id, _)| id).find(|id| !self.answered.contains(id));
            let booted =
                coming().find(|(_, node)| node.requested.after(self.boot_time) <= now).map(|(id, _)| id);
            let is_stopping = self
                .cluster
                .workers
                .values()
                .any(|it| it.stopping.iter().any(|fence| it.running.contains_key(fence)));

            if let Some(node) = new {
                self.answered.insert(node);
                match self.name_offer(node) {
                    offer if self.sold_out.contains(&offer) => {
                        self.cluster.refuse_node(node.0, Scarcity::Stock)
                    }
                    offer => self.created.push(offer),
                }
            } else if let Some(node) = booted {
                self.cluster.boot(node);
                self.cluster.run_effects();
            } else if let Some(node) = self.cluster.releasing.first().copied() {
                self.cluster.remove_node(node);
                self.cluster.run_effects();
            } else if is_stopping {
                self.cluster.end_stopped();
            } else {
                self.cluster.check();
                assert_eq!(self.cluster.core.state().refused(), 0, "a planned command was refused");
                return;
            }
        }
        panic!("the cluster does not come to rest:\n{}", self.layout());
    }

    pub(super) fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.cluster.advance(Millis::seconds(1));
            self.settle();
        }
    }

    pub(super) fn finish(&mut self, run: &str) {
        let (node, fence) = self.cluster.attempt_of(run);
        self.cluster.end(node, fence, End::Succeeded);
        self.settle();
    }

    pub(super) fn save(&mut self, run: &str) {
        let (node, fence) = self.cluster.attempt_of(run);
        let mut content = [0; 32];
        content[..8].copy_from_slice(&self.cluster.moment.elapsed.0.to_le_bytes());
        let message = FromWorker::Checkpoint { fence, content: ContentId(content) };
        self.cluster.step(Input::Worker { node, message });
        self.settle();
    }

    pub(super) fn evict(&mut self, run: &str) {
        let (node, _) = self.cluster.attempt_of(run);
        self.cluster.evict(node.0, Millis::seconds(30));
        self.settle();
    }

    /// Returns the offer of the VM on which a run executes.
    pub(super) fn find_offer(&self, run: &str) -> String {
        self.name_offer(self.cluster.attempt_of(run).0)
    }

    pub(super) fn count_starts(&self, run: &str) -> usize {
        self.cluster.executions.iter().filter(|assignment| assignment.run == run).count()
    }

    /// Lists each VM with its runs, and then the runs that wait.
    pub(super) fn layout(&self) -> String {
        let state = self.cluster.core.state();
        let mut parts = Vec::new();
        for (id, _) in state.nodes() {
            let runs = state
                .attempts()
                .filter(|(_, attempt)| attempt.node == id)
                .map(|(_, attempt)| &*state.run(attempt.slot.run).unwrap().name);
            parts.push(format!("{}[{}]", self.name_offer(id), Vec::from_iter(runs).join(" ")));
        }
        let waiting = state.runs().iter().filter(|(_, run)| run.startable() > 0);
        parts.extend(waiting.map(|(_, run)| format!("{}?", run.name)));
        parts.join(" ")
    }

    pub(super) fn explain(&self, run: &str) -> String {
        let id = self.cluster.core.state().find_run("default", run).unwrap().0;
        let reasons = forecast::explain(Fork::of(&self.cluster.core), id).reasons;
        Vec::from_iter(reasons.iter().map(ToString::to_string)).join("\n")
    }
}
