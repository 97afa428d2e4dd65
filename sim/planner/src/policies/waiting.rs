//! The waiting jobs in a fixed order, with a quick search for the next one that may start.

use super::request::{JobOrder, Request};
use tidegate_sim_base::Micros;

/// The capacity available for backfilling. A job may start if it needs no more than `free` processors, and either ends
/// within `ends_within` or needs no more than `extra`.
#[derive(Clone, Copy, Debug)]
pub struct BackfillCapacity {
    pub free: u32,
    pub ends_within: Micros,
    pub extra: u32,
}

/// The minimum processor count and the minimum estimate among the jobs in a subtree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct MinNeeds {
    cpus: u32,
    estimate: Micros,
}

const NONE: MinNeeds = MinNeeds { cpus: u32::MAX, estimate: Micros(u64::MAX) };

impl MinNeeds {
    /// Returns `true` if a job with these needs may start within `capacity`. For a subtree with several jobs, `true`
    /// means only that one of them might.
    fn fits(&self, capacity: &BackfillCapacity) -> bool {
        self.cpus <= capacity.free
            && (self.estimate <= capacity.ends_within || self.cpus <= capacity.extra)
            && *self != NONE
    }
}

/// A queue of waiting jobs, stored as a binary tree over all ranks. The children of node `n` are `2n` and `2n + 1`, and
/// the second half of the nodes are the jobs. A search can therefore skip parts of the queue in which nothing fits,
/// however long they are.
#[derive(Clone, Debug)]
pub struct WaitingJobs {
    ranking: JobOrder,
    tree: Vec<MinNeeds>,
    leaves: usize,
    len: usize,
}

impl WaitingJobs {
    /// Creates an empty queue that is ordered by `ranking`.
    pub fn new(ranking: JobOrder) -> WaitingJobs {
        let leaves = ranking.len().next_power_of_two();
        WaitingJobs { ranking, tree: vec![NONE; 2 * leaves], leaves, len: 0 }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn insert(&mut self, job: usize, request: &Request) {
        self.len += 1;
        self.set(job, MinNeeds { cpus: request.cpus, estimate: request.estimate });
    }

    pub fn remove(&mut self, job: usize) {
        self.len -= 1;
        self.set(job, NONE);
    }

    fn set(&mut self, job: usize, min: MinNeeds) {
        let mut at = self.leaves + self.ranking.rank(job);
        self.tree[at] = min;
        while at > 1 {
            at /= 2;
            let a = self.tree[2 * at];
            let b = self.tree[2 * at + 1];
            let min = MinNeeds { cpus: a.cpus.min(b.cpus), estimate: a.estimate.min(b.estimate) };
            if self.tree[at] == min {
                break;
            }
            self.tree[at] = min;
        }
    }

    /// Returns the first job in the queue, or `None` if the queue is empty.
    pub fn first(&self) -> Option<usize> {
        self.search(0, |min| *min != NONE)
    }

    /// Returns the first job that may start within `capacity`. If `after` is given, only the jobs behind it are
    /// considered.
    pub fn next_fitting(&self, after: Option<usize>, capacity: &BackfillCapacity) -> Option<usize> {
        let from = after.map_or(0, |job| self.ranking.rank(job) + 1);
        self.search(from, |min| min.fits(capacity))
    }

    /// Returns the first job at rank `from` or later for which `passes` returns `true`. A subtree for which `passes`
    /// returns `false` is assumed to contain no such job.
    fn search(&self, from: usize, passes: impl Fn(&MinNeeds) -> bool) -> Option<usize> {
        if from >= self.leaves {
            return None;
        }
        // A search from the first rank starts at the root.
        let mut at = if from == 0 { 1 } else { self.leaves + from };
        loop {
            if passes(&self.tree[at]) {
                if at >= self.leaves {
                    return Some(self.ranking.job(at - self.leaves));
                }
                at *= 2;
                continue;
            }
            // Move to the next subtree on the right: climb while the node is a right child, then step to its sibling.
            at >>= at.trailing_ones();
            if at == 0 {
                return None;
            }
            at += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_sim_base::Random;

    #[test]
    fn the_indexed_search_matches_a_linear_scan_of_the_queue() {
        let mut random = Random::new(1);
        let requests: Vec<Request> = (0..300)
            .map(|_| Request {
                submitted: Micros(0),
                cpus: random.below(20) as u32,
                estimate: Micros(random.below(50)),
            })
            .collect();
        let ranking = JobOrder::by_estimate(&requests);
        let mut waiting = WaitingJobs::new(ranking.clone());
        let mut here = vec![false; requests.len()];
        for _ in 0..5000 {
            let job = random.below(requests.len() as u64) as usize;
            if here[job] {
                waiting.remove(job)
            } else {
                waiting.insert(job, &requests[job])
            }
            here[job] = !here[job];
            let capacity = BackfillCapacity {
                free: random.below(12) as u32,
                ends_within: Micros(random.below(50)),
                extra: random.below(6) as u32,
            };
            let after = random.flip().then_some(job);
            let from = after.map_or(0, |job| ranking.rank(job) + 1);
            let fits = |job: &usize| {
                let Request { cpus, estimate, .. } = requests[*job];
                cpus <= capacity.free && (estimate <= capacity.ends_within || cpus <= capacity.extra)
            };
            let walked = || (from..requests.len()).map(|rank| ranking.job(rank)).filter(|job| here[*job]);
            assert_eq!(waiting.next_fitting(after, &capacity), walked().find(fits));
            assert_eq!(waiting.len(), here.iter().filter(|here| **here).count());
        }
    }
}
