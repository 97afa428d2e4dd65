//! Types of the routes by which machines and controllers join a cluster. Those with a secret have no `Debug` output.

use crate::times::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;
use utoipa::ToSchema;

/// What a join token admits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Joins {
    /// Machines that join a pool.
    Worker,
    /// Controllers, which replicate the cluster's state.
    Controller,
}

impl fmt::Display for Joins {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Joins::Worker => "worker",
            Joins::Controller => "controller",
        })
    }
}

/// What each node of a pool offers.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NodeOffer {
    /// Number of vCPU.
    pub vcpu: u32,
    /// Memory in MiB.
    pub memory_mib: u64,
    /// Number of GPUs.
    #[serde(default)]
    pub gpus: f64,
}

/// A request for a join token.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TokenCreate {
    /// What the token admits.
    #[serde(rename = "for")]
    pub joins: Joins,
    /// The pool that machines join. It is made for the first one. Needed for a worker's token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
    /// What a node of a new pool offers; a machine that has more is several nodes. If absent, each machine is one node with
    /// what it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeOffer>,
    /// `true` (default): a controller votes once it has caught up. `false`: it only receives the log.
    #[serde(default = "default_voter")]
    pub voter: bool,
    /// Number of the controller that the new one replaces. It is removed once the new one votes and has all files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<u64>,
    /// Seconds until the token expires; 3600 if absent.
    #[serde(default = "default_ttl")]
    pub ttl_s: u64,
    /// How often the token can be used; 1 if absent.
    #[serde(default = "default_uses")]
    pub uses: u32,
    /// URLs at which the controllers are reached, if they differ from those in `GET /controllers`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<String>,
}

fn default_voter() -> bool {
    true
}

fn default_ttl() -> u64 {
    3600
}

fn default_uses() -> u32 {
    1
}

/// A join token that can be used, without its secret.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TokenView {
    /// The start of the digest of the token's secret.
    pub id: String,
    /// What the token admits.
    #[serde(rename = "for")]
    pub joins: Joins,
    /// The workspace that owns the pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workspace: Option<String>,
    /// The pool that machines join.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
    /// What a node offers if the pool is made for the first machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeOffer>,
    /// Number of the controller that the new one replaces. It is removed once the new one votes and has all files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<u64>,
    /// When the token expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Timestamp>,
    /// How often it can still be used.
    pub uses: u32,
}

/// A new join token. It cannot be read again.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct CreatedToken {
    /// The text for `tidegate worker join` or `tidegate controller join`. It is secret until the token has expired.
    pub token: String,
    /// The token without its secret.
    pub view: TokenView,
    /// The controllers' URLs in the token.
    pub servers: Vec<String>,
    /// The program for machines without one.
    pub program: ProgramView,
}

/// The program that the controllers run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProgramView {
    /// Where it can be downloaded without a token.
    pub url: String,
    /// SHA-256 of the file, in hexadecimal digits.
    pub sha256: String,
}

/// A request to join. It needs no client token.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct JoinRequest {
    /// The secret in the join token, in base64url.
    pub secret: String,
    /// The machine that joins a pool. Absent if a controller joins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<MachineRequest>,
}

/// A machine that asks to join a pool.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MachineRequest {
    /// Usually the host name.
    pub name: String,
    /// A request for a certificate (PKCS #10) in PEM format, signed with the machine's ECDSA key on the curve P-256.
    pub request: String,
    /// What the machine has.
    pub has: NodeOffer,
    /// Names with values, such as `gpu` with the GPU model. Runs can require them.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// The `accelerator` of an earlier answer, if `has` counts its devices as GPUs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accelerator: Option<Value>,
}

/// What a machine or controller needs as a member.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct JoinAnswer {
    /// For a machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<MachineMember>,
    /// For a controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub controller: Option<ControllerMember>,
    /// In place of both: the accelerator that the pool names. The token is not used yet; the machine counts these devices, and
    /// asks again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accelerator: Option<Value>,
}

/// The membership of a machine.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MachineMember {
    /// Name of the cluster, as in its certificates.
    pub cluster: String,
    /// The certificate of the cluster's CA, in PEM format.
    pub authority: String,
    /// The workspace that owns the pool.
    pub workspace: String,
    /// The pool that the machine belongs to.
    pub pool: String,
    /// What each of its nodes offers.
    pub offers: NodeOffer,
    /// The nodes that the machine is.
    pub nodes: Vec<MemberNode>,
    /// `ip:port` of each controller, for agents.
    pub controllers: Vec<String>,
    /// URLs of the controllers.
    pub servers: Vec<String>,
    /// Runs of a machine that is silent for this many seconds are queued again.
    pub lost_after_s: f64,
    /// Settings for the agents, from the controllers' configuration.
    #[serde(default)]
    pub settings: Value,
}

/// One node of a machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MemberNode {
    /// The node's number: 5 for `n5`.
    pub node: u64,
    /// Its certificate in PEM format.
    pub certificate: String,
}

/// The membership of a controller.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct ControllerMember {
    /// The join bundle, which has the key of the cluster's CA.
    pub bundle: Value,
    /// The clients' token, which is the same for all controllers.
    pub clients_token: String,
}

/// A machine's request for new certificates, or to leave. It needs no client token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RenewRequest {
    /// As in `POST /join`, signed with the same key.
    pub request: String,
}

/// The present membership of a machine, with new certificates.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RenewAnswer {
    /// As in the answer of `POST /join`.
    pub machine: MachineMember,
}
