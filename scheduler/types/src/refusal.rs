//! The reasons for which a client's command is refused. Each message states what is wrong, and ends with its
//! [`Refusal::hint`].

mod hint;
mod rule;

pub use rule::BrokenRule;

use crate::access::AccessRole;
use crate::asset::{AssetKey, AssetKind};
use crate::ids::{ControllerId, NodeId, RunId};
use crate::resources::Tier;
use crate::time::WallMicros;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::fmt;
use thiserror::Error;

/// A refusal of a client's command. Nothing was changed, except perhaps after [`Refusal::Uncertain`].
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum Refusal {
    #[error("this controller is not the leader{hint}", hint = self.ending())]
    NotLeader,
    #[error(
        "the leader changed before this request was confirmed, so it may or may not have been carried out{hint}",
        hint = self.ending()
    )]
    Uncertain,
    #[error(
        "this request uses a setting that needs a newer release on every controller{hint}",
        hint = self.ending()
    )]
    NotUpgraded,
    #[error(
        "this idempotency key was used for another request in the last 24 hours{hint}",
        hint = self.ending()
    )]
    KeyReused,
    #[error("no controller {0} in this cluster{hint}", hint = self.ending())]
    UnknownController(ControllerId),
    #[error("controller {0} is the last voter{hint}", hint = self.ending())]
    LastVoter(ControllerId),
    #[error("no new work is accepted: {0}")]
    Unavailable(String),
    #[error("run {name} exists with another specification{hint}", hint = self.ending())]
    NameConflict { name: String, run: RunId },
    #[error("no run named {0} in this workspace{hint}", hint = self.ending())]
    UnknownRun(String),
    #[error("run {name} has {count} elements, numbered from 0; there is no element {element}")]
    UnknownElement { name: String, element: u32, count: u32 },
    #[error("no pool named {0} in this workspace{hint}", hint = self.ending())]
    UnknownPool(String),
    #[error("the run names no `compute` and this workspace has no pool{hint}", hint = self.ending())]
    NoPool,
    #[error("no {tier} VM size offers {}{hint}", nonzero_parts(.need), hint = self.ending())]
    NoSize { need: String, tier: Tier },
    #[error("node {0} does not exist or is not ready{hint}", hint = self.ending())]
    UnknownNode(NodeId),
    #[error("pool {0} is being deleted, or is gone{hint}", hint = self.ending())]
    PoolDeleting(String),
    #[error("pool {pool} has {runs} runs that have not ended{hint}", hint = self.ending())]
    PoolInUse { pool: String, runs: u64 },
    #[error(
        "the run needs {}; nodes of pool {pool} have {}{hint}",
        LackingResources::of(.need, .capacity).needed,
        LackingResources::of(.need, .capacity).offered,
        hint = self.ending()
    )]
    NeverFits { pool: String, size: String, need: String, capacity: String },
    #[error("run {run}: {reason}")]
    BadRun { run: String, reason: String },
    #[error("pool {pool}: {reason}")]
    BadPool { pool: String, reason: String },
    #[error("quota of {key}: {reason}")]
    BadQuota { key: String, reason: String },
    #[error("booking {booking}: {reason}")]
    BadBooking { booking: String, reason: String },
    /// The booking conflicts with `others` from the time `at`. If `others` is empty, the booking exceeds its pool by
    /// itself.
    #[error("booking {booking}: {reason}")]
    BookingConflict { booking: String, others: Vec<String>, at: WallMicros, reason: String },
    #[error("there is no booking {0}")]
    UnknownBooking(String),
    #[error("{node} has no GPU {device}; it has {count}, which are numbered from 0")]
    UnknownGpu { node: NodeId, device: u8, count: u8 },
    #[error("{what} is {is}, which is more than the limit of {limit}")]
    TooMuch { what: Cow<'static, str>, is: u64, limit: u64 },
    #[error(
        "`{name}` is not a usable {what}: use 1 to 255 letters, digits, `-`, `_` or `.`, and begin with a letter or digit"
    )]
    BadName { what: Cow<'static, str>, name: String },
    #[error(
        "workspace {workspace} has {open} runs that have not ended, of {limit} allowed{hint}",
        hint = self.ending()
    )]
    TooManyRuns { workspace: String, open: u32, limit: u32 },
    #[error("run {run} depends on run {after}, which did not end as required{hint}", hint = self.ending())]
    PrerequisiteNotMet { run: String, after: String },
    #[error("run {0} has nothing to retry: none of its elements failed or was cancelled")]
    NothingToRetry(String),
    #[error("run {0} has ended already")]
    AlreadyEnded(String),
    #[error("run {0} has not ended{hint}", hint = self.ending())]
    NotEnded(String),
    #[error("run {by} needs run {run}, and has not ended{hint}", hint = self.ending())]
    StillNeeded { run: String, by: String },
    #[error("node {node} is drained with its pool{hint}", hint = self.ending())]
    PoolDrained { node: NodeId, pool: String },
    #[error("no secret named {name} in workspace {workspace}{hint}", hint = self.ending())]
    UnknownSecret { workspace: String, name: String },
    #[error("no environment {name} in workspace {workspace}{hint}", hint = self.ending())]
    UnknownEnvironment {
        workspace: String,
        /// The name of the environment, including the version if one was requested.
        name: String,
    },
    #[error(
        "environment {name}:{version} exists with another definition, and a version never changes{hint}",
        hint = self.ending()
    )]
    EnvironmentExists { name: String, version: String },
    #[error("another request has just stored the key of all secrets{hint}", hint = self.ending())]
    OtherSecretsKey,
    #[error("this join token is unknown, used up or expired{hint}", hint = self.ending())]
    BadJoinToken,
    #[error("this join token is for {admits}{hint}", hint = self.ending())]
    OtherJoinToken { admits: Cow<'static, str>, wanted: Cow<'static, str> },
    #[error("machine {machine} has {has}; a node of pool {pool} offers {needs}{hint}", hint = self.ending())]
    MachineTooSmall { machine: String, pool: String, has: String, needs: String },
    #[error("another machine named {0} is connected{hint}", hint = self.ending())]
    MachineConnected(String),
    #[error("node {0} is not a machine that joined{hint}", hint = self.ending())]
    NotAMachine(NodeId),
    #[error("node {0} is a machine that joined, and no provider can evict it{hint}", hint = self.ending())]
    NotEvictable(NodeId),
    #[error("user {user} needs the role `{role}` {}{hint}", scope_text(.workspace.as_deref()), hint = self.ending())]
    NotAllowed {
        user: String,
        role: AccessRole,
        /// The workspace in which the role is needed, or `None` for the whole cluster.
        workspace: Option<String>,
    },
    #[error(
        "run {run} belongs to {owner}; only {owner}, or a user with the role `operator` in workspace {workspace}, can change it"
    )]
    NotYours { run: String, owner: String, workspace: String },
    #[error(
        "run {run} executes as the Unix user of {owner}; only {owner}, or a user with the role `operator` for the whole cluster, \
         can enter it"
    )]
    NotYoursToEnter { run: String, owner: String },
    #[error("user {0} exists already{hint}", hint = self.ending())]
    UserExists(String),
    #[error("no user named {0}{hint}", hint = self.ending())]
    UnknownUser(String),
    #[error("another user has this token{hint}", hint = self.ending())]
    TokenInUse,
    #[error("user {user} has a token named {token} already{hint}", hint = self.ending())]
    TokenExists { user: String, token: String },
    #[error("user {user} has no token named {token}{hint}", hint = self.ending())]
    UnknownToken { user: String, token: String },
    #[error("user {0} signs in at the issuer, and so has no default token and no roles but those of groups{hint}", hint = self.ending())]
    SignsInAtIssuer(String),
    #[error("in this workspace, user {user} works only for these teams: {own}{hint}", hint = self.ending())]
    OtherTeam { user: String, own: String },
    #[error("user {user} is no member of team {team}, and may not submit for it{hint}", hint = self.ending())]
    NotInTeam { user: String, team: String },
    #[error("the cluster would have no owner without {0}{hint}", hint = self.ending())]
    LastOwner(String),
    #[error("the cluster's authority is being renewed already{hint}", hint = self.ending())]
    AuthorityRenewing,
    #[error("controller {0} is just storing the new authority{hint}", hint = self.ending())]
    AuthorityNotStored(ControllerId),
    #[error(
        "`{0}` cannot be the name of a Unix user: use letters, digits and `-_.@\\+$`, and begin with a letter, a digit or `_`"
    )]
    BadUnixUser(String),
    #[error("no {kind} {name} in workspace {workspace}{hint}", hint = self.ending())]
    UnknownAsset {
        kind: AssetKind,
        workspace: String,
        /// The name of the environment, including the version if one was requested.
        name: String,
    },
    #[error(
        "{kind} {name}:{version} exists with another definition, and a version never changes{hint}",
        hint = self.ending()
    )]
    AssetExists { kind: AssetKind, name: String, version: String },
    #[error("{kind} {name} exists already{hint}", hint = self.ending())]
    AssetNameTaken { kind: AssetKind, name: String },
    #[error("{kind} {name} has changed since it was read{hint}", hint = self.ending())]
    AssetChanged { kind: AssetKind, name: String },
    #[error(
        "the run needs {}, and no machine of pool {pool} has that; the largest: {}{hint}",
        nonzero_parts(.need),
        .largest.join(", "),
        hint = self.ending()
    )]
    NoMachineFits { pool: String, need: String, largest: Vec<String> },
    #[error(
        "{what} belongs to {owner}; ask its owner for this change, or an `operator` of workspace {workspace}"
    )]
    NotTheOwner { what: Box<OwnedThing>, owner: String, workspace: String },
}

