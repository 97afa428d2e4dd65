//! Writes the files of a machine's nodes: certificates, addresses of the controllers, and the configuration of each agent.

use crate::folder::{MachineFile, MachineFolder, write_private};
use anyhow::Context as _;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::time::{Duration, SystemTime};
use tidegate_api::{MachineMember, MemberNode};
use tidegate_scheduler::resources::Resources;
use tidegate_server::NodeSettings;
use tidegate_transport::tls::{CaCert, Identity, MachineKey};
use tidegate_worker::{
    Accelerator, HealthCheckSettings, Machine, MachineGpus, WorkerConfig, controller_urls,
};

/// The remaining validity below which a certificate is renewed: a third of its 30 days.
const RENEWED_BEFORE_END: Duration = Duration::from_secs(10 * 24 * 3600);
/// The time without a controller, in seconds, after which an agent leaves its cluster. It is effectively infinite,
/// because a machine that joined never leaves by itself.
const NEVER: u64 = 100 * 365 * 24 * 3600;

/// The settings that come from the machine itself, and not from the controllers.
pub(crate) struct OwnSettings {
    /// The number of GPUs that the machine has.
    pub(crate) gpus: u32,
    /// The kind of accelerator that `gpus` counts, if the pool names one.
    pub(crate) accelerator: Option<Accelerator>,
    /// The address at which other nodes reach the machine, if it differs from the one that controllers see.
    pub(crate) address: Option<String>,
    /// A health check that replaces the one that the machine's nodes have.
    pub(crate) health_check: Option<HealthCheckSettings>,
}

impl MachineFolder {
    /// Writes all files that a member machine needs, the membership file last.
    ///
    /// `known` has the URLs at which the machine has reached the controllers. `own` is given when the machine joins;
    /// later calls pass `None`, which keeps those settings.
    pub(crate) fn install(
        &self,
        name: &str,
        known: &[String],
        member: &MachineMember,
        own: Option<&OwnSettings>,
    ) -> anyhow::Result<()> {
        let key = self.key()?;
        let authority = CaCert::from_pem(&member.authority)?;
        authority.save(&self.authority_file())?;
        for node in &member.nodes {
            self.install_node(member, node, &key, own)
                .with_context(|| format!("cannot set up n{}", node.node))?;
        }
        let new = MachineFile {
            name: name.to_owned(),
            cluster: member.cluster.clone(),
            workspace: member.workspace.clone(),
            pool: member.pool.clone(),
            nodes: member.nodes.iter().map(|node| node.node).collect(),
            servers: servers(&member.servers, known),
            lost_after_s: member.lost_after_s,
        };
        self.set_member(&new)
    }

    fn install_node(
        &self,
        member: &MachineMember,
        node: &MemberNode,
        key: &MachineKey,
        own: Option<&OwnSettings>,
    ) -> anyhow::Result<()> {
        let folder = self.node(node.node);
        DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
        let file = self.worker_file(node.node);
        let known = file.exists().then(|| self.worker(node.node)).transpose()?;
        let gpu_milli = (member.offers.gpus * 1000.0).round() as u32;
        let offers = Resources { vcpu: member.offers.vcpu, memory_mib: member.offers.memory_mib, gpu_milli };
        let fresh = WorkerConfig::new(node.node, &member.cluster, &folder, &offers);
        let mut config = match known.clone() {
            Some(known) => WorkerConfig { cluster: fresh.cluster, capacity: fresh.capacity, ..known },
            None => fresh,
        };
        config.joined = true;
        config.leave_after = NEVER;
        config.environments_folder = Some(self.environments());
        if let Some(own) = own {
            config.accelerator = own.accelerator.clone();
            config.address = own.address.clone();
            config.health_check = own.health_check.clone().or(config.health_check);
            Machine::pass_gpu_limits(&mut config.pass_environment);
            // Do not pin the devices again while agents are running, because they keep using the devices that they
            // started with.
            if known.is_none() || !self.is_running()? {
                config.pin_devices();
            }
            config.machine_gpus = (own.gpus > 0).then_some(MachineGpus { count: own.gpus as usize });
        }
        // Fall back to the default settings rather than fail to install the node.
        let settings: NodeSettings =
            serde_json::from_value(member.settings.clone()).unwrap_or_else(|error| {
                if !member.settings.is_null() {
                    tracing::warn!(%error, "ignoring the cluster's settings for nodes; upgrade this machine");
                }
                NodeSettings::default()
            });
        config.environments.extend(settings.environments);
        config.log_limit_mib = settings.log_limit_mib.unwrap_or(config.log_limit_mib);
        if let Some(preparation) = settings.preparation {
            preparation.apply_to(&mut config.preparation);
        }

        let authority = CaCert::from_pem(&member.authority)?;
        if own.is_some() || is_due(&config, &authority) {
            key.to_identity(&node.certificate)?.save(&config.identity)?;
        }
        // Save the CA after the certificate: the agent reconnects when the CA changes, and then needs the new
        // certificate.
        authority.save(&config.ca)?;
        let controllers: String = member.controllers.iter().map(|address| format!("{address}\n")).collect();
        write_private(&config.controller_file, controllers.as_bytes())?;
        if known.as_ref() != Some(&config) {
            write_private(&file, config.to_toml()?.as_bytes())?;
        }
        Ok(())
    }

    /// Returns the URLs at which to call the controllers. Those that the agents have learnt come first, since all
    /// controllers may have been replaced after the last response.
    pub(crate) fn controller_urls(&self, member: &MachineFile) -> Vec<String> {
        let workers = member.nodes.iter().filter_map(|node| self.worker(*node).ok());
        workers.fold(member.servers.clone(), |known, worker| {
            servers(&controller_urls(&worker.controller_file), &known)
        })
    }

