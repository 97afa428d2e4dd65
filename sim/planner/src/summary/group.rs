//! The groups of jobs for which figures are computed.

use std::fmt;
use std::sync::Arc;

/// All jobs, or those of a pool, a team or a user.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Group {
    All,
    Pool(Arc<str>),
    Team(Arc<str>),
    /// Jobs that belong to no team, while others do.
    NoTeam,
    User(Arc<str>),
}

impl Group {
    /// Returns the kind of the group: `all`, `pool`, `team` or `user`.
    pub fn kind(&self) -> &'static str {
        match self {
            Group::All => "all",
            Group::Pool(_) => "pool",
            Group::Team(_) | Group::NoTeam => "team",
            Group::User(_) => "user",
        }
    }

    /// Returns the name of the pool, team or user, or an empty string if the group has no name.
    pub fn name(&self) -> &str {
        match self {
            Group::Pool(name) | Group::Team(name) | Group::User(name) => name,
            Group::All | Group::NoTeam => "",
        }
    }
}

impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Group::All => f.pad("all jobs"),
            Group::NoTeam => f.pad("no team"),
            Group::Pool(name) => f.pad(&format!("pool {name}")),
            Group::Team(name) => f.pad(&format!("team {name}")),
            Group::User(name) => f.pad(&format!("user {name}")),
        }
    }
}
