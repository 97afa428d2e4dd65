//! Finds problems in the vitals that the controllers report, and gives a remedy for each.

use super::cgroups;
use crate::commands::capacity::cost::describe_spent_budget;
use crate::table::{count, size, span};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_api::{
    ControllerRole, DiskView, NodeState, NodeVitalsView, PoolView, QuotaView, VitalsView, WebhookStatus,
};
use tidegate_types::sorting::CompactSort;

const CHECKS: [&str; 13] = [
    "majority",
    "ports",
    "versions",
    "clocks",
    "certificates",
    "disks",
    "nodes",
    "cgroups",
    "pools",
    "providers",
    "config",
    "webhooks",
    "reconcilers",
];

/// The tolerated clock skew in seconds. Readings have a resolution of one second and take time to arrive.
pub(super) const CLOCK_SECONDS: u64 = 5;
/// The remaining validity, in seconds, below which a certificate is reported. The cluster's certificates are normally
/// renewed while ten days or more are left.
const EXPIRY_SECONDS: i64 = 7 * 86_400;
const SET_CLOCK: &str = "there: `timedatectl set-ntp true`";
const SAME_RELEASE: &str = "install the same release on all controllers, and restart one after another";
/// The maximum number of machines that one finding names.
const NAMED: usize = 5;

pub(super) enum ControllerResponse {
    Given(Box<VitalsView>),
    /// No vitals were received. Holds the controller's ID and the reason.
    Missing(u64, String),
    /// The controller with this ID runs an older release that has no route for vitals.
    Older(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Severity {
    /// Work is blocked, or a part of the cluster is down.
    Failed,
    Warning,
}
use Severity::{Failed, Warning};

#[derive(Debug, Serialize)]
pub(super) struct DoctorFinding {
    pub(super) check: &'static str,
    pub(super) result: Severity,
    pub(super) text: String,
    pub(super) remedy: String,
}

/// The result of `tidegate doctor`: the findings, failures first, and the checks that found nothing.
#[derive(Debug, Default, Serialize)]
pub(super) struct DoctorReport {
    pub(super) items: Vec<DoctorFinding>,
    pub(super) passed: Vec<&'static str>,
    /// The checks that found nothing while there was no leader, so the responses may have been stale or incomplete.
    pub(super) unknown: Vec<&'static str>,
}

struct Examination<'a> {
    /// The reference time in seconds. With three or more responses it is the median of the controllers' clocks, so that
    /// a single wrong clock is identified even if it is the leader's.
    clock: i64,
    has_leader: bool,
    responses: Vec<&'a VitalsView>,
    /// The leader's vitals, or the most recent vitals if the leader did not respond.
    cluster: &'a VitalsView,
    findings: Vec<DoctorFinding>,
}

pub(super) fn check(all: &[ControllerResponse]) -> DoctorReport {
    let mut responses = Vec::new();
    let mut missing = BTreeMap::new();
    let mut older = Vec::new();
    for response in all {
        match response {
            ControllerResponse::Given(vitals) => responses.push(&**vitals),
            ControllerResponse::Missing(id, why) => {
                missing.insert(*id, why.as_str());
            }
            ControllerResponse::Older(id) => older.push(*id),
        }
    }
    responses.compact_sort_by_key(|vitals| vitals.controller);
    let Some(cluster) = responses
        .iter()
        .copied()
        .max_by_key(|vitals| (vitals.leader == Some(vitals.controller), vitals.applied))
    else {
        return DoctorReport::default();
    };
    let mut clocks: Vec<i64> = responses.iter().map(|vitals| vitals.clock).collect();
    clocks.sort_unstable();
    // Use the median clock only with three or more controllers. With two, there is no way to tell which is right.
    let clock = if clocks.len() < 3 { cluster.clock } else { clocks[clocks.len() / 2] };
    let has_leader = responses.iter().any(|vitals| vitals.leader.is_some());
    let mut examination = Examination { clock, has_leader, responses, cluster, findings: Vec::new() };
    examination.check_majority();
    examination.check_links(&missing);
    examination.check_controllers();
    for id in older {
        examination.add(
            "versions",
            Warning,
            format!("c{id} runs an older release, so it is not checked"),
            SAME_RELEASE,
        );
    }
    examination.check_nodes();
    if let Some(groups) = super::clocks::report_groups(cluster, &examination.responses) {
        examination.findings.retain(|finding| finding.check != groups.check);
        examination.findings.push(groups);
    }
    examination.findings.extend(super::fitness::list_findings(cluster, &examination.responses));
    examination.findings.extend(super::gpus::report_issues(&cluster.nodes));
    examination.check_capacity();
    examination.check_configuration();
    examination.findings.extend(examination.responses.iter().copied().flat_map(super::reconcilers::findings));
    examination.findings.compact_sort_by_key(|finding| finding.result);
    let rest =
        CHECKS.into_iter().filter(|check| examination.findings.iter().all(|finding| finding.check != *check));
    let (passed, unknown) =
        if has_leader { (rest.collect(), Vec::new()) } else { (Vec::new(), rest.collect()) };
    DoctorReport { items: examination.findings, passed, unknown }
}

impl Examination<'_> {
    fn add(
        &mut self,
        check: &'static str,
        result: Severity,
        text: impl Into<String>,
        remedy: impl Into<String>,
    ) {
        self.findings.push(DoctorFinding { check, result, text: text.into(), remedy: remedy.into() });
    }