/// An object, other than a run, that a user can own in a workspace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OwnedThing {
    Asset {
        kind: AssetKind,
        /// The name of the asset, including the version if the refusal concerns only one version.
        name: String,
    },
    Secret {
        name: String,
    },
}

impl fmt::Display for OwnedThing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            OwnedThing::Asset { kind, name } => write!(f, "{kind} {name}"),
            OwnedThing::Secret { name } => write!(f, "secret {name}"),
        }
    }
}

/// Constructors for refusals about assets. Environments have their own variants, which clients and controllers of
/// machine version 2 understand.
impl Refusal {
    /// Creates the refusal for an asset that does not exist, or that does not have `version`.
    pub fn unknown_asset(key: &AssetKey, version: Option<&str>) -> Refusal {
        let workspace = key.workspace.chars().take(300).collect();
        let name = version.map_or_else(|| key.name.clone(), |version| format!("{}:{version}", key.name));
        let name = name.chars().take(600).collect();
        if key.kind.is_in_version_2() {
            Refusal::UnknownEnvironment { workspace, name }
        } else {
            Refusal::UnknownAsset { kind: key.kind, workspace, name }
        }
    }

    #[doc(hidden)]
    pub fn asset_exists(key: &AssetKey, version: &str) -> Refusal {
        let name = key.name.clone();
        let version = version.to_owned();
        if key.kind.is_in_version_2() {
            Refusal::EnvironmentExists { name, version }
        } else {
            Refusal::AssetExists { kind: key.kind, name, version }
        }
    }
}

