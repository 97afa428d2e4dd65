//! The rank of a waiting run, and the runs with one demand in the order of their ranks.

use super::demands::DemandBounds;
use crate::command::{PoolSettings, QueueOrder};
use crate::demand::Demand;
use crate::ids::RunId;
use crate::page_map::{Key, PageMap};
use crate::state::runs::{Band, Run};
use crate::time::Millis;
use std::cmp::{Ordering, Reverse};

/// The waiting time that one point of priority is worth in the queue order.
const PRIORITY_POINT: Millis = Millis::seconds(360);

/// With `short_first`, no run is passed by one that was queued this much later.
const MAX_HANDICAP: Millis = Millis::seconds(96 * 3600);

/// The run time that gets half of [`MAX_HANDICAP`]. It is also assumed for a run of which nothing is known.
const MIDDLE_RUN_TIME: Millis = Millis::seconds(1200);

/// With `short_first`, the points of one band together outweigh any handicap.
const SHORT_FIRST_POINT: Millis = Millis(MAX_HANDICAP.0 / 24);

/// In strict order, one point outweighs any waiting time.
const STRICT_POINT: Millis = Millis(1 << 52);

/// Returns by how many milliseconds `short_first` ranks a run as if it had been queued later, or `None` in other pools.
///
/// A fixed handicap puts short runs first and bounds the wait of long ones, without ranks that change over time.
fn find_handicap(run: &Run) -> Option<i64> {
    let time = run.find_ranking_time()?;
    let time = u128::from(if time == Millis::NEVER { MIDDLE_RUN_TIME } else { time }.0);
    Some((u128::from(MAX_HANDICAP.0) * time / (time + u128::from(MIDDLE_RUN_TIME.0))) as i64)
}

/// The part of a rank that is compared before shares: a run's [queue band](Run::queue_band), and then the band that it has
/// reached by waiting.
pub(crate) type Standing = Reverse<(Band, Band)>;

/// The standings from which a run can be promoted.
const RISING: [(Band, Band); 3] =
    [(Band::Low, Band::Low), (Band::Low, Band::Medium), (Band::Medium, Band::Medium)];

/// The sort key of a run among all runs of its team that wait for its pool. The smallest rank is first. A rank does not
/// change with time, because all runs age at the same rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    standing: Standing,
    key: i64,
    run: RunId,
    /// The band without promotions. It does not affect the order, since runs differ in `run`.
    priority_band: Band,
}

impl Rank {
    /// Returns the rank of `run` in the queue of `pool`.
    pub fn of(id: RunId, run: &Run, pool: &PoolSettings) -> Rank {
        let (priority, priority_band) = (i64::from(run.priority), run.own_band());
        let queued = i64::try_from(run.queued.0).unwrap_or(i64::MAX / 2);
        let is_strict = pool.order == QueueOrder::Strict;
        let key = match find_handicap(run) {
            None if is_strict => -priority,
            None => queued - priority * PRIORITY_POINT.0 as i64,
            Some(handicap) => {
                queued + handicap
                    - priority * if is_strict { STRICT_POINT } else { SHORT_FIRST_POINT }.0 as i64
            }
        };
        let standing = if is_strict { (Band::High, Band::High) } else { (run.queue_band(pool), run.band) };
        Rank { standing: Reverse(standing), key, run: id, priority_band }
    }

    #[cfg(test)]
    pub(super) fn of_run(run: RunId) -> Rank {
        Rank { standing: Reverse((Band::High, Band::High)), key: 0, run, priority_band: Band::High }
    }

    /// Returns the id of the run that has this rank.
    pub fn run(&self) -> RunId {
        self.run
    }

    /// Returns the rank that the same run had when it had risen only to `band`.
    pub(super) fn in_band(self, band: Band) -> Rank {
        Rank { standing: Reverse((self.band().0.min(band), band)), ..self }
    }

