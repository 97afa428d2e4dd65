//! Draws the defaults, limits and classes of the lab's pools.

use super::{CLASS, SERVERS, VMS};
use crate::workload::draw::Draw;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::policy::PoolOptions;
use tidegate_scheduler::run_rules::RunRules;
use tidegate_scheduler::state::DEFAULT_WORKSPACE;
use tidegate_scheduler::time::Millis;

impl Draw<'_> {
    pub(super) fn add_pool_rules(&mut self, has_vms: bool) {
        for pool in [SERVERS].into_iter().chain(has_vms.then_some(VMS)) {
            let first = self.draw_options(pool);
            self.push_setup(3, &first);
            if self.random.flip() {
                let (at, later) = (self.draw_moment(), self.draw_options(pool));
                self.push_command(at, later);
            }
        }
    }

    fn draw_sometimes<T: Copy>(&mut self, odds: u64, values: &[T]) -> Option<T> {
        (self.random.below(odds) == 0).then(|| self.choose(values))
    }

    /// Draws the command that sets the options of `pool`. No default exceeds its own limit, but a class may contradict
    /// its pool.
    fn draw_options(&mut self, pool: &str) -> ClientCommand {
        let mut options = Box::<PoolOptions>::default();
        let RunRules { defaults, limits, .. } = &mut options.rules;
        defaults.time = self.draw_sometimes(4, &[Millis::seconds(200)]);
        limits.time = self.draw_sometimes(4, &[Millis::seconds(300)]);
        defaults.priority = self.draw_sometimes(5, &[25, 40]);
        limits.priority = self.draw_sometimes(4, &[40, 60]);
        limits.preemptible = self.draw_sometimes(5, &[false, true]);
        defaults.preemptible =
            self.draw_sometimes(6, &[false, true]).filter(|_| limits.preemptible != Some(true));
        defaults.cpus_per_gpu = self.draw_sometimes(2, &[1, 2, 2]);
        limits.cpus_per_gpu = self.draw_sometimes(4, &[2, 3]);
        defaults.memory_mib_per_gpu = self.draw_sometimes(4, &[1024, 4096]);
        limits.memory_mib_per_gpu = self.draw_sometimes(5, &[4096, 6144]);
        if self.random.below(4) > 0 {
            let class = options.classes.entry(CLASS.into()).or_default();
            class.limits.time = self.draw_sometimes(2, &[Millis::seconds(150)]);
            class.defaults.priority = self.draw_sometimes(2, &[90]);
            class.defaults.preemptible = self.draw_sometimes(4, &[false]);
        }
        ClientCommand::SetPoolOptions { workspace: DEFAULT_WORKSPACE.into(), pool: pool.into(), options }
    }
}
