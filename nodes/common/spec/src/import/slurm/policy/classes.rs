//! Translates QOS into classes, and what associations may use into a pool's rules for teams.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tidegate_types::limits::agreed;
use tidegate_types::names::check_name;

use super::accounts::{group_by_user, list_accounts, list_users};
use super::entries::{SiteEntry, SiteFiles, split_names};
use super::job_limits::SiteLimits;
use super::losses::Consequence;

pub(super) const UNKNOWN_QOS: &str =
    "the limits of a QOS are unknown, and do not hold; also convert the output of `sacctmgr -P show qos`";
/// The flags of a QOS that are carried over, or that state what Tidegate does anyway.
const KNOWN_FLAGS: [&str; 3] = ["denyonlimit", "overpartqos", "partitiontimelimit"];

/// The classes of the pool.
pub(super) struct SiteClasses<'a> {
    site: &'a SiteFiles,
    pub(super) names: BTreeSet<String>,
    pub(super) default: String,
}

/// Returns the QOS of the jobs of an association that name none.
fn find_default_qos(association: &SiteEntry) -> String {
    match (
        association.take_text("defaultqos").filter(|name| check_name("class", name).is_ok()),
        association.qos.first(),
    ) {
        (Some(name), _) => name.to_lowercase(),
        (None, Some(only)) if association.qos.len() == 1 && check_name("class", only).is_ok() => only.clone(),
        (None, _) => "normal".to_owned(),
    }
}

impl<'a> SiteClasses<'a> {
    pub(super) fn collect(site: &'a SiteFiles) -> SiteClasses<'a> {
        let default = site.list("cluster").next().map_or("normal".to_owned(), find_default_qos);

        // If there are too many, those that associations use come first.
        let mut wanted = Vec::new();
        for association in ["cluster", "account", "user"].into_iter().flat_map(|kind| site.list(kind)) {
            association.accept(&["qos"]);
            if association.qos.iter().any(|name| site.find("qos", name).is_none()) {
                association.remark("qos", Consequence::Limits, UNKNOWN_QOS);
            }
            wanted.push(find_default_qos(association));
            wanted.extend(association.qos.iter().cloned());
        }
        wanted.extend(
            site.list("partitionname").filter_map(|partition| partition.take_names("allowqos")).flatten(),
        );
        wanted.extend(site.list("qos").map(|qos| qos.name.clone()));

        let mut names = BTreeSet::new();
        for name in wanted.into_iter().filter(|name| check_name("class", name).is_ok()) {
            names.insert(default.clone());
            if (names.len() as u64) < agreed::CLASSES {
                names.insert(name);
            } else if !names.contains(&name) {
                site.note(Consequence::Access, "There are more than 64 QOS, so jobs that ask for one that is no class of the policy are rejected.");
            }
        }

        for qos in site.list("qos") {
            qos.accept(&["qos"]);
            let flags = qos.take_text("flags").map(split_names).unwrap_or_default();
            if flags.iter().any(|flag| !KNOWN_FLAGS.contains(&flag.as_str())) {
                qos.remark(
                    "flags",
                    Consequence::Limits,
                    "only DenyOnLimit, OverPartQOS and PartitionTimeLimit hold",
                );
            }
        }
        SiteClasses { site, names, default }
    }

    /// Lists the QOS that become classes, as far as the files describe them.
    pub(super) fn list_qos(&self) -> impl Iterator<Item = &'a SiteEntry> {
        self.site.list("qos").filter(|qos| self.names.contains(&qos.name))
    }

    /// Adds the classes to a pool, without their priorities.
    pub(super) fn add_classes(&self, pool: &mut Value) {
        for name in &self.names {
            let mut class = json!({});
            if list_users(self.site).any(|user| !user.qos.is_empty() && !user.qos.contains(name)) {
                let users =
                    list_users(self.site).filter(|user| user.qos.contains(name)).map(|user| &user.name);
                class["users"] = json!(BTreeSet::from_iter(users));
                let accounts =
                    list_accounts(self.site).into_iter().filter(|(_, account)| account.qos.contains(name));
                let teams = BTreeSet::from_iter(accounts.map(|(team, _)| team));
                if !teams.is_empty() {
                    class["teams"] = json!(teams);
                }
            }
            if let Some(qos) = self.site.find("qos", name) {
                SiteLimits::take(qos).write(&mut class, "limits");
            }
            pool["classes"][name] = class;
            pool["default_class"] = json!(self.default);
        }
    }

    /// Adds the limits of the cluster's association to a pool, and what each account and user has instead. The pool has
    /// `partitions`.
    pub(super) fn add_team_rules(&self, pool: &mut Value, partitions: &BTreeSet<&str>) {
        let mut everyone = self.site.list("cluster").next().cloned().unwrap_or_default();
        everyone.qos.clone_from(&self.names);
        SiteLimits::take(&everyone).write(pool, "limits");

        for (team, account) in list_accounts(self.site) {
            let mut rules = self.describe_difference(account, &everyone, &self.default);
            for (user, associations) in
                group_by_user(list_users(self.site).filter(|user| user.parent == team))
            {
                let own = self.convert_member(account, &associations, partitions);
                if own != json!({}) {
                    rules["users"][user] = own;
                }
            }
            if rules != json!({}) {
                pool["team_rules"][team] = rules;
            }
        }
    }

    /// Returns the rules of a user in `account`, who has an association for all partitions, or for some, or both.
    fn convert_member(
        &self,
        account: &SiteEntry,
        associations: &[&SiteEntry],
        partitions: &BTreeSet<&str>,
    ) -> Value {
        let general = associations.iter().find(|association| association.peek("partition").is_none());
        let describe = |association: &SiteEntry| {
            self.describe_difference(association, account, &find_default_qos(account))
        };
        let mut rules = describe(general.unwrap_or(&associations[0]));
        for association in associations {
            if describe(association) != rules {
                let text = "a user has the same QOS and limits of a job in all partitions: those of the association without one, or else of the first";
                association.remark("partition", Consequence::Limits, text);
            }
        }

        let mut allowed = BTreeSet::new();
        for name in associations.iter().filter_map(|association| association.take_text("partition")) {
            allowed.extend(partitions.iter().copied().filter(|own| own.eq_ignore_ascii_case(name)));
        }
        if general.is_none() {
            rules["allow_partitions"] = json!(allowed);
        }
        rules
    }

    /// Returns the rules in which `association` differs from the one `above` it, whose jobs get `default`.
    fn describe_difference(&self, association: &SiteEntry, above: &SiteEntry, default: &str) -> Value {
        let mut rules = json!({});
        let own_default = find_default_qos(association);
        if own_default != default && self.names.contains(&own_default) {
            rules["default_class"] = json!(own_default);
        }
        if !association.qos.is_empty() && association.qos != above.qos {
            rules["allow_classes"] = json!(Vec::from_iter(association.qos.intersection(&self.names)));
        }
        SiteLimits::take(association).subtract(SiteLimits::take(above)).write(&mut rules, "limits");
        rules
    }
}
