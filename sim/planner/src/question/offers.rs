//! The VM sizes that can be bought, and the prices of reserving or owning them.

use crate::scenario::{Commitment, CommitmentKind, PricedSize};

/// A VM size that an answer may choose. Prices are per hour, in millionths of a dollar.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OfferedSize {
    pub size: PricedSize,
    /// The price of a reserved VM for each hour of its term, or `None` if it is unknown.
    pub reserved: Option<u64>,
    /// The cost of owning a machine of this size for each hour of its life, or `None` if it is unknown.
    pub owned: Option<u64>,
    /// Whether an answer may choose this size. `false` for a size that is listed only to supply its prices.
    pub can_be_chosen: bool,
}

impl OfferedSize {
    /// Creates an offer with only the list prices of `size`.
    pub fn new(size: PricedSize) -> OfferedSize {
        OfferedSize { size, reserved: None, owned: None, can_be_chosen: true }
    }

    /// Returns the cheaper of reserving and owning among those with a known price, or `None` if neither price is known.
    pub(super) fn commitment(&self) -> Option<Commitment> {
        let prices = [(CommitmentKind::Reserved, self.reserved), (CommitmentKind::Owned, self.owned)];
        let known = prices.into_iter().filter(|(_, hourly)| hourly.is_some());
        known.min_by_key(|(_, hourly)| *hourly).map(|(kind, hourly)| Commitment { kind, hourly })
    }
}

/// Returns a hint that explains how to supply the missing price `key` of `size`.
pub(super) fn how_to_give(size: &str, key: &str) -> String {
    format!("`--prices FILE` gives it, with a line `{size}: {{{key}: DOLLARS_AN_HOUR}}`")
}
