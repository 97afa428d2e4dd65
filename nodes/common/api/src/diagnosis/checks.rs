//! Finds problems in the vitals that the controllers report, and gives a remedy for each.

use super::Severity::{Failed, Warning};
use super::{
    CLUSTER, CONTROLLER_CLOCK, ConditionView, ControllerResponse, Diagnosis, MachineGrouping, Severity,
};
use crate::{ControllerRole, DiskView, VitalsView, WebhookStatus, format_size};
use std::collections::BTreeMap;
use tidegate_types::duration::span;
use tidegate_types::sorting::CompactSort;

const CHECKS: [&str; 14] = [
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
    "backups",
];

/// The tolerated clock skew in seconds. Readings have a resolution of one second and take time to arrive.
pub(super) const CLOCK_SECONDS: u64 = 5;
/// The remaining validity, in seconds, below which a certificate is reported. The cluster's certificates are normally
/// renewed while ten days or more are left.
const EXPIRY_SECONDS: i64 = 7 * 86_400;
pub(super) const SET_CLOCK: &str = "there: `timedatectl set-ntp true`";
const SAME_RELEASE: &str = "install the same release on all controllers, and restart one after another";

pub(super) struct Examination<'a> {
    /// The reference time in seconds. With three or more responses it is the median of the controllers' clocks, so that
    /// a single wrong clock is identified even if it is the leader's.
    pub(super) clock: i64,
    has_leader: bool,
    pub(super) grouping: MachineGrouping,
    pub(super) responses: Vec<&'a VitalsView>,
    /// The leader's vitals, or the most recent vitals if the leader did not respond.
    pub(super) cluster: &'a VitalsView,
    pub(super) findings: Vec<ConditionView>,
}

/// Finds the conditions that the responses of the controllers show.
pub fn diagnose(all: &[ControllerResponse], grouping: MachineGrouping) -> Diagnosis {
    let mut responses = Vec::new();
    let mut missing = BTreeMap::new();
    let mut unlinked = Vec::new();
    for response in all {
        match response {
            ControllerResponse::Given(vitals) => responses.push(&**vitals),
            ControllerResponse::Missing(id, why) => {
                missing.insert(*id, why.as_str());
            }
            ControllerResponse::Unlinked(id) => unlinked.push(*id),
        }
    }
    responses.compact_sort_by_key(|vitals| vitals.controller);
    let Some(cluster) = responses
        .iter()
        .copied()
        .max_by_key(|vitals| (vitals.leader == Some(vitals.controller), vitals.applied))
    else {
        return Diagnosis::default();
    };
    let mut clocks: Vec<i64> = responses.iter().map(|vitals| vitals.clock).collect();
    clocks.sort_unstable();
    // Use the median clock only with three or more controllers. With two, there is no way to tell which is right.
    let clock = if clocks.len() < 3 { cluster.clock } else { clocks[clocks.len() / 2] };
    let has_leader = responses.iter().any(|vitals| vitals.leader.is_some());
    let mut examination =
        Examination { clock, has_leader, grouping, responses, cluster, findings: Vec::new() };
    examination.check_majority();
    examination.check_links(&missing, &unlinked);
    examination.check_controllers();
    examination.check_nodes();
    if let Some(groups) = super::clocks::report_groups(cluster, &examination.responses) {
        examination.findings.retain(|finding| finding.check != groups.check);
        examination.findings.push(groups);
    }
    examination.findings.extend(super::fitness::list_findings(cluster, &examination.responses));
    examination.findings.extend(super::gpus::report_issues(&cluster.nodes));
    examination.findings.extend(super::backups::list_findings(cluster, &examination.responses));
    examination.check_capacity();
    examination.check_configuration();
    examination.findings.extend(examination.responses.iter().copied().flat_map(super::reconcilers::findings));
    examination.findings.compact_sort_by_key(|finding| finding.result);
    examination.findings.extend(cluster.quotas.iter().filter_map(super::ignored_quota::report_ignored));
    let rest =
        CHECKS.into_iter().filter(|check| examination.findings.iter().all(|finding| finding.check != *check));
    let (passed, unknown) =
        if has_leader { (rest.collect(), Vec::new()) } else { (Vec::new(), rest.collect()) };
    Diagnosis { items: examination.findings, passed, unknown }
}