/// Returns `Refusal::TooMuch` if the amount `is` exceeds `limit`. `what` names the amount in the message.
#[doc(hidden)]
pub fn check_limit(what: impl Into<Cow<'static, str>>, is: u64, limit: u64) -> Result<(), Refusal> {
    if is > limit { Err(Refusal::TooMuch { what: what.into(), is, limit }) } else { Ok(()) }
}

/// Describes the scope in which a role is needed.
fn scope_text(workspace: Option<&str>) -> String {
    workspace.map_or_else(|| "for the whole cluster".to_owned(), |name| format!("in workspace {name}"))
}

/// Returns `need`, an amount such as `0 vCPU, 0 MiB, 1 GPU`, without the parts that are 0.
fn nonzero_parts(need: &str) -> String {
    let parts: Vec<&str> = need.split(", ").filter(|part| !part.starts_with("0 ")).collect();
    parts.join(", ")
}

/// The resources of which a run needs more than a node has, as text for a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LackingResources {
    pub needed: String,
    pub offered: String,
}

impl LackingResources {
    /// Compares `need` with `capacity`, both amounts such as `2 vCPU, 8192 MiB`, and returns the resources that fall
    /// short. The amounts are text because refusals are stored that way.
    pub fn of(need: &str, capacity: &str) -> LackingResources {
        let mut needed = Vec::new();
        let mut offered = Vec::new();
        for part in need.split(", ") {
            let Some((number, unit)) = part.split_once(' ') else { continue };
            let available =
                capacity.split(", ").find_map(|part| part.strip_suffix(unit)).map_or("0", str::trim_end);
            if thousandths(number) > thousandths(available) {
                needed.push(part);
                offered.push(if available == "0" {
                    format!("no {unit}")
                } else {
                    format!("{available} {unit}")
                });
            }
        }
        let offered = match offered.as_slice() {
            [] => return LackingResources { needed: need.to_owned(), offered: capacity.to_owned() },
            [only] if only.starts_with("no ") => "none".to_owned(),
            several => several.join(", "),
        };
        LackingResources { needed: needed.join(", "), offered }
    }
}

/// Parses a number such as `2` or `0.500` into thousandths.
fn thousandths(number: &str) -> Option<u64> {
    let (whole, rest) = number.split_once('.').unwrap_or((number, "0"));
    Some(whole.parse::<u64>().ok()? * 1000 + rest.parse::<u64>().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unmet_dependency_error_advises_a_retry_only_if_it_did_not_complete() {
        let text = Refusal::PrerequisiteNotMet { run: "alarm".into(), after: "train".into() }.to_string();
        assert!(
            text.contains("if train failed or was cancelled, retry it first; if it completed,"),
            "{text}"
        );
    }

    #[test]
    fn a_refusal_lists_only_the_insufficient_resources() {
        let text = |need: &str, capacity: &str| {
            let need = need.to_owned();
            let capacity = capacity.to_owned();
            Refusal::NeverFits { pool: "default".into(), size: "s".into(), need, capacity }.to_string()
        };
        let no_gpu = text("0 vCPU, 0 MiB, 1 GPU", "2 vCPU, 8192 MiB");
        assert!(no_gpu.starts_with("the run needs 1 GPU; nodes of pool default have none;"), "{no_gpu}");
        let small = text("4 vCPU, 4096 MiB, 2 GPU", "2 vCPU, 8192 MiB, 1 GPU");
        assert!(
            small.starts_with("the run needs 4 vCPU, 2 GPU; nodes of pool default have 2 vCPU, 1 GPU;"),
            "{small}"
        );
        let no_size =
            Refusal::NoSize { need: "0 vCPU, 0 MiB, 99 GPU".into(), tier: Tier::Dedicated }.to_string();
        assert!(no_size.starts_with("no dedicated VM size offers 99 GPU;"), "{no_size}");
    }
}
