//! The names of a batch script's nodes, and what `torchrun` must be told about them.
//!
//! Machines need not know each other by name, so those of a run are named by their addresses. `torchrun` hosts its rendezvous
//! only where the host's name resolves to the endpoint, and Debian and Ubuntu resolve that name to 127.0.1.1.

use std::net::{IpAddr, Ipv4Addr, ToSocketAddrs};

use tidegate_os::env_vars::{PET_LOCAL_ADDR, PET_RDZV_CONF};

use super::environment::Variables;
use crate::ranks::plan::RanksPlan;

const IS_HOST: &str = "is_host=1";

pub(super) fn list_for_instances(plan: &RanksPlan) -> Vec<String> {
    let host = host_name();
    let uses_name = plan.instances() == 1 || is_on_one_host(plan) && !addresses_of(&host).is_empty();
    let name = |(instance, address): (u32, &String)| match address.as_str() {
        // All loopback addresses lead to this host, so local instances can have one each.
        "127.0.0.1" if instance > 0 => {
            Ipv4Addr::from_bits(Ipv4Addr::LOCALHOST.to_bits() + instance).to_string()
        }
        _ if uses_name => host.clone(),
        _ => address.clone(),
    };
    (0..).zip(&plan.addresses).map(name).collect()
}

/// The defaults of `--local-addr` and `--rdzv-conf` on this instance.
pub(super) fn for_torchrun(plan: &RanksPlan) -> Vec<(&'static str, String)> {
    if is_on_one_host(plan) {
        return Vec::new();
    }
    let mut variables = vec![(PET_LOCAL_ADDR, plan.own_address().to_owned())];
    if plan.instance == 0 {
        let by_name = addresses_of(&host_name());
        if !addresses_of(plan.own_address()).iter().any(|own| by_name.contains(own)) {
            variables.push((PET_RDZV_CONF, IS_HOST.to_owned()));
        }
    }
    variables
}

/// Of the tasks on the first node, only the first can listen at the port of the rendezvous.
pub(super) fn keep_one_host(task: &mut Variables) {
    let has = |name: &str, value: &str| task.get(name).is_some_and(|found| found == value);
    if has(PET_RDZV_CONF, IS_HOST) && !has("SLURM_LOCALID", "0") {
        task.remove(PET_RDZV_CONF);
    }
}

pub(super) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

fn is_on_one_host(plan: &RanksPlan) -> bool {
    plan.addresses.iter().all(|address| address == plan.first_address())
}

/// Empty if the name is unknown.
fn addresses_of(name: &str) -> Vec<IpAddr> {
    (name, 0).to_socket_addrs().into_iter().flatten().map(|found| found.ip()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_of_several_machines_is_told_to_host_the_rendezvous() {
        let mut plan = crate::ranks::tests::plan("true", 1);
        assert!(for_torchrun(&plan).is_empty());
        plan.addresses = vec!["192.0.2.1".to_owned(), "192.0.2.2".to_owned()];
        assert_eq!(list_for_instances(&plan), plan.addresses);
        assert!(for_torchrun(&plan).contains(&(PET_RDZV_CONF, IS_HOST.to_owned())));
        plan.instance = 1;
        assert_eq!(for_torchrun(&plan), [(PET_LOCAL_ADDR, "192.0.2.2".to_owned())]);
    }
}
