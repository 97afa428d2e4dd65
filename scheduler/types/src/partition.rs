//! The partitions of a pool and its rules for teams, and how they combine with a class.

use crate::limits::agreed;
use crate::names::check_name;
use crate::policy::PoolOptions;
use crate::refusal::{Refusal, check_limit};
use crate::resources::Need;
use crate::run_rules::{RunRules, RunValues};
use crate::stall::StallRules;
use crate::time::Millis;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The priority of a job that states none, in a pool without rules.
const NORMAL_PRIORITY: u8 = 50;

/// The names that are allowed, or `None` if all are.
pub type AllowedNames = Option<BTreeSet<String>>;

/// A named set of a pool's machines, with its own rules. Partitions may overlap.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PoolPartition {
    /// The names of the machines. If this is empty, the partition has the whole pool.
    pub machines: BTreeSet<String>,
    /// The priority that takes the place of 50. The priorities of the pool and its classes move with it.
    pub priority: Option<u8>,
    /// The limits hold in addition to those of a run's class.
    pub rules: RunRules,
    /// For some classes, limits that replace those of the class and of the partition.
    pub class_limits: BTreeMap<String, RunValues>,
    /// The teams that a run may be charged to.
    pub allowed_teams: AllowedNames,
    pub allowed_users: AllowedNames,
    pub allowed_classes: AllowedNames,
}

/// The rules for the runs that are charged to a team, or for one user's part of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberRules {
    pub default_class: Option<String>,
    pub allowed_classes: AllowedNames,
    pub allowed_partitions: AllowedNames,
    /// These limits replace the pool's, and are replaced by those of a class.
    pub limits: RunValues,
}

/// A pool's rules for one team.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TeamRules {
    pub everyone: MemberRules,
    /// What a user sets replaces the same setting of `everyone`.
    pub users: BTreeMap<String, MemberRules>,
}

/// The partitions that a job names. The core sets all fields other than `named`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PartitionChoice {
    /// The partitions in order of preference, or none for the pool's default.
    pub named: Vec<String>,
    /// The partition that the run is in.
    pub current: Option<String>,
    /// The machines that the job itself names. The run's settings have those of them that are in its partition.
    pub own_machines: BTreeSet<String>,
    /// The run's settings in each partition that admits it, if there are several.
    pub alternatives: Vec<PartitionTerms>,
    /// Nothing reads this field. It has its position in stored data.
    stays_until: Millis,
}

impl PartitionChoice {
    /// Creates the choice of a job that names these partitions, or returns `None` if it names none.
    pub fn from_names(named: &[String]) -> Option<Box<PartitionChoice>> {
        if named.is_empty() {
            return None;
        }
        Some(Box::new(PartitionChoice { named: named.to_vec(), ..PartitionChoice::default() }))
    }
}

/// The settings that a run has in one partition.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionTerms {
    pub partition: String,
    pub machines: BTreeSet<String>,
    pub need: Need,
    pub priority: u8,
    pub is_protected: bool,
    pub grace: Millis,
    pub expected_time: Option<Millis>,
    pub time_limit: Option<Millis>,
    pub stall_rules: Option<Box<StallRules>>,
}

/// The attributes of a run that decide which rules of a pool apply to it.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default)]
pub struct RuleSelector<'a> {
    pub partition: Option<&'a str>,
    pub class: Option<&'a str>,
    /// The team that is charged, which is empty if there is none.
    pub team: &'a str,
    pub user: &'a str,
}

fn allows(names: &AllowedNames, name: &str) -> bool {
    names.as_ref().is_none_or(|names| names.contains(name))
}

fn format_names(names: &AllowedNames) -> String {
    let list = Vec::from_iter(names.iter().flatten().map(String::as_str)).join(", ");
    if list.is_empty() { "none".to_owned() } else { format!("{list:.300}") }
}