    fn check_configuration(&mut self) {
        for difference in &self.cluster.config_differences {
            self.add("config", Warning, &difference.text, &difference.remedy);
        }
        for WebhookStatus { name, workspace, last_failure, .. } in &self.cluster.failing_webhooks {
            let text = format!(
                "{name} of workspace {workspace} fails: {}",
                last_failure.as_deref().unwrap_or_default()
            );
            let remedy = format!("mend that, then `tidegate webhook test {name} --workspace {workspace}`");
            self.add("webhooks", Warning, text, remedy);
        }
        for (text, remedy) in super::notifications::describe_failures(&self.cluster.failing_channels) {
            self.add("notify", Warning, text, remedy);
        }
    }

    fn check_majority(&mut self) {
        let cluster = self.cluster;
        let voters: Vec<u64> = cluster
            .controllers
            .iter()
            .filter(|controller| controller.role == ControllerRole::Voter)
            .map(|controller| controller.id)
            .collect();
        if !self.has_leader {
            let away = voters.iter().filter(|id| **id != cluster.controller && !cluster.peers.contains(id));
            let away: Vec<String> = away.map(|id| format!("c{id}")).collect();
            let why = if self.responses.iter().any(|vitals| vitals.disk_overdue_seconds.is_some()) {
                "too few of them can write to their disks".to_owned()
            } else if away.is_empty() {
                "an election is under way".to_owned()
            } else {
                format!(
                    "{} of {} voters are needed, and c{} has no link to {}",
                    voters.len() / 2 + 1,
                    voters.len(),
                    cluster.controller,
                    away.join(", ")
                )
            };
            let remedy = "start the missing controllers, or repair the network. If their directories are lost: see docs/reference/failures.md";
            self.add("majority", Failed, format!("no controller leads: {why}"), remedy);
        } else if voters.len().is_multiple_of(2)
            && cluster.controllers.iter().all(|controller| controller.role != ControllerRole::Joining)
        {
            let text = format!(
                "there are {} voters, and the loss of {} stops the cluster",
                voters.len(),
                voters.len() / 2
            );
            self.add("majority", Warning, text, "add one: `tidegate token create --for controller`");
        }
        for other in &cluster.controllers {
            if let Some(why) = &other.waiting {
                self.add(
                    "majority",
                    Warning,
                    format!("c{} is {}: {why}", other.id, other.role),
                    "see `tidegate controller list`",
                );
            }
        }
    }

