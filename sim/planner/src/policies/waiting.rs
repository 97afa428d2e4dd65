//! The waiting jobs in a fixed order, with a quick search for the next one that may start.

use super::request::{JobOrder, Request};
use tidegate_sim_base::Micros;

/// A job may start if it needs no more than `free` processors, and either ends within `ends_within` or needs no
/// more than `extra`.
#[derive(Clone, Copy, Debug)]
pub struct Room {
    pub free: u32,
    pub ends_within: Micros,
    pub extra: u32,
}

/// The least that any job below this point of the tree needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Least {
    processors: u32,
    estimate: Micros,
}

const NONE: Least = Least { processors: u32::MAX, estimate: Micros(u64::MAX) };

impl Least {
    /// Whether a job with this need may start. For several jobs: whether one of them might.
    fn fits(&self, room: &Room) -> bool {
        self.processors <= room.free
            && (self.estimate <= room.ends_within || self.processors <= room.extra)
            && *self != NONE
    }
}

/// A binary tree over all ranks. The children of node `n` are `2n` and `2n + 1`, and the last half are the jobs. So a
/// search passes over parts of the queue in which nothing fits, however long they are.
#[derive(Clone, Debug)]
pub struct WaitingJobs {
    ranking: JobOrder,
    tree: Vec<Least>,
    leaves: usize,
    len: usize,
}

impl WaitingJobs {
    /// An empty queue.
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
        self.set(job, Least { processors: request.processors, estimate: request.estimate });
    }

    pub fn remove(&mut self, job: usize) {
        self.len -= 1;
        self.set(job, NONE);
    }

    fn set(&mut self, job: usize, least: Least) {
        let mut at = self.leaves + self.ranking.rank(job);
        self.tree[at] = least;
        while at > 1 {
            at /= 2;
            let a = self.tree[2 * at];
            let b = self.tree[2 * at + 1];
            let least =
                Least { processors: a.processors.min(b.processors), estimate: a.estimate.min(b.estimate) };
            if self.tree[at] == least {
                break;
            }
            self.tree[at] = least;
        }
    }

    /// The first job of the queue.
    pub fn first(&self) -> Option<usize> {
        self.search(0, |least| *least != NONE)
    }

    /// The first job that may start, among those behind job `after`, or among all.
    pub fn next_fitting(&self, after: Option<usize>, room: &Room) -> Option<usize> {
        let from = after.map_or(0, |job| self.ranking.rank(job) + 1);
        self.search(from, |least| least.fits(room))
    }

    /// The first job from a rank on that passes. A part of the tree that does not pass has no such job.
    fn search(&self, from: usize, passes: impl Fn(&Least) -> bool) -> Option<usize> {
        if from >= self.leaves {
            return None;
        }
        // From the first rank, the search begins at the root.
        let mut at = if from == 0 { 1 } else { self.leaves + from };
        loop {
            if passes(&self.tree[at]) {
                if at >= self.leaves {
                    return Some(self.ranking.job(at - self.leaves));
                }
                at *= 2;
                continue;
            }
            // On to the next part on the right: a right child is the end of its parent.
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
    fn the_search_finds_what_a_walk_through_the_queue_finds() {
        let mut random = Random::new(1);
        let requests: Vec<Request> = (0..300)
            .map(|_| Request {
                submitted: Micros(0),
                processors: random.below(20) as u32,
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
            let room = Room {
                free: random.below(12) as u32,
                ends_within: Micros(random.below(50)),
                extra: random.below(6) as u32,
            };
            let after = random.flip().then_some(job);
            let from = after.map_or(0, |job| ranking.rank(job) + 1);
            let fits = |job: &usize| {
                let Request { processors, estimate, .. } = requests[*job];
                processors <= room.free && (estimate <= room.ends_within || processors <= room.extra)
            };
            let walked = || (from..requests.len()).map(|rank| ranking.job(rank)).filter(|job| here[*job]);
            assert_eq!(waiting.next_fitting(after, &room), walked().find(fits));
            assert_eq!(waiting.len(), here.iter().filter(|here| **here).count());
        }
    }
}