    /// Returns the earliest expiry time of the machine's certificates, or `None` if one of them cannot be read.
    pub fn certificates_end(&self, member: &MachineFile) -> Option<SystemTime> {
        let ends = member.nodes.iter().map(|node| {
            let identity = Identity::load(&self.worker(*node).ok()?.identity).ok()?;
            Some(identity.not_after())
        });
        ends.collect::<Option<Vec<_>>>()?.into_iter().min()
    }
}

fn is_due(config: &WorkerConfig, authority: &CaCert) -> bool {
    let soon = SystemTime::now() + RENEWED_BEFORE_END;
    Identity::load(&config.identity)
        .map_or(true, |identity| identity.not_after() < soon || !identity.is_from(authority))
}

/// Merges the controllers' current HTTPS URLs, `now`, with the `known` ones. The known URLs are kept as a last resort,
/// since some controllers have no URL for other machines.
fn servers(now: &[String], known: &[String]) -> Vec<String> {
    const MAX: usize = 16;
    let mut servers: Vec<String> = now.iter().filter(|url| url.starts_with("https://")).cloned().collect();
    for url in known {
        if !servers.contains(url) && servers.len() < MAX {
            servers.push(url.clone());
        }
    }
    servers
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_api::NodeOffer;
    use tidegate_transport::tls::{ClusterCa, PeerRole};

    const DAY: Duration = Duration::from_secs(24 * 3600);

    /// The answer of the controllers, with certificates that are valid for so long.
    fn member(ca: &ClusterCa, key: &MachineKey, valid_for: Duration) -> MachineMember {
        let node = |node: u64| {
            let request = key.request("").unwrap();
            let signed = ca.sign_request(&request, PeerRole::Worker, &format!("n{node}"), valid_for).unwrap();
            MemberNode { node, certificate: signed.pem }
        };
        MachineMember {
            cluster: "sea".into(),
            authority: ca.cert().pem().into(),
            workspace: "default".into(),
            pool: "lab".into(),
            offers: NodeOffer { vcpu: 4, memory_mib: 8192, gpus: 1.0 },
            nodes: vec![node(5), node(6)],
            controllers: vec!["10.0.0.1:8771".into()],
            servers: vec!["https://10.0.0.1:8770".into()],
            lost_after_s: 60.0,
            settings: serde_json::json!({"environments": {"sk": {"packages": ["scikit-learn"]}}, "later": 1,
                "preparation": {"conda": true, "later": 1}}),
        }
    }

    #[test]
    fn certificate_is_replaced_only_when_due_and_local_settings_are_kept() {
        let temp = tempfile::tempdir().unwrap();
        let folder = MachineFolder::choose(Some(temp.path())).unwrap();
        let ca = ClusterCa::create("sea").unwrap();
        let key = folder.load_or_create_key().unwrap();
        let own =
            OwnSettings { gpus: 2, accelerator: None, address: Some("gpu1".into()), health_check: None };
        folder.install("m1", &[], &member(&ca, &key, DAY * 30), Some(&own)).unwrap();
        let config = folder.worker(6).unwrap();
        assert_eq!((config.node, config.machine_gpus.as_ref().unwrap().count), (6, 2));
        assert!(config.environments.contains_key("sk"));
        assert!(config.preparation.conda && config.preparation.outside.allowed);
        let certificate = || Identity::load(&config.identity).unwrap().pem().to_owned();
        let first = certificate();

        let mut changed = folder.worker(6).unwrap();
        changed.store_limit_mib = 7;
        write_private(&folder.worker_file(6), changed.to_toml().unwrap().as_bytes()).unwrap();
        let moved =
            MachineMember { controllers: vec!["10.0.0.2:8771".into()], ..member(&ca, &key, DAY * 30) };
        folder.install("m1", &[], &moved, None).unwrap();
        assert_eq!(certificate(), first);
        let config = folder.worker(6).unwrap();
        assert_eq!((config.store_limit_mib, config.address.as_deref()), (7, Some("gpu1")));
        assert_eq!(std::fs::read_to_string(&config.controller_file).unwrap(), "10.0.0.2:8771\n");

        folder.install("m1", &[], &member(&ca, &key, DAY * 9), Some(&own)).unwrap();
        let short = certificate();
        folder.install("m1", &[], &member(&ca, &key, DAY * 30), None).unwrap();
        assert_ne!(certificate(), short);
        // Renewing the cluster's CA must replace the certificate too.
        let new = ca.create_successor().unwrap();
        folder.install("m1", &[], &member(&new, &key, DAY * 30), None).unwrap();
        assert!(Identity::load(&config.identity).unwrap().is_from(new.cert()));
        assert_eq!(folder.authority().unwrap(), *new.cert());
        let end = folder.certificates_end(&folder.member().unwrap().unwrap()).unwrap();
        assert!(end > SystemTime::now() + DAY * 29);
    }

    #[test]
    fn previous_controller_urls_are_kept_as_a_fallback() {
        let text = |urls: &[&str]| urls.iter().map(|&url| url.to_owned()).collect::<Vec<_>>();
        let now = text(&["https://b:1", "http://127.0.0.1:1"]);
        assert_eq!(servers(&now, &text(&["https://a:1", "https://b:1"])), ["https://b:1", "https://a:1"]);
        assert_eq!(servers(&[], &text(&["http://127.0.0.1:1"])), ["http://127.0.0.1:1"]);
    }
}