    fn check_links(&mut self, missing: &BTreeMap<u64, &str>) {
        for other in
            self.cluster.controllers.iter().filter(|controller| controller.role != ControllerRole::Leaving)
        {
            let id = other.id;
            let others = || self.responses.iter().filter(|vitals| vitals.controller != other.id);
            let is_linked = others().any(|vitals| vitals.peers.contains(&id));
            let cut: Vec<String> = others()
                .filter(|vitals| !vitals.peers.contains(&id) && vitals.controller < id)
                .map(|vitals| format!("c{}", vitals.controller))
                .collect();
            match missing.get(&id) {
                Some(_) if other.address.is_empty() => {
                    let remedy = format!(
                        "there: `tidegate controller run`. To give it up: `tidegate controller remove {id}`"
                    );
                    self.add("majority", Warning, format!("c{id} has never started"), remedy);
                }
                Some(_) if is_linked && self.cluster.unfit_peers.contains(&id) => {}
                Some(why) if is_linked => {
                    let text = format!(
                        "c{id} has a link to the others, but cannot be asked at {}: {why}",
                        other.http
                    );
                    let remedy = "check its `http_url` and `http_tls`, and that TCP port. One that has just died looks so for 15 seconds";
                    self.add("ports", Warning, text, remedy);
                }
                Some(_) => {
                    let text = format!(
                        "c{id} is down or cut off: it answers neither at {} nor at {} (UDP)",
                        other.http, other.address
                    );
                    let removal = format!(". If it is lost: `tidegate controller remove {id}`");
                    let remedy =
                        "start it again; under systemd: `systemctl restart tidegate-controller`".to_owned();
                    self.add("majority", Failed, text, remedy + if self.has_leader { &removal } else { "" });
                }
                None if !cut.is_empty() => {
                    let text = format!("c{id} is up, but has no link to {}", cut.join(", "));
                    let remedy = format!(
                        "let UDP through between them, and check `advertise` of each; c{id} has {}",
                        other.address
                    );
                    self.add("ports", Failed, text, remedy);
                }
                None => {}
            }
        }
    }

    fn check_controllers(&mut self) {
        let cluster = self.cluster;
        for vitals in self.responses.clone() {
            let name = format!("c{}", vitals.controller);
            if vitals.version != cluster.version {
                let text = format!(
                    "{name} runs {}, and c{} runs {}",
                    vitals.version, cluster.controller, cluster.version
                );
                self.add("versions", Warning, text, SAME_RELEASE);
            }
            if let Some(off) = offset(vitals.clock - self.clock) {
                let text = format!("the clock of {name} is {off} the other controllers");
                // Clock skew is more serious on the leader, because schedules, bookings and tokens follow its clock.
                match self
                    .responses
                    .iter()
                    .find(|other| offset(other.clock - self.clock).is_none())
                    .filter(|_| vitals.leader == Some(vitals.controller))
                {
                    Some(other) => {
                        let remedy = format!(
                            "{SET_CLOCK}. Meanwhile: `tidegate controller lead {}`",
                            other.controller
                        );
                        self.add("clocks", Failed, text + ", and it leads", remedy);
                    }
                    None => self.add("clocks", Warning, text, SET_CLOCK),
                }
            }
            self.check_certificates(vitals, &name);
            self.findings.extend(super::damage::findings(vitals));
            if let Some(free) = shortage(vitals.disk) {
                let remedy =
                    "free space there, or shorten `[retention]`; `tidegate run delete` removes ended runs";
                self.add("disks", Warning, format!("{name} has {free} for {}", vitals.data), remedy);
            }
        }
        if let Some(why) = &cluster.refusing {
            self.add(
                "disks",
                Failed,
                format!("new runs are refused: {why}"),
                "free space there; nothing has to be repaired",
            );
        }
    }

