//! Machines that join a pool by themselves, and the tokens with which they and new controllers join.

use crate::gpu_model;
use crate::ids::{ContentId, ControllerId, FNV_OFFSET, fnv1a};
use crate::resources::Resources;
use crate::time::WallMicros;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The region of all pools of machines that joined: their nodes count against no quota of VMs.
pub const MACHINES_REGION: &str = "machines";

/// The label that names a machine's GPU model.
pub const GPU_LABEL: &str = "gpu";

/// The start of a Pod's termination message, in which its agent lists the attempts that use more memory than they
/// requested.
#[doc(hidden)]
pub const OVER_MEMORY_PREFIX: &str = "attempts above their memory requests: ";

/// The label that names a machine's rack or switch. It becomes the [domain](crate::policy::Topology) of its nodes.
pub const DOMAIN_LABEL: &str = "tidegate.domain";

/// A map from label names to values, such as `gpu: NVIDIA A100-SXM4-40GB`.
pub type Labels = BTreeMap<String, String>;

/// Which machines a run may use, by their names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MachineChoice {
    /// The only machines that the run may use. If this is empty, any machine or VM will do.
    pub only: BTreeSet<String>,
    /// The machines that the run must not use.
    pub except: BTreeSet<String>,
    /// Whether each member of a gang needs a node of its own. On VMs this is only preferred, so that it never rents one.
    pub is_distinct: bool,
}

impl MachineChoice {
    /// Returns whether the run may go anywhere.
    #[inline]
    pub fn is_empty(&self) -> bool {
        !self.has_names() && !self.is_distinct
    }

    /// Returns whether the run names machines to use or to avoid.
    #[inline]
    pub fn has_names(&self) -> bool {
        !self.only.is_empty() || !self.except.is_empty()
    }

    /// Returns whether the run may use the machine of this name. `None` stands for a VM.
    pub fn allows(&self, machine: Option<&str>) -> bool {
        let is_among = |names: &BTreeSet<String>| machine.is_some_and(|name| names.contains(name));
        (self.only.is_empty() || is_among(&self.only)) && !is_among(&self.except)
    }

    #[doc(hidden)]
    pub fn to_hash(&self) -> u64 {
        let lists = [(b"+", &self.only), (b"-", &self.except)];
        let names = lists.into_iter().flat_map(|(sign, names)| names.iter().map(move |name| (sign, name)));
        let parts = names.flat_map(|(sign, name)| [sign.as_slice(), name.as_bytes(), b"\0"]);
        parts.fold(fnv1a(FNV_OFFSET, &[self.is_distinct.into()]), fnv1a)
    }
}

/// The permissions and limits of a join token. The state stores it under the digest of the token's secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    pub admits: Admits,
    pub expires: WallMicros,
    /// The number of times that the token can still be used.
    pub uses: u32,
}

/// The kind of member that a join token admits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Admits {
    Workers {
        workspace: String,
        /// The pool that the machines join. If it does not exist, it is created when the first machine joins.
        pool: String,
        /// The node size of a new pool. With `None`, each machine becomes one node with its full capacity.
        node: Option<Resources>,
    },
    Controllers {
        /// Whether the controller becomes a voter once it has caught up.
        voter: bool,
    },
    /// A controller that replaces the controller `of`, which leaves when the new one becomes a voter.
    Successor { of: ControllerId },
}

/// A machine's request to join a pool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoiningMachine {
    /// Digest of the token's secret.
    pub token: ContentId,
    /// The name of the machine, usually its host name.
    pub name: String,
    /// Digest of the machine's public key, by which a repeated request is recognised.
    pub key: ContentId,
    pub capacity: Resources,
    pub labels: Labels,
}

/// Returns `true` if `labels` contain all the `required` labels. The GPU model is compared with [`gpu_model::matches`],
/// and other labels must match exactly.
pub fn fulfils(labels: &Labels, required: &Labels) -> bool {
    required.iter().all(|(name, wanted)| match labels.get(name) {
        None => false,
        Some(value) if name == GPU_LABEL => matches_gpu_model(value, wanted),
        Some(value) => value == wanted,
    })
}

/// Returns whether the GPU model that a machine reports is the one that a job or a quota names.
#[inline]
pub fn matches_gpu_model(reported: &str, wanted: &str) -> bool {
    gpu_model::matches(reported, 0, wanted)
}

/// Hashes the required labels, so that the queue can group runs by them. Only an empty requirement hashes to 0.
pub fn requirement_hash(required: &Labels) -> u64 {
    if required.is_empty() {
        return 0;
    }
    let parts = required.iter().flat_map(|(name, value)| [name.as_bytes(), b"=", value.as_bytes(), b"\0"]);
    parts.fold(FNV_OFFSET, fnv1a).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(pairs: &[(&str, &str)]) -> Labels {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn the_gpu_label_matches_by_model_name_and_other_labels_exactly() {
        let machine = labels(&[("gpu", "NVIDIA A100-SXM4-40GB"), ("room", "b12")]);
        assert!(fulfils(&machine, &labels(&[])));
        assert!(fulfils(&machine, &labels(&[("gpu", "a100")])));
        assert!(fulfils(&machine, &labels(&[("gpu", "A100"), ("room", "b12")])));
        assert!(!fulfils(&machine, &labels(&[("gpu", "H100")])));
        assert!(!fulfils(&machine, &labels(&[("room", "b1")])));
        assert!(!fulfils(&machine, &labels(&[("disk", "fast")])));
    }

    #[test]
    fn different_requirements_have_different_hashes() {
        let all =
            [labels(&[]), labels(&[("a", "b")]), labels(&[("a", "c")]), labels(&[("a", "b"), ("c", "d")])];
        let mut hashes: Vec<u64> = all.iter().map(requirement_hash).collect();
        assert_eq!(hashes[0], 0);
        hashes.dedup();
        assert_eq!(hashes.len(), all.len());
    }
}