impl PoolPartition {
    /// Returns the rules in this partition for a run of `class`, which has `rules` elsewhere. `of_class` has the defaults
    /// that the class sets itself.
    fn restrict(&self, mut rules: RunRules, class: Option<&str>, of_class: RunValues) -> RunRules {
        let mut defaults = of_class.or(self.rules.defaults).or(rules.defaults);
        if let Some(priority) = self.priority {
            let shift = |own: u8| own.saturating_add(priority).saturating_sub(NORMAL_PRIORITY).min(100);
            let implied = rules.limits.priority.map_or(NORMAL_PRIORITY, |max| max.min(NORMAL_PRIORITY));
            defaults.priority = Some(shift(defaults.priority.unwrap_or(implied)));
            rules.limits.priority = rules.limits.priority.map(shift);
        }

        let lowest = rules.limits.clamp_to(self.rules.limits).or(self.rules.limits);
        let exceptions = class.and_then(|class| self.class_limits.get(class));
        let limits = exceptions.map_or(lowest, |exceptions| exceptions.or(lowest));
        // As in Slurm, this default also holds for an operator, whom the limit itself does not bind.
        defaults.time = defaults.time.or(limits.time);
        RunRules { defaults: defaults.clamp_to(limits), limits }
    }

    /// Describes why the partition is closed to a run. The text continues a sentence that starts with the partition.
    fn describe_denial(&self, run: RuleSelector<'_>) -> Option<String> {
        if !allows(&self.allowed_users, run.user) {
            return Some(format!("is not open to {}; choose another partition", run.user));
        }
        if !allows(&self.allowed_teams, run.team) {
            let teams = format_names(&self.allowed_teams);
            return Some(format!(
                "takes only runs of certain teams ({teams}); choose another team or partition"
            ));
        }
        if !allows(&self.allowed_classes, run.class.unwrap_or_default()) {
            let classes = format_names(&self.allowed_classes);
            return Some(format!(
                "takes only runs of certain classes ({classes}); choose another class or partition"
            ));
        }
        None
    }
}

#[doc(hidden)]
impl PoolOptions {
    /// Returns whether the pool has partitions or rules for teams.
    pub fn needs_partitions(&self) -> bool {
        !self.partitions.is_empty() || self.default_partition.is_some() || !self.team_rules.is_empty()
    }

    /// Lists the rules that `user` has in `team`, and then those of the whole team.
    fn list_member_rules(&self, team: &str, user: &str) -> Vec<&MemberRules> {
        let Some(rules) = self.team_rules.get(team) else { return Vec::new() };
        rules.users.get(user).into_iter().chain([&rules.everyone]).collect()
    }

    /// Returns the class of the jobs of `user` in `team` that name none.
    pub fn find_default_class(&self, team: &str, user: &str) -> Option<&str> {
        let own =
            self.list_member_rules(team, user).into_iter().find_map(|rules| rules.default_class.as_deref());
        own.or(self.default_class.as_deref())
    }

    /// Returns the defaults and limits of a run. A class or a partition that the pool lacks has no effect.
    pub fn find_rules(&self, run: RuleSelector<'_>) -> RunRules {
        let mut rules = self.rules;
        for member in self.list_member_rules(run.team, run.user).into_iter().rev() {
            rules.limits = member.limits.or(rules.limits);
        }

        let class = run.class.and_then(|class| self.classes.get(class)).copied().unwrap_or_default();
        let rules = rules.with_class(&class);
        match run.partition.and_then(|name| self.partitions.get(name)) {
            Some(partition) => partition.restrict(rules, run.class, class.defaults),
            None => rules,
        }
    }

