//! Draws the client requests of a simulation.

mod capacity;
mod controls;
pub(super) mod deadlines;
pub(super) mod elastic;
mod fallbacks;
pub(crate) mod lab_features;
mod lending;
mod machine_choices;
mod machines;
mod people;
mod savings;
pub(super) mod shared_nodes;
pub(super) mod stalls;

use super::{ClientAction, PlannedRequest, WorkloadMix};
use tidegate_scheduler::command::{
    After, ClientCommand, DependsOn, OnDisconnect, PoolSettings, RunLimits, RunSelector, Scheduling, Submit,
};
use tidegate_scheduler::ids::{ContentId, ControllerId, RequestKey};
use tidegate_scheduler::job::JobSettings;
use tidegate_scheduler::resources::{Need, Resources, VmSize};
use tidegate_scheduler::sorting::CompactSort;
use tidegate_scheduler::state::DEFAULT_WORKSPACE;
use tidegate_scheduler::time::{Millis, WallMicros};
use tidegate_sim_base::Micros;
use tidegate_sim_base::Random;

const MILLION: u64 = 1_000_000;
/// The vCPU counts of the VM sizes.
const VCPU: [u32; 3] = [2, 4, 8];

/// Draws all requests of a simulation whose first phase lasts `span`.
pub fn plan(seed: u64, mix: &WorkloadMix, span: Micros) -> Vec<PlannedRequest> {
    let random = Random::stream(seed, "workload");
    let sizes = Random::stream(seed, "serverless");
    let mut draw = Draw { random, sizes, mix, span, planned: Vec::new(), runs: Vec::new(), commands: 0 };
    draw.set_up();
    while draw.commands < mix.commands {
        draw.draw_action();
    }
    let mut planned = draw.planned;
    elastic::add_ranges(seed, &mut planned);
    planned.extend(people::draw_order_changes(seed, &planned));
    planned.extend(controls::draw(seed, mix, span, &draw.runs));
    // Draw only one of the two labs, because each machine and each waiting run slows the simulation down.
    let lab =
        if people::is_drawn(seed) { people::draw(seed, mix, span) } else { machines::draw(seed, mix, span) };
    planned.extend(lab_features::add(seed, mix, span, lab));
    planned.extend(lending::draw(seed, mix, span));
    planned.extend(stalls::draw(seed, mix, span));
    planned.extend(fallbacks::draw(seed, mix, span));
    planned.extend(savings::draw(seed, mix, span));
    planned.extend(deadlines::draw(seed, mix, span));
    planned.extend(elastic::draw(seed, mix, span));
    planned.extend(lab_features::add(seed, mix, span, shared_nodes::draw(seed, mix, span)));
    machine_choices::add(seed, &mut planned);
    planned.compact_sort_by_key(|planned| planned.at);
    for (number, planned) in planned.iter_mut().enumerate() {
        planned.number = number as u32;
    }
    planned
}

struct Draw<'a> {
    random: Random,
    /// A separate generator for serverless runs and deadlines, so that they do not shift other draws.
    sizes: Random,
    mix: &'a WorkloadMix,
    span: Micros,
    planned: Vec<PlannedRequest>,
    /// Runs that were submitted so far, and when.
    runs: Vec<(Submit, Micros)>,
    /// The number of commands that are certain to be sent in the first phase, excluding reads and repeats.
    commands: u64,
}

fn size(vcpu: u32, gpu_milli: u32, family: u64) -> VmSize {
    VmSize {
        name: format!("Sim_D{vcpu}"),
        family: format!("sim{family}"),
        capacity: Resources { vcpu, memory_mib: 4096 * u64::from(vcpu), gpu_milli },
        hourly_price_micros: 50_000 * u64::from(vcpu),
    }
}

