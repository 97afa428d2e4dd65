//! Walks over parts of a queue in the order in which runs start: by band, then by the share of the team, then by rank.

use super::team_share::TeamShares;
use crate::index::Rank;
use crate::state::quota::Ratio;
use crate::state::runs::Band;
use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BinaryHeap};

/// Sort key of a team's next run: its band, the share of the team, its rank in the queue.
type RunSortKey = (Reverse<Band>, Ratio, Rank);

/// A part of the queue with the rank of its first run; the first is the greatest.
struct QueuePart<T>(Rank, T);

impl<T> Ord for QueuePart<T> {
    fn cmp(&self, other: &QueuePart<T>) -> Ordering {
        other.0.cmp(&self.0)
    }
}

impl<T> PartialOrd for QueuePart<T> {
    fn partial_cmp(&self, other: &QueuePart<T>) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T> PartialEq for QueuePart<T> {
    fn eq(&self, other: &QueuePart<T>) -> bool {
        self.0 == other.0
    }
}

impl<T> Eq for QueuePart<T> {}

/// The parts that are still to come.
pub(crate) struct QueueWalk<'a, T> {
    teams: Vec<(&'a str, BinaryHeap<QueuePart<T>>)>,
    order: BinaryHeap<Reverse<(RunSortKey, usize)>>,
    /// The team of the last part. It is not in `order`, since its share and its next run may still change.
    current: usize,
}

impl<'a, T> QueueWalk<'a, T> {
    /// A walk over parts, each with its team and the rank of its first run.
    pub(crate) fn of(parts: impl Iterator<Item = (&'a str, Rank, T)>, shares: &TeamShares<'_>) -> Self {
        let mut teams: BTreeMap<&str, BinaryHeap<QueuePart<T>>> = BTreeMap::new();
        for (team, rank, part) in parts {
            teams.entry(team).or_default().push(QueuePart(rank, part));
        }
        let mut walk = QueueWalk { teams: teams.into_iter().collect(), order: BinaryHeap::new(), current: 0 };
        for team in 1..walk.teams.len() {
            walk.requeue(team, shares);
        }
        walk
    }

    fn requeue(&mut self, at: usize, shares: &TeamShares<'_>) {
        if let Some((team, parts)) = self.teams.get(at)
            && let Some(QueuePart(rank, _)) = parts.peek()
        {
            self.order.push(Reverse(((rank.band(), shares.share_at(team, *rank), *rank), at)));
        }
    }

    /// The next part, with its team and rank.
    pub(crate) fn next(&mut self, shares: &TeamShares<'_>) -> Option<(&'a str, Rank, T)> {
        if !self.order.is_empty() {
            self.requeue(self.current, shares);
            let Reverse((_, next_team)) = self.order.pop()?;
            self.current = next_team;
        }
        let (team, parts) = self.teams.get_mut(self.current)?;
        parts.pop().map(|QueuePart(rank, part)| (*team, rank, part))
    }

    /// Adds a part to the queue of the team that was served last.
    pub(crate) fn push(&mut self, rank: Rank, part: T) {
        self.teams[self.current].1.push(QueuePart(rank, part));
    }
}
