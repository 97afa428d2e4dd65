//! Simulates the days that it takes to starve a run, on one controller without faults.
//!
//! A training run needs most of a node. Behind it comes an endless array whose elements are predicted to take a minute
//! but take hours, and which has always had less time than the training run. So backfill and yields both work against
//! the training run.

use crate::agent::report;
use crate::coverage::{Coverage, Mark};
use crate::quiet_cluster::QuietCluster;
use crate::verdict::SimulationVerdict;
use std::collections::BTreeMap;
use tidegate_scheduler::command::{ClientCommand, PoolSettings, Submit};
use tidegate_scheduler::event::What;
use tidegate_scheduler::ids::{ContentId, DEFAULT_WORKSPACE, Fence, NodeId, RunId};
use tidegate_scheduler::message::{End, FromWorker};
use tidegate_scheduler::policy::{Backfill, PoolOptions};
use tidegate_scheduler::resources::{Need, Resources, VmSize};
use tidegate_scheduler::time::Millis;
use tidegate_sim_base::{Micros, Random};

const POOL: &str = "node";
const TRAINING: &str = "training";
const HOUR: u64 = 3_600_000;
/// The number of checkpoints that the training run saves, one for each hour of work.
const CHECKPOINTS: u8 = 30;
/// The maximum run time of an element of the array, in milliseconds.
const LONGEST_ELEMENT: u64 = 4 * HOUR;
/// The maximum time that the training run may wait in total. Predictions are trusted for a day, and yields set a run
/// back by a day. Each limit is noticed only when an element ends, and the elements that are running then may end
/// first.
const MAX_WAIT: Millis = Millis(2 * (24 * HOUR + 2 * LONGEST_ELEMENT));

struct FloodedNode {
    cluster: QuietCluster,
    random: Random,
    /// The time at which each attempt next ends or saves, with its node and whether it belongs to the training run.
    agenda: BTreeMap<(Millis, Fence), (NodeId, bool)>,
    checkpoints: u8,
    confirms_progress: bool,
    /// The time of each run's last promotion.
    ranked_since: BTreeMap<RunId, Millis>,
    /// How long each run that was promoted had been in its band.
    promotions: Vec<Millis>,
}

/// Checks that a long, wide run waits for a bounded time under the policies that a seed draws.
pub fn simulate_starvation(seed: u64) -> SimulationVerdict {
    judge_starvation(seed, &mut Coverage::default())
}

/// Simulates like [`simulate_starvation`], and counts the promotions in `coverage`.
pub(crate) fn judge_starvation(seed: u64, coverage: &mut Coverage) -> SimulationVerdict {
    let mut node = FloodedNode::new(Random::stream(seed, "starvation"));
    node.submit("probe", 2, 1);
    node.cluster.now = Millis::seconds(60);
    for (_, fence) in std::mem::take(&mut node.agenda).into_keys() {
        node.end(NodeId(1), fence, End::Succeeded);
    }
    node.submit("first", 4, 1);
    let width = node.random.between(3..=4) as u32;
    node.submit(TRAINING, 1, width);
    node.submit("flood", 1000, 1);
    while node.checkpoints < CHECKPOINTS {
        let waited = node.cluster.now.since(Millis(u64::from(node.checkpoints + 1) * HOUR));
        if waited > MAX_WAIT || node.advance().is_none() {
            let what = format!(
                "nobody starves: a training has waited for {waited}, and has saved {} times",
                node.checkpoints
            );
            return SimulationVerdict::Stuck { what: vec![what] };
        }
    }

    for waited in node.promotions {
        coverage.mark(Mark::RunPromoted);
        if waited < Millis(24 * HOUR) {
            let broken = vec![format!("promotions are due: a run rose by a band after {waited}")];
            return SimulationVerdict::Wrong { broken };
        }
    }
    SimulationVerdict::Kept
}

impl FloodedNode {
    fn new(mut random: Random) -> FloodedNode {
        let capacity = Resources { vcpu: 4, ..Resources::default() };
        let size = VmSize { name: "s".into(), family: "s".into(), capacity, hourly_price_micros: 0 };
        let mut pool = PoolSettings::new(POOL, size, 1).with_min_instances(1);
        pool.policy.backfill = if random.flip() { Backfill::Predicted } else { Backfill::Easy };
        let mut cluster = QuietCluster::new(pool);
        let mut options = Box::<PoolOptions>::default();
        options.yield_after = (random.below(4) > 0).then_some(Millis(HOUR));
        cluster.request(ClientCommand::SetPoolOptions {
            workspace: DEFAULT_WORKSPACE.into(),
            pool: POOL.into(),
            options,
        });
        let confirms_progress = random.below(4) > 0;
        FloodedNode {
            cluster,
            random,
            agenda: BTreeMap::new(),
            checkpoints: 0,
            confirms_progress,
            ranked_since: BTreeMap::new(),
            promotions: Vec::new(),
        }
    }

    fn submit(&mut self, name: &str, count: u32, vcpu: u32) {
        let need = Need::Part(Resources { vcpu, ..Resources::default() });
        let submit = Submit { count, ..Submit::new(name.to_owned(), need, ContentId([1; 32])) };
        self.cluster.request(ClientCommand::Submit(Box::new(submit)));
        self.follow_events();
    }

    fn end(&mut self, node: NodeId, fence: Fence, end: End) {
        self.cluster.receive(node, FromWorker::Ended(Box::new(report(fence, end, Micros(0), Micros(0)))));
        self.follow_events();
    }

    /// Starts and stops the attempts as the scheduler has decided.
    fn follow_events(&mut self) {
        for what in self.cluster.settle() {
            if let What::Started { slot, fence, node, .. } = what {
                let is_training =
                    self.cluster.state().run(slot.run).is_some_and(|run| &*run.name == TRAINING);
                let time = if is_training { HOUR } else { self.random.between(HOUR..=LONGEST_ELEMENT) };
                self.agenda.insert((self.cluster.now.after(Millis(time)), fence), (node, is_training));
            } else if let What::Preempted { fence, .. } = what
                && let Some(node) = self.cluster.state().attempt(fence).map(|attempt| attempt.node)
            {
                self.agenda.retain(|(_, other), _| *other != fence);
                self.end(node, fence, End::Stopped);
            } else if let What::Promoted { run, .. } = what {
                let now = self.cluster.now;
                let queued = self.cluster.state().run(run).map_or(now, |run| run.queued);
                self.promotions.push(now.since(self.ranked_since.insert(run, now).unwrap_or(queued)));
            }
        }
    }

    /// Advances to the next end or checkpoint. Returns `None` if nothing is running.
    fn advance(&mut self) -> Option<()> {
        let ((at, fence), (node, is_training)) = self.agenda.pop_first()?;
        self.cluster.now = at;
        if !is_training {
            self.end(node, fence, End::Succeeded);
            return Some(());
        }
        self.checkpoints += 1;
        self.agenda.insert((at.after(Millis(HOUR)), fence), (node, true));
        if self.confirms_progress {
            self.cluster.request(ClientCommand::ConfirmProgress { fence });
        }
        self.cluster
            .receive(node, FromWorker::Checkpoint { fence, content: ContentId([self.checkpoints; 32]) });
        self.follow_events();
        Some(())
    }
}
