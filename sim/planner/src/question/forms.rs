//! The questions that can be asked.

use std::fmt;

use serde::{Serialize, Serializer};
use tidegate_scheduler::resources::Tier;

use super::target::Target;

/// A kind of question, for help texts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Form {
    /// An example of a question of this kind.
    pub example: &'static str,
    /// A description of what the answer contains.
    pub answer: &'static str,
}

/// All kinds of questions.
pub const FORMS: &[Form] = &[
    Form {
        example: "what should we buy",
        answer: "the cheapest VM sizes, pools and mix of owned, reserved, on-demand and low-priority nodes for p90 wait < 1h and weighted wait < 1h; add `, mean wait < 10min` for a target of your own",
    },
    Form {
        example: "p90 wait < 1h",
        answer: "the fewest nodes, and their quota, with which 90 % of the jobs start within an hour; also median, p95, p99, worst, mean",
    },
    Form {
        example: "cost < 500/week",
        answer: "the most nodes for this money, and how long jobs then wait; also per day, month or year",
    },
    Form { example: "p90 wait < 1h, cost < 500/week", answer: "both at once" },
    Form { example: "mean wait < 10min for team vision", answer: "the same for the jobs of one team" },
    Form {
        example: "nodes",
        answer: "the fewest nodes with which jobs start as soon as with any number of nodes",
    },
    Form {
        example: "+8 vcpu of standardDSv3Family",
        answer: "what more quota of a VM family buys; also `of all`, and `for team NAME`",
    },
    Form { example: "-16 vcpu of standardDSv3Family", answer: "what less quota costs" },
    Form { example: "+2 nodes", answer: "what more nodes buy; also `-2 nodes`, and `+2 nodes for pool gpu`" },
    Form {
        example: "+1 own:A100:8",
        answer: "what a server with these GPUs adds to your own machines; also `own:MODEL:GPUS:CPUS:MEMORY`, and `for pool NAME`",
    },
    Form {
        example: "which policy",
        answer: "what short runs first, predicted backfill, yielding and defragmentation would each gain, and which users would wait longer",
    },
    Form {
        example: "how much low-priority",
        answer: "how many nodes can be low-priority before jobs end noticeably later; add `, p90 delay < 2h` for a limit of your own",
    },
];

/// Formats all kinds of questions as a list, with one line for each example and the description of its answer.
pub fn list_of_forms() -> String {
    let width = FORMS.iter().map(|form| form.example.len()).max().unwrap_or(0);
    let line = |form: &Form| format!("  {:width$}  {}", form.example, form.answer);
    FORMS.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// A question to the planner. It is parsed from, and displayed in, one of the [`FORMS`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    pub kind: QuestionKind,
    /// The targets that the answer must meet. May be empty unless `kind` is `QuestionKind::Targets`.
    pub targets: Vec<Target>,
}

/// The kind of a question, which determines what the planner searches for or evaluates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuestionKind {
    /// Nodes and quota that meet the targets.
    Targets,
    /// Sizes, pools and ways to pay that meet the targets.
    Buy,
    /// The effect of adding this many nodes to one pool, which may be named. A negative number removes nodes.
    MoreNodes(i32, Option<String>),
    /// The effect of adding servers of a named kind.
    MoreServers(ServerChange),
    /// The gain from each policy that can shorten waits.
    Policies,
    /// The fewest nodes that keep no job waiting.
    Nodes,
    /// The effect of changing a quota.
    Quota(QuotaChange),
    /// How many of the nodes can be low-priority.
    LowPriority,
}

/// Servers that join a pool of machines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerChange {
    pub count: u32,
    /// The kind of server as it was written, such as `own:A100:8`.
    pub kind: String,
    /// The name of the pool that the servers join, or `None` for the only pool of machines.
    pub pool: Option<String>,
}

/// More or less quota of a VM family.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaChange {
    /// The change in vCPUs: positive for more quota, negative for less.
    pub vcpu: i64,
    pub tier: Tier,
    pub family: String,
    pub team: Option<String>,
}

impl Question {
    /// Returns `true` if the question is about the effect of a given change. The answer is then not a recommendation.
    pub fn is_about_a_change(&self) -> bool {
        matches!(
            self.kind,
            QuestionKind::Quota(_) | QuestionKind::MoreNodes(..) | QuestionKind::MoreServers(_)
        )
    }

    /// Returns `true` if the question can only be answered when today's nodes are known.
    pub fn needs_today(&self) -> bool {
        self.is_about_a_change() || matches!(self.kind, QuestionKind::LowPriority | QuestionKind::Policies)
    }
}

impl fmt::Display for Question {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match &self.kind {
            QuestionKind::Targets => None,
            QuestionKind::Buy => Some("what should we buy".to_owned()),
            QuestionKind::MoreNodes(nodes, pool) => {
                let of = pool.as_ref().map_or(String::new(), |pool| format!(" for pool {pool}"));
                Some(format!("{nodes:+} node{}{of}", if nodes.abs() == 1 { "" } else { "s" }))
            }
            QuestionKind::MoreServers(ServerChange { count, kind, pool }) => {
                let of = pool.as_ref().map_or(String::new(), |pool| format!(" for pool {pool}"));
                Some(format!("+{count} {kind}{of}"))
            }
            QuestionKind::Policies => Some("which policy".to_owned()),
            QuestionKind::Nodes => Some("nodes".to_owned()),
            QuestionKind::Quota(change) => Some(change.to_string()),
            QuestionKind::LowPriority => Some("how much low-priority".to_owned()),
        };
        let parts: Vec<String> = text.into_iter().chain(self.targets.iter().map(Target::to_string)).collect();
        f.write_str(&parts.join(", "))
    }
}

impl fmt::Display for QuotaChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tier = match self.tier {
            Tier::Dedicated => "",
            Tier::LowPriority => "low-priority ",
        };
        write!(f, "{:+} {tier}vcpu of {}", self.vcpu, self.family)?;
        self.team.as_ref().map_or(Ok(()), |team| write!(f, " for team {team}"))
    }
}

impl Serialize for Question {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
