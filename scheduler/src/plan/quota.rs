//! Grants nodes within quota and fair share, and takes nodes back from accounts that hold too many.

pub(super) mod fair_share_drain;
pub(super) mod fair_share_order;
pub(super) mod grant;
pub(super) mod kept_quota;
pub(super) mod over_quota;
pub(super) mod projected_quota;
pub(super) mod reclaim;
