//! Generates impossible messages from agents and providers. The core must refuse them and never panic.

use super::SimulatedWorld;
use tidegate_scheduler::ids::{Fence, NodeId};
use tidegate_scheduler::message::{End, FromWorker, Phase, Report};
use tidegate_scheduler::time::WallMicros;
use tidegate_scheduler::{Input, ProviderEvent};
use tidegate_sim_base::Random;

impl SimulatedWorld {
    /// Sends a few impossible messages to the leader. Returns a description for the log, or `None` if there is no
    /// leader.
    pub(super) fn send_invalid_inputs(&mut self, random: &mut Random) -> Option<String> {
        let leader = self.leader()?;
        let count = random.between(1..=8);
        for _ in 0..count {
            let input = self.invalid_input(random);
            if let Input::Worker { node, .. } = &input {
                let now = self.now();
                self.silence.record_seen(leader, *node, now);
            }
            self.step(leader, input);
        }
        Some(format!("controller {leader}, {count} times"))
    }

    fn invalid_input(&self, random: &mut Random) -> Input {
        let state = self.reference.state();
        let known: Vec<NodeId> = state.nodes().map(|(id, _)| id).collect();
        let unknown = *random.pick(&[0, u64::MAX, u64::MAX - 1, 1 << 40]).unwrap_or(&0);
        let node = random.pick(&known).copied().filter(|_| random.flip()).unwrap_or(NodeId(unknown));
        // Pick an attempt of another node, or an attempt that does not exist.
        let foreign: Vec<Fence> =
            state.attempts().filter(|(_, attempt)| attempt.node != node).map(|(fence, _)| fence).collect();
        let never = Fence(*random.pick(&[0, 1, u64::MAX]).unwrap_or(&0));
        let fence = random.pick(&foreign).copied().filter(|_| random.flip()).unwrap_or(never);
        let at = WallMicros(*random.pick(&[0, u64::MAX]).unwrap_or(&0));
        let long = "x".repeat(random.scale(1..=100_000) as usize);
        let message = match random.below(6) {
            0 => return Input::WorkerConnected { node: NodeId(unknown) },
            1 => {
                let event = match random.below(3) {
                    0 => ProviderEvent::Booting,
                    1 => ProviderEvent::Failed { reason: long },
                    _ => ProviderEvent::Gone,
                };
                return Input::Provider { node: NodeId(unknown), event };
            }
            2 => FromWorker::Phase { fence, phase: Phase::Running, at },
            3 => {
                let attempts = vec![(fence, Phase::Finalizing, at), (fence, Phase::Preparing, at)];
                let message = FromWorker::Attach { incarnation: u64::MAX, attempts };
                return Input::Worker { node: NodeId(unknown), message };
            }
            _ => FromWorker::Ended(Box::new(Report {
                fence,
                end: match random.below(3) {
                    0 => End::Succeeded,
                    1 => End::Exited { code: i32::MIN },
                    _ => End::System { reason: long.clone() },
                },
                started: at,
                ended: WallMicros(0),
                cpu_micros: u64::MAX,
                max_rss_kib: u64::MAX,
                artifacts: vec![0xff; 100],
                notes: vec![String::new(), long],
            })),
        };
        Input::Worker { node, message }
    }
}