    fn check_certificates(&mut self, vitals: &VitalsView, name: &str) {
        if let Some(problem) = &vitals.https_problem {
            let text =
                format!("{name} cannot use its `http.certificate`, and serves the former one: {problem}");
            self.add("certificates", Failed, text, "replace both files; the next start fails otherwise");
        }
        let own = (
            vitals.certificate_expires,
            "certificate",
            "it is renewed by itself: check the clock and the log there, and restart it",
        );
        let https = (
            vitals.https_certificate_expires,
            "`http.certificate`",
            "replace its files; they are read again within 15 seconds",
        );
        for (expires, what, remedy) in [own, https] {
            if let Some((result, when)) = expiry(expires, vitals.clock) {
                self.add("certificates", result, format!("the {what} of {name} {when}"), remedy);
            }
        }
    }

    /// Calls `find` for every node, and adds one finding for each group of nodes with the same severity and text.
    /// `NODE` in `remedy` is replaced by the first name in the group.
    fn each_node(
        &mut self,
        check: &'static str,
        remedy: &str,
        find: impl Fn(&NodeVitalsView) -> Option<(Severity, String)>,
    ) {
        let mut found: BTreeMap<(Severity, String), BTreeSet<&str>> = BTreeMap::new();
        for (node, finding) in self.cluster.nodes.iter().filter_map(|node| Some((node, find(node)?))) {
            found.entry(finding).or_default().insert(node.machine.as_deref().unwrap_or(&node.name));
        }
        for ((result, text), names) in found {
            let named: Vec<&str> = names.iter().copied().take(NAMED).collect();
            let more = if names.len() > NAMED {
                format!(" and {} more", names.len() - NAMED)
            } else {
                String::new()
            };
            self.add(
                check,
                result,
                format!("{}{more}: {text}", named.join(", ")),
                remedy.replace("NODE", named[0]),
            );
        }
    }

    fn check_nodes(&mut self) {
        let cluster = self.cluster;
        let responses = self.responses.clone();
        let of_machine = "there: `tidegate worker status` and the agent's log. Restart a silent agent; after a failed check or a stuck attempt, the node returns by itself once the cause is gone. If it is lost: `tidegate node revoke NODE`";
        for (is_machine, remedy) in
            [(true, of_machine), (false, "its pool replaces it; `tidegate node show NODE` has its runs")]
        {
            self.each_node("nodes", remedy, |node| {
                let reason = node.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
                let is_out = matches!(node.state, NodeState::Silent | NodeState::Unusable)
                    && !node.absent_since_restore
                    && !super::fitness::lacks_leader_link(node, cluster, &responses);
                (is_out && node.machine.is_some() == is_machine)
                    .then(|| (Failed, format!("{}{reason}", node.state)))
            });
        }
        self.each_node("nodes", super::fitness::JOIN_AGAIN, super::fitness::describe_absence);
        let release = cluster.version.split(' ').next().unwrap_or_default();
        self.each_node(
            "versions",
            "there: install the controllers' release, and `systemctl restart tidegate-worker`",
            |node| {
                let version = node
                    .version
                    .as_ref()
                    .filter(|version| !version.split([' ', '/']).any(|token| token == release))?;
                Some((
                    Warning,
                    format!("the agent runs {version}, and c{} runs {release}", cluster.controller),
                ))
            },
        );
        let ahead = cluster.clock - self.clock;
        self.each_node("clocks", SET_CLOCK, |node| {
            Some((
                Warning,
                format!("the clock is {} the controllers", offset(node.clock_offset?.saturating_add(ahead))?),
            ))
        });
        let remedy = "it is renewed by itself over HTTPS: let the machine reach the controllers' TCP ports";
        self.each_node("certificates", remedy, |node| {
            expiry(node.certificate_expires, cluster.clock)
                .map(|(result, when)| (result, format!("the certificate {when}")))
        });
        self.each_node(
            "disks",
            "free space there; `tidegate node drain NODE` keeps runs away meanwhile",
            |node| Some((Warning, shortage(node.disk)?)),
        );
        for (are_pods, remedy) in cgroups::REMEDIES {
            self.each_node("cgroups", remedy, |node| {
                Some((Warning, cgroups::describe(cluster, node, are_pods)?))
            });
        }
    }

