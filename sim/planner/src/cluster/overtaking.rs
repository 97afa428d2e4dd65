//! Finds jobs that waited because later jobs of other teams started first. A different queue order would have shortened
//! such a wait, and so would raising the limit that blocked the job.

use tidegate_scheduler::time::Millis;

use super::ledger::{Ledger, part_of_vm};
use tidegate_sim_base::Micros;

/// The number of size classes by which jobs are compared. Each class spans a factor of two.
const SIZES: usize = 40;

/// The earliest starts among a set of later-submitted jobs, each with its team: the earliest of all (`first`), and the
/// earliest of any other team (`other`).
#[derive(Clone, Copy, Debug, Default)]
struct FirstStarts {
    first: Option<(Micros, usize)>,
    other: Option<(Micros, usize)>,
}

impl FirstStarts {
    fn add(&mut self, at: Micros, team: usize) {
        let is_earlier = |known: Option<(Micros, usize)>| known.is_none_or(|(known, _)| at < known);
        match self.first {
            Some((_, first)) if first != team => {
                if is_earlier(self.first) {
                    self.other = self.first;
                    self.first = Some((at, team));
                } else if is_earlier(self.other) {
                    self.other = Some((at, team));
                }
            }
            _ if is_earlier(self.first) => self.first = Some((at, team)),
            _ => {}
        }
    }

    fn of_others(&self, team: usize) -> Option<Micros> {
        self.first.filter(|(_, first)| *first != team).or(self.other).map(|(at, _)| at)
    }
}

/// Records how long each job waited after a later job of another team, at least as large, had started in the same pool.
/// `pools` holds the pool of each submitted job, and `order` the job numbers in order of submission.
pub(super) fn blame_overtaking(ledger: &mut Ledger<'_>, pools: &[Option<u16>], order: &[u32], end: Millis) {
    if ledger.teams.count() < 3 {
        return;
    }
    let mut later = vec![[FirstStarts::default(); SIZES]; ledger.vms.pools.len()];
    for number in order.iter().rev().map(|number| *number as usize) {
        let Some(pool) = pools[number] else { continue };
        let job = &ledger.workload.jobs[number];
        let capacity = &ledger.vms.pools[usize::from(pool)].size.capacity;
        let size = part_of_vm(job, capacity) * u64::from(job.instances.max(1));
        let size = (size.ilog2() as usize).min(SIZES - 1);
        let team = ledger.teams.of_job(job);
        let later = &mut later[usize::from(pool)];
        let simulated = &mut ledger.jobs[number];
        let started = simulated.outcome.started.unwrap_or(Micros::millis(end.0));
        let overtaken = later[size..].iter().filter_map(|starts| starts.of_others(team)).min();
        if let Some(at) = overtaken.filter(|at| *at < started) {
            simulated.overtaken = Millis(started.since(at).0 / 1000).min(simulated.waits.total());
        }
        if let Some(started) = simulated.outcome.started {
            later[size].add(started, team);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_starts_returns_the_earliest_start_of_any_other_team() {
        let mut starts = FirstStarts::default();
        assert_eq!(starts.of_others(1), None);
        for (at, team) in [(50, 1), (40, 1), (45, 2), (30, 3), (35, 3), (20, 1)] {
            starts.add(Micros(at), team);
        }
        assert_eq!(
            [1, 2, 3].map(|team| starts.of_others(team)),
            [Some(Micros(30)), Some(Micros(20)), Some(Micros(20))]
        );
    }
}
