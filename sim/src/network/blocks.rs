//! Network partitions: which hosts cannot reach which others, per direction.

use super::host::{HostSet, SimulatedHost};

/// A one-way partition, in which nothing that a host in `from` sends reaches a host in `to`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Block {
    pub from: HostSet,
    pub to: HostSet,
}

/// The active blocks, each with the number of its fault.
#[derive(Debug, Default)]
pub(super) struct Blocks(Vec<(u32, Block)>);

impl Blocks {
    pub(super) fn add(&mut self, number: u32, block: Block) {
        self.0.push((number, block));
    }

    pub(super) fn lift(&mut self, number: u32) -> bool {
        let before = self.0.len();
        self.0.retain(|(known, _)| *known != number);
        self.0.len() < before
    }

    /// Returns the number of a fault that blocks the path from `from` to `to`, or `None` if the path is open.
    pub(super) fn stop(&self, from: SimulatedHost, to: SimulatedHost) -> Option<u32> {
        let stops = |(_, block): &&(u32, Block)| block.from.contains(&from) && block.to.contains(&to);
        self.0.iter().find(stops).map(|(number, _)| *number)
    }

    /// Opens all paths between the hosts in `among`. The rest of each block stays in force.
    pub(super) fn spare(&mut self, among: &HostSet) {
        let mut rest = Vec::new();
        for (number, block) in self.0.drain(..) {
            let (inner, outer): (HostSet, HostSet) =
                block.from.into_iter().partition(|place| among.contains(place));
            let beyond: HostSet = block.to.difference(among).copied().collect();
            let parts = [Block { from: outer, to: block.to }, Block { from: inner, to: beyond }];
            let real = |block: &Block| !block.from.is_empty() && !block.to.is_empty();
            rest.extend(parts.into_iter().filter(real).map(|part| (number, part)));
        }
        self.0 = rest;
    }
}