    /// Returns a rank in the same band that is ordered by `key` in place of priority and age.
    pub(crate) fn with_key(self, key: u64) -> Rank {
        Rank { key: i64::try_from(key).unwrap_or(i64::MAX), ..self }
    }

    /// Returns the band in which the run waits, which is compared before everything else.
    pub(crate) fn band(&self) -> Reverse<Band> {
        Reverse(self.standing.0.0)
    }

    pub(crate) fn standing(&self) -> Standing {
        self.standing
    }

    fn reached_band(&self) -> Band {
        self.standing.0.1
    }
}

impl Key for Rank {}

/// A wrapper that orders ranks first by the band of the run's own priority, ignoring promotions. This finds an urgent
/// run behind any number of promoted ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ByPriority(Rank);

impl Ord for ByPriority {
    fn cmp(&self, other: &ByPriority) -> Ordering {
        self.0.priority_band.cmp(&other.0.priority_band).then_with(|| self.0.cmp(&other.0))
    }
}

impl PartialOrd for ByPriority {
    fn partial_cmp(&self, other: &ByPriority) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Key for ByPriority {}

impl Key for Demand {}

/// The queue's entry for one run.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct QueuedRun {
    /// The number of the run's elements that may start.
    pub(super) waiting: u32,
    pub(super) queued: Millis,
    pub(super) rises_at: Millis,
}

impl QueuedRun {
    /// An entry without waiting elements. Setting a run to this value removes it from the queue.
    pub(super) const GONE: QueuedRun =
        QueuedRun { waiting: 0, queued: Millis::NEVER, rises_at: Millis::NEVER };
}

/// An iterator over the runs of a `ShapeQueue` in order of rank, each with the number of its elements that may start.
#[derive(Clone, Debug)]
pub struct Ranked<'a> {
    shape: &'a ShapeQueue,
    /// The rank of the run that was returned last.
    previous: Option<Rank>,
}

impl Iterator for Ranked<'_> {
    type Item = (Rank, u32);

    fn next(&mut self) -> Option<(Rank, u32)> {
        let (rank, run) = match &self.previous {
            None => self.shape.first?,
            Some(previous) => self.shape.find_next(*previous)?,
        };
        self.previous = Some(rank);
        Some((rank, run.waiting))
    }
}

/// The waiting runs of a lane that have the same demand, ordered by rank.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ShapeQueue {
    /// The first run. It is stored inline, since a pass usually reads no other, and many demands have only one run.
    first: Option<(Rank, QueuedRun)>,
    others: PageMap<ByPriority, QueuedRun>,
    waiting: u64,
    /// The number of runs in each band.
    bands: [u32; 3],
    /// The number of runs in each band, ignoring promotions.
    priority_bands: [u32; 3],
}