    fn check_capacity(&mut self) {
        self.check_providers();
        if self.cluster.standby {
            let mend = "`tidegate backup restore --take-over`";
            return self.add("pools", Warning, "the cluster was restored, so no run starts", mend);
        }
        if self.cluster.draining {
            self.add("pools", Warning, "the cluster is drained, so no run starts", "`tidegate resume`");
        }
        self.cluster.pools.iter().for_each(|pool| self.check_pool(pool));
    }

    fn check_providers(&mut self) {
        for provider in &self.cluster.providers {
            let name = &provider.name;
            if let Some(problem) = &provider.problem {
                self.add(
                    "providers",
                    Failed,
                    format!("{name}: {problem}"),
                    format!("`tidegate provider check {name}`"),
                );
            }
            if let Some(spent) = describe_spent_budget(&provider.spending) {
                self.add(
                    "providers",
                    Failed,
                    format!("{name} {spent}"),
                    "raise `max_monthly_cost` in the controllers' files, and restart them",
                );
            }
        }
    }

    fn check_pool(&mut self, pool: &PoolView) {
        let (option, of) = match pool.workspace.as_str() {
            "default" => Default::default(),
            other => (format!(" --workspace {other}"), format!(" of workspace {other}")),
        };
        let name = pool.name.clone() + &option;
        let subject = format!("pool {}{of}", pool.name);
        let found = self.findings.len();
        let explain = format!("`tidegate run explain RUN{option}` says what would start a run of it");
        if let Some(why) =
            pool.last_failure.as_ref().filter(|_| pool.boot_failures > 0 && pool.queued_elements > 0)
        {
            self.add("pools", Failed, format!("{subject} gets no node: {why}"), &explain);
        }
        let binds = |quota: &&QuotaView| {
            (&quota.region, &quota.tier, &quota.team) == (&pool.location, &pool.tier, &None)
                && quota.family.as_ref().is_none_or(|family| *family == pool.family)
                && quota.workspace.as_ref().is_none_or(|workspace| *workspace == pool.workspace)
        };
        let limit = self.cluster.quotas.iter().filter(binds).filter_map(|quota| quota.limit).min();
        if let Some(limit) = limit.filter(|limit| *limit < pool.vcpu.into() && pool.provider != "static") {
            let text =
                format!("{subject} can have no node: each has {} vCPU, and its quota is {limit}", pool.vcpu);
            let result = if pool.queued_elements > 0 { Failed } else { Warning };
            self.add("pools", result, text, "see `tidegate quota list`; `tidegate quota set` raises a quota, and a cloud its own on request");
        }
        if pool.drained.is_some() && pool.open_runs > 0 {
            let text =
                format!("{subject} is drained, and has {}", count(pool.open_runs as usize, "open run"));
            self.add("pools", Warning, text, format!("`tidegate pool resume {name}`"));
        }
        if let Some(spent) = pool.rental.as_ref().and_then(|rental| describe_spent_budget(&rental.spending)) {
            self.add(
                "pools",
                Failed,
                format!("{subject} {spent}"),
                "raise `max_monthly_cost` in its file, and `tidegate pool apply` it",
            );
        }
        let has_nodes = pool.nodes.coming + pool.nodes.idle + pool.nodes.running > 0;
        if self.findings.len() == found && pool.queued_elements > 0 && !has_nodes && !self.cluster.draining {
            self.add(
                "pools",
                Failed,
                format!("{subject} has waiting runs, and no usable node is there or coming"),
                explain,
            );
        }
    }
}

fn offset(seconds: i64) -> Option<String> {
    let side = if seconds > 0 { "ahead of" } else { "behind" };
    (seconds.unsigned_abs() > CLOCK_SECONDS)
        .then(|| format!("{} {side}", span(seconds.unsigned_abs() as f64)))
}