impl Draw<'_> {
    fn set_up(&mut self) {
        for pool in 0..self.mix.pools {
            let settings = self.draw_pool(pool);
            self.push_command(Micros(pool * 100_000), ClientCommand::ApplyPool(Box::new(settings)));
        }
        if self.mix.quotas > 0 {
            let command = self.draw_quota();
            self.push_command(Micros::millis(500), command);
        }
    }

    fn draw_moment(&mut self) -> Micros {
        Micros::seconds(1).after(Micros(self.random.below(self.span.since(Micros::seconds(1)).0)))
    }

    fn draw_action(&mut self) {
        let mix = self.mix;
        let at = self.draw_moment();
        let mut dice = self.random.below(MILLION) as i64;
        let mut is = |share: u32| {
            dice -= i64::from(share);
            dice < 0 && dice >= -i64::from(share)
        };
        if is(mix.storms) {
            self.storm(at);
        } else if is(mix.quotas) {
            // Often change the quota at the time of a submission, so that both commands may land in the same entry.
            let picked = self.random.below(self.runs.len().max(1) as u64 * 2) as usize;
            let at = self.runs.get(picked).map_or(at, |(_, submitted)| *submitted);
            let command = self.draw_quota();
            self.push_command(at, command);
        } else if is(mix.run_limits) {
            let command = self.run_limits();
            self.push_command(at, command);
        } else if is(mix.pool_changes) {
            let command = self.draw_pool_change();
            self.push_command(at, command);
        } else if is(mix.cancels) {
            self.cancel_or_retry(at);
        } else if is(mix.nonsense) {
            self.invalid_request(at);
        } else if is(mix.reads) {
            self.push(at, ClientAction::Read);
        } else if is(mix.membership) {
            self.draw_membership(at);
        } else {
            let submit = self.submit();
            self.submit_run(at, submit);
        }
    }

    fn push(&mut self, at: Micros, action: ClientAction) {
        let client = self.random.below(self.mix.clients);
        self.planned.push(PlannedRequest { number: 0, at, client, action });
    }

    fn push_command(&mut self, at: Micros, command: ClientCommand) {
        let mut key = [0; 16];
        key[..8].copy_from_slice(&self.random.next_u64().to_be_bytes());
        key[8..].copy_from_slice(&self.random.next_u64().to_be_bytes());
        let action = ClientAction::Command { key: RequestKey(key), command };
        if self.random.chance(self.mix.again) {
            // Repeat the request, either immediately from another client or much later.
            let later = if self.random.flip() {
                Micros(self.random.below(5000))
            } else {
                Micros(self.random.exponential(30_000_000))
            };
            self.push(at.after(later), action.clone());
        }
        // `AddController` is not counted, because it is sent only while the cluster has few controllers.
        let is_made =
            !matches!(action, ClientAction::Command { command: ClientCommand::AddController { .. }, .. });
        self.commands += u64::from(is_made && at < self.span);
        self.push(at, action);
    }

    /// Draws the need of an element in `pool`. If the pool has GPUs, the need may include a fraction of a GPU or a
    /// whole one.
    fn need(&mut self, pool: u64) -> Need {
        if self.random.below(5) == 0 {
            return Need::WholeNode;
        }
        let has_gpus = self.mix.gpu_pools >> pool & 1 == 1;
        Need::Part(Resources {
            vcpu: self.random.between(1..=2) as u32,
            memory_mib: self.random.between(0..=2) * 1024,
            gpu_milli: if has_gpus {
                [0, 250, 500, 700, 1000, 1000][self.random.below(6) as usize]
            } else {
                0
            },
        })
    }

    fn submit(&mut self) -> Submit {
        let number = self.runs.len() as u64;
        let pool = self.random.flip().then(|| self.random.below(self.mix.pools));
        let need = self.need(pool.unwrap_or(0));
        let mut count =
            if self.random.flip() { 1 } else { self.random.scale(1..=self.mix.elements_max) as u32 };
        let mut scheduling = self.draw_scheduling();
        if count > 1 && self.random.chance(self.mix.gangs) {
            count = count.min(2 + self.random.below(4) as u32);
            scheduling.gang = Some(self.draw_gang());
            scheduling.max_concurrent = None;
        }
        if pool.is_none() && count <= 8 && self.sizes.chance(self.mix.serverless) {
            scheduling.serverless = Some(Box::new(self.draw_serverless()));
        }
        if (count == 1 || scheduling.gang.is_some()) && self.mix.low_priority_pools > 0 && self.sizes.flip() {
            let times = self.sizes.between(1..=6);
            scheduling.deadline = scheduling.expected_time.map(|takes| Millis(takes.0 * times));
        }
        let pool = pool.map(|pool| format!("pool-{pool}"));
        let mut digest = [0; 32];
        digest[..8].copy_from_slice(&number.to_be_bytes());
        Submit {
            name: format!("run-{number}"),
            workspace: DEFAULT_WORKSPACE.into(),
            experiment: "sim".into(),
            pool,
            count,
            need,
            priority: self.draw_priority(),
            scheduling,
            retries: self.random.below(3) as u16,
            on_disconnect: if self.random.below(4) == 0 {
                OnDisconnect::Stop
            } else {
                OnDisconnect::Continue
            },
            grace: Millis(self.random.scale(1..=30_000)),
            digest: ContentId(digest),
            body: vec![0; self.random.scale(1..=300) as usize],
            settings: Default::default(),
        }
    }

    fn submit_run(&mut self, at: Micros, mut submit: Submit) {
        let number = self.runs.len() as u64;
        if let Need::Part(part) = &mut submit.need
            && self.mix.are_unlike
        {
            // Request up to nearly all memory of the smallest node, so that memory determines which runs fit. The
            // modulus is a prime.
            part.memory_mib = 1 + number * 3571 % 8191;
        }
        self.runs.push((submit.clone(), at));
        // Some runs have no owner, as in a program that embeds the core.
        self.push_command(
            at,
            match number / 4 % 3 {
                0 => ClientCommand::Submit(Box::new(submit)),
                owner => {
                    ClientCommand::Submit(Box::new(Submit { settings: settings(owner, number), ..submit }))
                }
            },
        );
    }

    fn storm(&mut self, at: Micros) {
        let shape = self.submit();
        for _ in 0..self.random.between(8..=40) {
            let next = self.submit();
            self.submit_run(at, Submit { need: shape.need, pool: shape.pool.clone(), ..next });
        }
    }

    fn draw_pool(&mut self, number: u64) -> PoolSettings {
        let vcpu = VCPU[number as usize % VCPU.len()];
        // A GPU pool has one, two or four GPUs per node.
        let gpu_milli = if self.mix.gpu_pools >> number & 1 == 1 { vcpu * 500 } else { 0 };
        let max = self.random.between(1..=self.mix.max_instances);
        PoolSettings::new(
            format!("pool-{number}"),
            size(vcpu, gpu_milli, number % self.mix.families),
            max as u32,
        )
        .with_workspace(DEFAULT_WORKSPACE.into())
        .with_region("sim".into())
        .with_tier(self.tier_of(number))
        .with_min_instances(if self.random.below(3) == 0 { self.random.between(0..=max) as u32 } else { 0 })
        .with_idle_time_before_scale_down(Millis(self.random.scale(1000..=200_000)))
        .with_order(self.order())
        .with_policy(self.draw_policy(number))
        .with_team(self.team_of_pool())
    }

    fn draw_pool_change(&mut self) -> ClientCommand {
        let number = self.random.below(self.mix.pools);
        let mut settings = self.draw_pool(number);
        match self.random.below(8) {
            0 => ClientCommand::DeletePool {
                workspace: settings.workspace,
                pool: settings.name,
                force: self.random.flip(),
            },
            1 => {
                settings.min_instances = 0;
                settings.max_instances = 0;
                ClientCommand::ApplyPool(Box::new(settings))
            }
            2 => {
                // The price is the only property of a VM size that may change.
                settings.size.hourly_price_micros *= self.random.between(1..=3);
                ClientCommand::ApplyPool(Box::new(settings))
            }
            _ => ClientCommand::ApplyPool(Box::new(settings)),
        }
    }

    /// Cancels or retries a submitted run, often soon after its submission, so that a cancel races with
    /// starts and ends.
    fn cancel_or_retry(&mut self, at: Micros) {
        let picked = self.random.below(self.runs.len().max(1) as u64) as usize;
        let Some((submit, submitted)) = self.runs.get(picked).cloned() else { return };
        let at = if self.random.flip() {
            submitted.after(Micros(self.random.exponential(3 * self.mix.run_mean.0)))
        } else {
            at
        };
        let element = self.random.flip().then(|| self.random.below(u64::from(submit.count)) as u32);
        let which = RunSelector::new(submit.workspace, submit.name).with_element(element);
        match self.random.below(3) {
            0 => self.push_command(at, ClientCommand::Retry(which)),
            _ => self.push_command(at, ClientCommand::Cancel(which)),
        }
    }

    /// Sends names and numbers at the limits of their range, or beyond.
    fn limit_values(&mut self, at: Micros) {
        let submit = self.submit();
        let name = match self.random.below(4) {
            0 => String::new(),
            1 => "n".repeat(256),
            2 => "n".repeat(1 << 16),
            _ => "\u{0}\u{7f}\u{202e}".into(),
        };
        let huge = Resources { vcpu: u32::MAX, memory_mib: u64::MAX, gpu_milli: u32::MAX };
        let none = Resources { vcpu: 0, memory_mib: 0, gpu_milli: 0 };
        let number = *self.random.pick(&[0, u64::MAX, u64::MAX - 1]).unwrap_or(&0);
        let which = RunSelector::new(name.clone(), name.clone()).with_element(Some(u32::MAX));
        let command = match self.random.below(17) {
            0 => ClientCommand::Submit(Box::new(Submit { name, ..submit })),
            1 => ClientCommand::Submit(Box::new(Submit { workspace: name, ..submit })),
            2 => ClientCommand::Submit(Box::new(Submit { pool: Some(name), ..submit })),
            3 => ClientCommand::Submit(Box::new(Submit { need: Need::Part(huge), ..submit })),
            4 => ClientCommand::Submit(Box::new(Submit { count: 0, ..submit })),
            5 => ClientCommand::Submit(Box::new(Submit { count: u32::MAX, ..submit })),
            6 => ClientCommand::Submit(Box::new(Submit { body: vec![0; 100_000], ..submit })),
            7 => ClientCommand::Cancel(which),
            8 => ClientCommand::Retry(which),
            9 => ClientCommand::DeletePool { workspace: name.clone(), pool: name, force: true },
            10 => ClientCommand::RemoveController { id: ControllerId(1_000_000 + number / 2) },
            11 => self.odd_allowance(name, number),
            12 => ClientCommand::SetWorkspace { workspace: name, limits: RunLimits::default() },
            13 => {
                let scheduling = Scheduling::default().with_team(Some(name));
                ClientCommand::Submit(Box::new(Submit { scheduling, ..submit }))
            }
            14 => {
                let after = vec![After::new(name, DependsOn::Ended); 1 + (number % 2) as usize * 1500];
                let scheduling = Scheduling::default().with_after(after);
                ClientCommand::Submit(Box::new(Submit { scheduling, ..submit }))
            }
            _ => {
                let mut settings = self.draw_pool(0);
                settings.min_instances = u32::MAX;
                settings.max_instances = u32::MAX;
                match self.random.below(4) {
                    0 => settings.size.capacity = none,
                    1 => settings.name = name,
                    2 => settings.min_instances = settings.max_instances - 1,
                    _ => {
                        // This pool is accepted, but never gets a node.
                        settings.name = "pool-huge".into();
                        settings.size.capacity = Resources { gpu_milli: 16_000, ..huge };
                        settings.size.family = "huge".into();
                        settings.size.hourly_price_micros = u64::MAX;
                        settings.idle_time_before_scale_down = Millis(u64::MAX);
                        settings.min_instances = 0;
                        settings.max_instances = 0;
                    }
                }
                ClientCommand::ApplyPool(Box::new(settings))
            }
        };
        self.push_command(at, command);
    }

    fn invalid_request(&mut self, at: Micros) {
        if self.random.flip() {
            return self.limit_values(at);
        }
        let mut submit = self.submit();
        match self.random.below(5) {
            0 => {
                let vcpu = 1000;
                submit.need = Need::Part(Resources { vcpu, memory_mib: 0, gpu_milli: 1000 });
                self.submit_run(at, submit);
            }
            1 => self
                .push_command(at, ClientCommand::Submit(Box::new(Submit { name: "../x".into(), ..submit }))),
            2 => {
                let pool = Some("nowhere".into());
                self.push_command(at, ClientCommand::Submit(Box::new(Submit { pool, ..submit })));
            }
            3 => {
                let which = RunSelector::new("nobody", "no-such-run").with_element(Some(7));
                self.push_command(at, ClientCommand::Cancel(which));
            }
            _ => {
                // Submit a different run under a name that is already taken.
                let digest = ContentId([0xee; 32]);
                let picked = self.random.below(self.runs.len().max(1) as u64) as usize;
                if let Some((known, _)) = self.runs.get(picked).cloned() {
                    self.push_command(at, ClientCommand::Submit(Box::new(Submit { digest, ..known })));
                }
            }
        }
    }

    fn draw_membership(&mut self, at: Micros) {
        match self.random.below(5) {
            0 => self.push_command(at, ClientCommand::AddController { voter: true, replaces: None }),
            1 => self.push_command(at, ClientCommand::AddController { voter: false, replaces: None }),
            2 => {
                let dice = self.random.next_u64();
                self.push(at, ClientAction::Remove { dice });
            }
            _ => {
                let dice = self.random.next_u64();
                self.push(at, ClientAction::Transfer { dice });
            }
        }
    }
}