impl ShapeQueue {
    /// Returns an iterator over the runs in order of rank, each with the number of its elements that may start.
    pub fn runs(&self) -> Ranked<'_> {
        Ranked { shape: self, previous: None }
    }

    /// Lists the bands that runs have by their priority, the highest first.
    fn list_priority_bands(&self) -> impl Iterator<Item = Band> + '_ {
        [Band::High, Band::Medium, Band::Low]
            .into_iter()
            .filter(|band| self.priority_bands[*band as usize] > 0)
    }

    /// Returns the first run in `others` that comes after `rank` and whose priority lies in `priority_band`.
    fn find_next_of(&self, priority_band: Band, rank: Rank) -> Option<(Rank, QueuedRun)> {
        let (ByPriority(next), run) = self.others.after(&ByPriority(Rank { priority_band, ..rank }))?;
        (next.priority_band == priority_band).then_some((*next, *run))
    }

    /// Returns the first of `others` that comes after `rank`.
    fn find_next(&self, rank: Rank) -> Option<(Rank, QueuedRun)> {
        self.list_priority_bands()
            .filter_map(|band| self.find_next_of(band, rank))
            .min_by_key(|(next, _)| *next)
    }

    /// Lists the run with rank `from` and those behind it, ordered by the band of their priority, and then in queue
    /// order.
    pub(crate) fn list_by_priority(&self, from: Rank) -> impl Iterator<Item = RunId> + '_ {
        let ranks = self.list_priority_bands().flat_map(move |band| {
            let next = move |rank: &Rank| self.find_next_of(band, *rank).map(|(next, _)| next);
            std::iter::successors(if from.priority_band == band { Some(from) } else { next(&from) }, next)
        });
        ranks.map(|rank| rank.run)
    }

    /// Returns the first run of each standing from which runs can be promoted, with the time of its promotion.
    pub(crate) fn promotions(&self) -> impl Iterator<Item = (RunId, Millis)> + '_ {
        let standings = RISING.into_iter().filter(|(band, reached)| {
            self.bands[*reached as usize] > 0 && (band == reached || self.priority_bands[*band as usize] > 0)
        });
        let heads = standings.filter_map(|(band, reached)| {
            let standing = Reverse((band, reached));
            let has_standing = |(rank, _): &(Rank, QueuedRun)| rank.standing == standing;
            let before = Rank { standing, key: i64::MIN, run: RunId(0), priority_band: band };
            self.first.filter(has_standing).or_else(|| self.find_next(before).filter(has_standing))
        });
        heads.map(|(rank, run)| (rank.run, run.rises_at))
    }

    /// Lists the ranks under which the run `id` is queued. This scans all runs.
    pub(super) fn find_ranks(&self, id: RunId) -> impl Iterator<Item = Rank> {
        let others = self.others.iter().map(|(ByPriority(rank), _)| rank);
        self.first.map(|(rank, _)| rank).into_iter().chain(others).filter(move |rank| rank.run == id)
    }

    /// Returns the number of elements that may start.
    pub fn waiting(&self) -> u64 {
        self.waiting
    }

    pub(super) fn len(&self) -> u64 {
        u64::from(self.first.is_some()) + self.others.len() as u64
    }

    pub(super) fn bounds(&self, demand: Demand) -> Option<DemandBounds> {
        let (first, QueuedRun { queued, .. }) = self.first?;
        let rises_at = self.promotions().map(|(_, at)| at).min().unwrap_or(Millis::NEVER);
        let priority_band = self.list_priority_bands().next()?;
        let min_priority_band = self.list_priority_bands().last()?;
        Some(DemandBounds { min: demand, first, queued, rises_at, priority_band, min_priority_band })
    }

    fn remove(&mut self, rank: Rank) {
        let removed = match self.first {
            Some((first, run)) if first == rank => {
                self.first = self.find_next(first);
                if let Some((next, _)) = self.first {
                    self.others.remove(&ByPriority(next));
                }
                Some(run)
            }
            _ => self.others.remove(&ByPriority(rank)),
        };
        if let Some(run) = removed {
            self.bands[rank.reached_band() as usize] -= 1;
            self.priority_bands[rank.priority_band as usize] -= 1;
            self.waiting -= u64::from(run.waiting);
        }
    }

    pub(super) fn set(&mut self, rank: Rank, run: QueuedRun) {
        let before = match &mut self.first {
            _ if run.waiting == 0 => return self.remove(rank),
            Some((first, known)) if *first == rank => Some(std::mem::replace(known, run)),
            Some((first, _)) if *first < rank => self.others.insert(ByPriority(rank), run),
            first => {
                if let Some((displaced, known)) = first.replace((rank, run)) {
                    self.others.insert(ByPriority(displaced), known);
                }
                None
            }
        };
        self.bands[rank.reached_band() as usize] += u32::from(before.is_none());
        self.priority_bands[rank.priority_band as usize] += u32::from(before.is_none());
        self.waiting = self.waiting + u64::from(run.waiting) - before.map_or(0, |run| u64::from(run.waiting));
    }
}