    /// Describes the rule of a team or a partition that keeps a run out of the pool `pool`, if there is one.
    pub fn describe_denial(&self, pool: &str, run: RuleSelector<'_>) -> Option<String> {
        let RuleSelector { team, user, .. } = run;
        let members = self.list_member_rules(team, user);
        if let Some(class) = run.class
            && let Some(rules) = members.iter().find(|rules| rules.allowed_classes.is_some())
            && !allows(&rules.allowed_classes, class)
        {
            let classes = format_names(&rules.allowed_classes);
            return Some(format!(
                "class {class} of pool {pool} is not open to {user} in team {team}; choose another team, or one of its classes ({classes})"
            ));
        }

        let name = run.partition?;
        let Some(partition) = self.partitions.get(name) else {
            return Some(format!(
                "pool {pool} no longer has partition {name}; submit the job to another one"
            ));
        };
        if members
            .iter()
            .find(|rules| rules.allowed_partitions.is_some())
            .is_some_and(|rules| !allows(&rules.allowed_partitions, name))
        {
            return Some(format!(
                "partition {name} of pool {pool} is not open to {user} in team {team}; choose another team or partition"
            ));
        }
        Some(format!("partition {name} of pool {pool} {}", partition.describe_denial(run)?))
    }

    /// Lists the rules of all teams and their users.
    pub fn list_all_member_rules(&self) -> impl Iterator<Item = &MemberRules> {
        self.team_rules.values().flat_map(|rules| rules.users.values().chain([&rules.everyone]))
    }

    /// Returns whether the pool, a class or a partition has a default that only machine version 8 can apply.
    pub fn has_preemption_defaults(&self) -> bool {
        let mut all =
            self.partitions.values().map(|one| &one.rules).chain(self.classes.values()).chain([&self.rules]);
        all.any(|rules| rules.defaults.grace.is_some() || rules.defaults.on_preemption.is_some())
    }

    /// Lists the limits of the pool, and those of its classes, partitions and teams.
    pub fn list_all_limits(&self) -> impl Iterator<Item = &RunValues> {
        let partitions = self.partitions.values();
        let of_partitions = partitions.flat_map(|one| one.class_limits.values().chain([&one.rules.limits]));
        let of_classes = self.classes.values().chain([&self.rules]).map(|rules| &rules.limits);
        of_classes.chain(of_partitions).chain(self.list_all_member_rules().map(|rules| &rules.limits))
    }

    /// Refuses partitions and rules of teams that are too large, or that name what the pool `pool` lacks.
    pub(crate) fn check_partitions(&self, pool: &str) -> Result<(), Refusal> {
        let refuse = |reason: String| Err(Refusal::BadPool { pool: pool.to_owned(), reason });
        check_limit("the number of partitions", self.partitions.len() as u64, agreed::PARTITIONS)?;
        check_limit("the number of teams with rules", self.team_rules.len() as u64, agreed::TEAMS)?;

        let mut classes = Vec::new();
        let mut partitions = Vec::from_iter(&self.default_partition);
        for (name, partition) in &self.partitions {
            check_name("partition", name)?;
            check_limit(
                "the number of a partition's machines",
                partition.machines.len() as u64,
                agreed::PARTITION_MACHINES,
            )?;
            let longest = partition.machines.iter().map(String::len).max().unwrap_or(0);
            check_limit(
                "the length of a machine's name in bytes",
                longest as u64,
                agreed::LABEL_BYTES as u64,
            )?;
            if partition.rules.defaults.priority.is_some() {
                return refuse(format!(
                    "partition {name} has `defaults.priority`; write it as the partition's `priority`"
                ));
            }
            classes.extend(partition.class_limits.keys().chain(partition.allowed_classes.iter().flatten()));
        }
        for team in self.team_rules.keys() {
            check_name("team", team)?;
        }
        for rules in self.list_all_member_rules() {
            classes.extend(rules.default_class.iter().chain(rules.allowed_classes.iter().flatten()));
            partitions.extend(rules.allowed_partitions.iter().flatten());
        }

        if let Some(class) = classes.into_iter().find(|class| !self.classes.contains_key(*class)) {
            return refuse(format!("it has no class {class:.300}; add it to `classes`, or name another one"));
        }
        if let Some(name) = partitions.into_iter().find(|name| !self.partitions.contains_key(*name)) {
            return refuse(format!(
                "it has no partition {name:.300}; add it to `partitions`, or name another one"
            ));
        }
        Ok(())
    }
}
