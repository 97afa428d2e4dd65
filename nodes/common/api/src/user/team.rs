//! Types for the teams that operators declare.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A team of a workspace.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TeamView {
    /// The name of the team.
    pub name: String,
    /// The workspace of the team.
    pub workspace: String,
    /// The users that an operator has added. People can also be members through single sign-on.
    pub members: Vec<String>,
    /// Whether only members and operators may submit runs for the team.
    pub closed: bool,
    /// Warnings about the change that was just made. Absent in lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The members for whom this team was chosen as the default.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub default_for: Vec<String>,
    /// The most that one instance of the team's serverless runs may cost, in US dollars an hour.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_price: Option<f64>,
    /// The only VM sizes that the team's serverless runs may use. Absent if they may use all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub vm_sizes: Vec<String>,
}

/// A request to create or change a team. Absent fields are left unchanged.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TeamPut {
    /// The users to add as members, at most 1,000.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub add: Vec<String>,
    /// The users to remove as members, at most 1,000.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remove: Vec<String>,
    /// Whether only members and operators may submit runs for the team. A new team is open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub closed: Option<bool>,
    /// The members whose runs belong to this team from now on unless they name another, at most 1,000.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub default_for: Vec<String>,
    /// The most that one instance of the team's later serverless runs may cost, in US dollars an hour. 0 removes the bound.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_price: Option<f64>,
    /// The only VM sizes that the team's later serverless runs may use. An empty list allows all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vm_sizes: Option<Vec<String>>,
}