impl Examination<'_> {
    pub(super) fn add(
        &mut self,
        kind: &str,
        subject: &str,
        result: Severity,
        text: impl Into<String>,
        remedy: impl Into<String>,
    ) {
        self.findings.push(ConditionView::new(kind, subject, result, text, remedy));
    }

    fn check_configuration(&mut self) {
        for difference in &self.cluster.config_differences {
            self.add("config.differs", &difference.key, Warning, &difference.text, &difference.remedy);
        }
        for WebhookStatus { name, workspace, last_failure, .. } in &self.cluster.failing_webhooks {
            let text = format!(
                "{name} of workspace {workspace} fails: {}",
                last_failure.as_deref().unwrap_or_default()
            );
            let remedy = format!("mend that, then `tidegate webhook test {name} --workspace {workspace}`");
            self.add("webhooks.failing", &format!("{workspace}/{name}"), Warning, text, remedy);
        }
        self.findings.extend(super::notifications::report_failures(&self.cluster.failing_channels));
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
            self.add("majority.no-leader", CLUSTER, Failed, format!("no controller leads: {why}"), remedy);
        } else if voters.len().is_multiple_of(2)
            && cluster.controllers.iter().all(|controller| controller.role != ControllerRole::Joining)
        {
            let text = format!(
                "there are {} voters, and the loss of {} stops the cluster",
                voters.len(),
                voters.len() / 2
            );
            self.add(
                "majority.even",
                CLUSTER,
                Warning,
                text,
                "add one: `tidegate token create --for controller`",
            );
        }
        for other in &cluster.controllers {
            if let Some(why) = &other.waiting {
                self.add(
                    "majority.waiting",
                    &format!("c{}", other.id),
                    Warning,
                    format!("c{} is {}: {why}", other.id, other.role),
                    "see `tidegate controller list`",
                );
            }
        }
    }

    fn check_links(&mut self, missing: &BTreeMap<u64, &str>, unlinked: &[u64]) {
        for other in
            self.cluster.controllers.iter().filter(|controller| controller.role != ControllerRole::Leaving)
        {
            let id = other.id;
            let name = format!("c{id}");
            let others = || self.responses.iter().filter(|vitals| vitals.controller != other.id);
            let is_linked = others().any(|vitals| vitals.peers.contains(&id));
            let cut: Vec<String> = others()
                .filter(|vitals| !vitals.peers.contains(&id) && vitals.controller < id)
                .map(|vitals| format!("c{}", vitals.controller))
                .collect();
            let is_unlinked = unlinked.contains(&id);
            match missing.get(&id) {
                _ if other.address.is_empty() && (is_unlinked || missing.contains_key(&id)) => {
                    let remedy = format!(
                        "there: `tidegate controller run`. To give it up: `tidegate controller remove {id}`"
                    );
                    self.add(
                        "majority.never-started",
                        &name,
                        Warning,
                        format!("c{id} has never started"),
                        remedy,
                    );
                }
                _ if is_unlinked => {
                    let asker = self.cluster.controller;
                    self.add_down(id, &format!("it does not answer c{asker} at {} (UDP)", other.address));
                }
                Some(_) if is_linked && self.cluster.unfit_peers.contains(&id) => {}
                Some(why) if is_linked => {
                    let text = format!(
                        "c{id} has a link to the others, but cannot be asked at {}: {why}",
                        other.http
                    );
                    let remedy = "check its `http_url` and `http_tls`, and that TCP port. One that has just died looks so for 15 seconds";
                    self.add("ports.tcp", &name, Warning, text, remedy);
                }
                Some(_) => {
                    self.add_down(
                        id,
                        &format!("it answers neither at {} nor at {} (UDP)", other.http, other.address),
                    );
                }
                None if !cut.is_empty() => {
                    let text = format!("c{id} is up, but has no link to {}", cut.join(", "));
                    let remedy = format!(
                        "let UDP through between them, and check `advertise` of each; c{id} has {}",
                        other.address
                    );
                    self.add("ports.udp", &name, Failed, text, remedy);
                }
                None => {}
            }
        }
    }

    fn add_down(&mut self, id: u64, evidence: &str) {
        let mut remedy = "start it again; under systemd: `systemctl restart tidegate-controller`".to_owned();
        if self.has_leader {
            remedy += &format!(". If it is lost: `tidegate controller remove {id}`");
        }
        self.add(
            "majority.down",
            &format!("c{id}"),
            Failed,
            format!("c{id} is down or cut off: {evidence}"),
            remedy,
        );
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
                self.add("versions.controller", &name, Warning, text, SAME_RELEASE);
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
                        self.add(CONTROLLER_CLOCK, &name, Failed, text + ", and it leads", remedy);
                    }
                    None => self.add(CONTROLLER_CLOCK, &name, Warning, text, SET_CLOCK),
                }
            }
            self.check_certificates(vitals, &name);
            self.findings.extend(super::damage::findings(vitals));
            if let Some(free) = shortage(vitals.disk) {
                let remedy = "free space there, or set a shorter `[retention]`; `tidegate run delete` removes ended runs";
                self.add(
                    "disks.low",
                    &name,
                    Warning,
                    format!("{name} has {free} for {}", vitals.data),
                    remedy,
                );
            }
        }
        if let Some(why) = &cluster.refusing {
            self.add(
                "disks.refusing",
                &format!("c{}", cluster.controller),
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
            self.add(
                "certificates.unusable",
                name,
                Failed,
                text,
                "replace both files; the next start fails otherwise",
            );
        }
        let own = (
            "certificates.controller",
            vitals.certificate_expires,
            "certificate",
            "it is renewed by itself: check the clock and the log there, and restart it",
        );
        let https = (
            "certificates.https",
            vitals.https_certificate_expires,
            "`http.certificate`",
            "replace its files; they are read again within 15 seconds",
        );
        for (kind, expires, what, remedy) in [own, https] {
            if let Some((result, when)) = expiry(expires, vitals.clock) {
                self.add(kind, name, result, format!("the {what} of {name} {when}"), remedy);
            }
        }
    }
}

pub(super) fn offset(seconds: i64) -> Option<String> {
    let side = if seconds > 0 { "ahead of" } else { "behind" };
    (seconds.unsigned_abs() > CLOCK_SECONDS)
        .then(|| format!("{} {side}", span(seconds.unsigned_abs() as f64)))
}

pub(super) fn expiry(expires: Option<i64>, now: i64) -> Option<(Severity, String)> {
    match expires?.saturating_sub(now) {
        ..=0 => Some((Failed, "has expired".to_owned())),
        left @ 1..EXPIRY_SECONDS => Some((Warning, format!("expires in {}", span(left as f64)))),
        _ => None,
    }
}

/// Describes the free space of `disk` if it is less than a twentieth of the disk or less than 1 GiB. Returns `None`
/// otherwise.
pub(super) fn shortage(disk: Option<DiskView>) -> Option<String> {
    let DiskView { free_bytes, total_bytes } = disk?;
    (free_bytes < (total_bytes / 20).max(1 << 30))
        .then(|| format!("{} free of {}", format_size(free_bytes), format_size(total_bytes)))
}
