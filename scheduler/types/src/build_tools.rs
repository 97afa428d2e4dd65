//! The tools with which nodes build the environments of runs.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The first protocol version whose agents report the tools that they lack.
#[doc(hidden)]
pub const BUILD_TOOLS_PROTOCOL: u32 = 11;

/// A set of tools, which a run needs or a node lacks. One program can serve as several of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BuildTools(u8);

impl BuildTools {
    /// The empty set.
    pub const NONE: BuildTools = BuildTools(0);
    /// Any program that installs Python packages into a new environment.
    pub const PIP: BuildTools = BuildTools(1);
    /// Any program that also installs another version of Python.
    pub const PYTHONS: BuildTools = BuildTools(2);
    /// The program uv.
    pub const UV: BuildTools = BuildTools(4);
    /// Any program that creates conda environments.
    pub const CONDA: BuildTools = BuildTools(8);
    /// Any engine that fetches and builds images.
    pub const CONTAINERS: BuildTools = BuildTools(16);
    /// The set of all tools.
    pub const ALL: BuildTools = BuildTools(31);

    /// Each tool with the programs that provide it.
    const PROGRAMS: [(BuildTools, &str); 5] = [
        (BuildTools::PIP, "uv or Python's venv"),
        (BuildTools::PYTHONS, "uv or micromamba"),
        (BuildTools::UV, "uv"),
        (BuildTools::CONDA, "micromamba, mamba or conda"),
        (BuildTools::CONTAINERS, "podman or docker"),
    ];

    /// Returns the tools that are in either set.
    #[must_use]
    pub const fn union(self, other: BuildTools) -> BuildTools {
        BuildTools(self.0 | other.0)
    }

    /// Returns the tools that are in both sets.
    #[must_use]
    pub const fn intersection(self, other: BuildTools) -> BuildTools {
        BuildTools(self.0 & other.0)
    }

    /// Returns the tools that are not in `other`.
    #[must_use]
    pub const fn without(self, other: BuildTools) -> BuildTools {
        BuildTools(self.0 & !other.0)
    }

    /// Returns whether the sets have a tool in common.
    pub const fn overlaps(self, other: BuildTools) -> bool {
        !self.intersection(other).is_empty()
    }

    /// Returns whether the set has no tool.
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(crate) fn to_bits(self) -> u64 {
        self.0.into()
    }
}

/// Names the programs, such as `uv, and podman or docker`.
impl fmt::Display for BuildTools {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = Self::PROGRAMS.iter().filter(|(tool, _)| self.overlaps(*tool));
        f.write_str(&named.map(|(_, programs)| *programs).collect::<Vec<_>>().join(", and "))
    }
}
