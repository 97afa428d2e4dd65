//! Fair-share order: free quota goes first to the account that has borrowed the least relative to its weight, now and
//! recently.
//!
//! Accounts are compared with their siblings, from the region down. So all teams of one workspace come before all teams
//! of a workspace with a higher share, as in Slurm's Fair Tree. An account that stays within its nominal quota comes
//! before all that borrow (KEP-1714).

use std::cmp::Ordering;

/// A fraction that is compared without a division.
#[derive(Clone, Copy, Debug)]
pub struct Ratio {
    /// The numerator: what the account uses.
    pub over: u128,
    /// The denominator: the account's weight. With weight 0, an account that uses anything comes last.
    pub under: u128,
}

impl Ratio {
    /// The ratio of an account that uses nothing.
    pub const NOTHING: Ratio = Ratio { over: 0, under: 1 };
}

impl Ord for Ratio {
    fn cmp(&self, other: &Ratio) -> Ordering {
        match (self.under, other.under) {
            _ if self.over == 0 || other.over == 0 => self.over.cmp(&other.over),
            (0, 0) => self.over.cmp(&other.over),
            (0, _) => Ordering::Greater,
            (_, 0) => Ordering::Less,
            _ => (self.over * other.under).cmp(&(other.over * self.under)),
        }
    }
}

impl PartialOrd for Ratio {
    fn partial_cmp(&self, other: &Ratio) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Ratio {
    fn eq(&self, other: &Ratio) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Ratio {}

/// An account's standing among its siblings: whether it borrows, and its weighted share of the quota that can be borrowed.
pub type Level = (bool, Ratio);

/// An account's position in the fair-share order, after a grant. The lowest comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Standing {
    /// The standing of the account's workspace among all workspaces.
    pub workspace: Level,
    /// The standing of the account's team among the other teams of its workspace. A pool without a team is compared
    /// with those teams too.
    pub own: Level,
}

impl Standing {
    /// Returns the accounts from which an account with this standing may reclaim quota, or `None` if it may not
    /// reclaim. An account within its nominal quota may reclaim from its siblings, whatever its parent has borrowed.
    pub fn claim(&self) -> Option<Claim> {
        match (self.workspace, self.own) {
            ((false, _), _) => Some(Claim::Region),
            (_, (false, _)) => Some(Claim::Workspace),
            _ => None,
        }
    }
}

/// The accounts from which quota may be reclaimed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    /// Quota may be reclaimed from borrowers in the whole region, including other workspaces.
    Region,
    /// Quota may be reclaimed only from teams of the same workspace.
    Workspace,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_are_compared_without_division() {
        let ratio = |over, under| Ratio { over, under };
        assert!(ratio(1, 3) < ratio(1, 2));
        assert_eq!(ratio(2, 6), ratio(1, 3));
        assert!(ratio(0, 0) < ratio(1, 1_000_000), "without borrowed quota the weight does not matter");
        assert!(ratio(1, 0) > ratio(1_000_000, 1), "weight 0 comes last");
        assert!(ratio(2, 0) > ratio(1, 0));
    }
}