fn expiry(expires: Option<i64>, now: i64) -> Option<(Severity, String)> {
    match expires?.saturating_sub(now) {
        ..=0 => Some((Failed, "has expired".to_owned())),
        left @ 1..EXPIRY_SECONDS => Some((Warning, format!("expires in {}", span(left as f64)))),
        _ => None,
    }
}

/// Describes the free space of `disk` if it is less than a twentieth of the disk or less than 1 GiB. Returns `None`
/// otherwise.
fn shortage(disk: Option<DiskView>) -> Option<String> {
    let DiskView { free_bytes, total_bytes } = disk?;
    (free_bytes < (total_bytes / 20).max(1 << 30))
        .then(|| format!("{} free of {}", size(free_bytes), size(total_bytes)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    /// What is found once `change` has broken something in the answers of three controllers.
    fn examine_with(change: impl FnOnce(&mut [Value; 3])) -> String {
        let controllers = [1, 2, 3].map(|id| {
            json!({"id": id, "address": format!("h{id}:8771"), "http": format!("https://h{id}:8770"), "role": "voter", "leader": id == 1, "supports": 3})
        });
        let node = |id: u32| json!({"name": format!("n{id}"), "machine": format!("w{id}"), "workspace": "default", "pool": "lab", "state": "idle", "version": "1.0"});
        let mut all = [1, 2, 3].map(|id| {
            let peers = [1, 2, 3].into_iter().filter(|other| *other != id).collect();
            let own = VitalsView {
                controller: id,
                version: "1.0".into(),
                data: "/data".into(),
                leader: Some(1),
                peers,
                ..VitalsView::default()
            };
            let mut own = json!(own);
            own["controllers"] = json!(controllers);
            own["nodes"] = (1..8).map(node).collect();
            own
        });
        change(&mut all);
        let response = |(id, own): (u64, Value)| match own {
            Value::Null => ControllerResponse::Missing(id, "no answer".into()),
            Value::String(_) => ControllerResponse::Older(id),
            own => ControllerResponse::Given(serde_json::from_value(own).unwrap()),
        };
        super::super::text(&check(&(1..).zip(all).map(response).collect::<Vec<_>>()))
    }

    #[test]
    fn doctor_reports_each_fault_with_a_remedy() {
        let all = [
            examine_with(|_| ()),
            examine_with(|all| all[1]["https_problem"] = json!("h.pem with h.key: KeyMismatch")),
            examine_with(|all| all[2] = Value::Null),
            examine_with(|all| (all[0]["peers"], all[2]["peers"]) = (json!([2]), json!([2]))),
            examine_with(|all| {
                (all[0]["leader"], all[0]["peers"], all[1], all[2]) =
                    (Value::Null, json!([]), Value::Null, Value::Null)
            }),
            examine_with(|all| all[0]["controllers"][2]["role"] = json!("learner")),
            examine_with(|all| {
                (all[0]["clock"], all[0]["nodes"][1]["clock_offset"]) = (json!(90), json!(-600))
            }),
            examine_with(|all| {
                (all[1]["version"], all[0]["nodes"][0]["version"]) = (json!("0.9"), json!("0.8"))
            }),
            examine_with(|all| {
                (all[1]["https_certificate_expires"], all[0]["nodes"][0]["certificate_expires"]) =
                    (json!(-1), json!(7200))
            }),
            examine_with(|all| {
                all[0]["nodes"][2]["disk"] = json!({"free_bytes": 4u64 << 30, "total_bytes": 100u64 << 30})
            }),
            examine_with(|all| {
                (0..7).for_each(|at| all[0]["nodes"][at]["unlimited"] = json!("no limit is enforced (none)"))
            }),
        ];
        insta::assert_snapshot!(all.join("\n"));
        let older = examine_with(|all| all[2] = json!("older"));
        assert!(older.contains("versions      c3 runs an older") && !older.contains("http_url"), "{older}");
    }
}