/// Returns the settings of run `number`, which belongs to person `owner`. Four runs in a row have the same owner. Two in
/// three say that they resume, every fifth waits only briefly for a low-priority VM, and every seventh is kept.
fn settings(owner: u64, number: u64) -> JobSettings {
    let mut settings = JobSettings::default();
    settings.owner = Some(format!("person-{owner}"));
    settings.resumes = (!number.is_multiple_of(3)).then_some(true);
    settings.dedicated_after_time = number.is_multiple_of(5).then_some(Millis::seconds(20));
    settings.keep_until = number.is_multiple_of(7).then_some(WallMicros(u64::MAX));
    settings
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn a_seed_always_draws_the_same_workload_of_at_least_200_commands() {
        for seed in 0..20 {
            let mix = WorkloadMix::draw(&mut Random::new(seed));
            let span = Micros::seconds(600);
            let planned = plan(seed, &mix, span);
            assert_eq!(planned, plan(seed, &mix, span));
            let commands: BTreeSet<RequestKey> = planned
                .iter()
                .filter(|planned| planned.at < span)
                .filter_map(|planned| match &planned.action {
                    ClientAction::Command { command: ClientCommand::AddController { .. }, .. } => None,
                    ClientAction::Command { key, .. } => Some(*key),
                    _ => None,
                })
                .collect();
            assert!(commands.len() as u64 >= mix.commands && mix.commands >= 200);
            assert!(planned.len() > commands.len(), "reads and repeated requests are not counted");
            assert!(planned.windows(2).all(|pair| pair[0].at <= pair[1].at));
            assert!(planned.iter().enumerate().all(|(at, planned)| planned.number == at as u32));
        }
    }
}
