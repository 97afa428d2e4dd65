//! The queue of one pool: by team and demand, and within these by rank.

use crate::command::QueueOrder;
use crate::demand::Demand;
use crate::ids::RunId;
use crate::state::runs::{Band, Run, promotion};
use crate::time::Millis;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, btree_map};

/// One point of priority counts as much as this much waiting time.
const POINT: Millis = Millis::seconds(360);

/// The rank of a run among all runs of its team that wait for its pool: the smallest is first. It does not change with
/// time, because all runs age alike.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    band: Reverse<Band>,
    key: i64,
    run: RunId,
}

impl Rank {
    /// The rank of a run in a queue with this order.
    pub fn of(id: RunId, run: &Run, order: QueueOrder) -> Rank {
        let priority = i64::from(run.priority);
        match order {
            QueueOrder::Fair => {
                let queued = i64::try_from(run.queued.0).unwrap_or(i64::MAX / 2);
                Rank { band: Reverse(run.band), key: queued - priority * POINT.0 as i64, run: id }
            }
            QueueOrder::Strict => Rank { band: Reverse(Band::High), key: -priority, run: id },
        }
    }

    /// The run that has this rank.
    pub fn run(&self) -> RunId {
        self.run
    }

    /// The band, which is compared before everything else.
    pub(crate) fn band(&self) -> Reverse<Band> {
        self.band
    }

    /// A moment before which the run is not promoted, see [`Run::rises_at`]. In fair order a run is never queued
    /// before its key, since priorities only make the key earlier.
    pub(crate) fn rises_after(&self) -> Millis {
        Millis(u64::try_from(self.key).unwrap_or(0)).after(promotion())
    }
}

/// Runs by rank, each with the number of its elements that may start.
#[derive(Clone, Debug)]
pub struct Ranked<'a> {
    runs: &'a BTreeMap<Rank, u32>,
    first: Option<(Rank, u32)>,
    /// The runs behind the first, once one of them was asked for.
    others: Option<btree_map::Iter<'a, Rank, u32>>,
}

impl Iterator for Ranked<'_> {
    type Item = (Rank, u32);

    fn next(&mut self) -> Option<(Rank, u32)> {
        self.first.take().or_else(|| {
            let behind = || {
                let mut runs = self.runs.iter();
                runs.next();
                runs
            };
            self.others.get_or_insert_with(behind).next().map(|(rank, waiting)| (*rank, *waiting))
        })
    }
}

/// The waiting runs with one demand.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ShapeQueue {
    runs: BTreeMap<Rank, u32>,
    /// A copy of the first entry, which every pass reads: a lookup in the map would go through cold memory.
    first: Option<(Rank, u32)>,
    waiting: u64,
    /// How many runs there are of each band.
    bands: [u32; 3],
}

impl ShapeQueue {
    /// The runs by rank, each with the number of its elements that may start.
    pub fn runs(&self) -> Ranked<'_> {
        Ranked { runs: &self.runs, first: self.first, others: None }
    }

    /// The first rank of a band; `None` if no run has this band.
    pub fn head(&self, band: Band) -> Option<Rank> {
        if self.bands[band as usize] == 0 {
            return None;
        }
        let of_band = |rank: &Rank| rank.band.0 == band;
        self.first.map(|(first, _)| first).filter(of_band).or_else(|| {
            let before = Rank { band: Reverse(band), key: i64::MIN, run: RunId(0) };
            self.runs.range(before..).next().map(|(rank, _)| *rank)
        })
    }

    /// How many elements may start.
    pub fn waiting(&self) -> u64 {
        self.waiting
    }

    fn set(&mut self, rank: Rank, waiting: u32) {
        let before = match waiting {
            0 => self.runs.remove(&rank),
            waiting => self.runs.insert(rank, waiting),
        };
        let runs = &mut self.bands[rank.band.0 as usize];
        *runs = *runs + u32::from(waiting > 0) - u32::from(before.is_some());
        self.waiting = self.waiting + u64::from(waiting) - u64::from(before.unwrap_or(0));
        if self.first.is_none_or(|(first, _)| rank <= first) {
            self.first = self.runs.first_key_value().map(|(rank, waiting)| (*rank, *waiting));
        }
    }
}

/// All runs that wait for one pool.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Queue {
    teams: BTreeMap<Box<str>, BTreeMap<Demand, ShapeQueue>>,
    /// Runs that were evicted as often as they allow.
    evicted_too_often: BTreeSet<RunId>,
}

impl Queue {
    /// Sets how many elements of a run may start; a run without any is removed.
    pub(super) fn set(&mut self, id: RunId, run: &Run, order: QueueOrder) {
        self.put(id, run, order, run.startable());
    }

    pub(super) fn remove(&mut self, id: RunId, run: &Run, order: QueueOrder) {
        self.put(id, run, order, 0);
    }

    fn put(&mut self, id: RunId, run: &Run, order: QueueOrder, waiting: u32) {
        if waiting > 0 && run.is_tired() {
            self.evicted_too_often.insert(id)
        } else {
            self.evicted_too_often.remove(&id)
        };
        let team = run.team();
        if waiting > 0 && !self.teams.contains_key(team) {
            self.teams.insert(team.into(), BTreeMap::new());
        }
        let Some(shapes) = self.teams.get_mut(team) else { return };
        let demand = run.demand();
        if waiting == 0 && !shapes.contains_key(&demand) {
            return;
        }
        let shape = shapes.entry(demand).or_default();
        let rank = Rank::of(id, run, order);
        // Remove the entries that the run had before it was promoted.
        let mut band = Band::of(run.priority);
        while order == QueueOrder::Fair && band < run.band {
            shape.set(Rank { band: Reverse(band), ..rank }, 0);
            band = band.higher();
        }
        shape.set(rank, waiting);
        if shape.runs.is_empty() {
            shapes.remove(&demand);
        }
        if shapes.is_empty() {
            self.teams.remove(team);
        }
    }

    /// Runs that were evicted as often as they allow: they should move to a dedicated pool.
    pub fn evicted_too_often(&self) -> impl Iterator<Item = RunId> + '_ {
        self.evicted_too_often.iter().copied()
    }

    /// The teams with elements that may start.
    pub fn teams(&self) -> impl ExactSizeIterator<Item = &str> {
        self.teams.keys().map(|team| &**team)
    }

    /// The teams and demands, each with its queue.
    pub fn shapes(&self) -> impl Iterator<Item = (&str, &Demand, &ShapeQueue)> {
        self.teams
            .iter()
            .flat_map(|(team, shapes)| shapes.iter().map(move |(demand, shape)| (&**team, demand, shape)))
    }

    /// How many elements may start.
    pub fn waiting(&self) -> u64 {
        self.shapes().map(|(_, _, shape)| shape.waiting()).sum()
    }

    /// How many runs wait.
    pub fn runs(&self) -> u64 {
        self.shapes().map(|(_, _, shape)| shape.runs.len() as u64).sum()
    }

    /// How many elements come before this rank, and how many there are in total, whatever their team and demand. A
    /// gang counts as one.
    pub fn position(&self, rank: Rank) -> (u64, u64) {
        let places = self.shapes().flat_map(|(_, demand, shape)| {
            let one = |waiting: u32| if demand.members > 1 { 1 } else { u64::from(waiting) };
            shape.runs.iter().map(move |(other, waiting)| (*other < rank, one(*waiting)))
        });
        places.fold((0, 0), |(ahead, all), (before, count)| (ahead + u64::from(before) * count, all + count))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.teams.is_empty()
    }
}
