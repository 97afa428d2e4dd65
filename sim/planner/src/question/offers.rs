//! What can be bought: VM sizes, and the prices of reserving or owning them.

use crate::scenario::{Commitment, CommitmentKind, PricedSize};

/// A VM size that an answer may choose. Prices are per hour, in millionths of a dollar.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OfferedSize {
    pub size: PricedSize,
    /// What a reserved VM costs in each hour of its term; unknown when absent.
    pub reserved: Option<u64>,
    /// What such a machine of one's own costs in each hour of its life; unknown when absent.
    pub owned: Option<u64>,
    /// False for a size that is only there to tell its prices.
    pub can_be_chosen: bool,
}

impl OfferedSize {
    /// A size with no more than its list prices.
    pub fn new(size: PricedSize) -> OfferedSize {
        OfferedSize { size, reserved: None, owned: None, can_be_chosen: true }
    }

    /// The cheaper of reserving and owning, as far as their prices are known.
    pub(super) fn commitment(&self) -> Option<Commitment> {
        let prices = [(CommitmentKind::Reserved, self.reserved), (CommitmentKind::Owned, self.owned)];
        let known = prices.into_iter().filter(|(_, hourly)| hourly.is_some());
        known.min_by_key(|(_, hourly)| *hourly).map(|(kind, hourly)| Commitment { kind, hourly })
    }
}

/// Says how to give a price that is missing.
pub(super) fn how_to_give(size: &str, key: &str) -> String {
    format!("`--prices FILE` gives it, with a line `{size}: {{{key}: DOLLARS_AN_HOUR}}`")
}
