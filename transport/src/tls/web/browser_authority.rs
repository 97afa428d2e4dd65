//! The form of the cluster's CA that people import into a browser.
//!
//! A browser trusts an imported CA for every site, so an attacker with the cluster's key could pose as a bank. This
//! certificate has the CA's name and key, so it confirms the same servers, but its name constraints limit it to the
//! cluster's own names.

use std::net::IpAddr;

use rcgen::{CidrSubnet, ExtendedKeyUsagePurpose, GeneralSubtree, NameConstraints, SerialNumber};

use crate::error::TlsError;
use crate::tls::{ClusterCa, ca::build_ca_params, name::check_name};

impl ClusterCa {
    /// Issues a certificate of this CA, in PEM format, that is valid only for these host names, wildcards and IP
    /// addresses, and for loopback.
    ///
    /// # Errors
    ///
    /// One of the names is not valid, or the system provides no random numbers.
    pub fn issue_for_browsers(&self, names: &[String]) -> Result<String, TlsError> {
        let mut params = build_ca_params(self.cert().cluster())?;
        params.subject_alt_names.clear();
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.name_constraints = Some(build_constraints(names)?);
        // Browsers refuse a second certificate with the same issuer and serial number.
        params.serial_number = Some(SerialNumber::from(rand::random::<u64>()));
        Ok(params.self_signed(&self.key)?.pem())
    }
}

fn build_constraints(names: &[String]) -> Result<NameConstraints, TlsError> {
    // A kind of name that has no permitted entry is not limited at all, so loopback supplies one of each kind.
    let mut names: Vec<&str> = names.iter().map(String::as_str).chain(super::LOOPBACK_NAMES).collect();
    names.sort_unstable();
    names.dedup();

    let mut constraints = NameConstraints { permitted_subtrees: Vec::new(), excluded_subtrees: Vec::new() };
    for name in &names {
        if let Ok(address) = name.parse::<IpAddr>() {
            let bits = if address.is_ipv4() { 32 } else { 128 };
            let subnet = CidrSubnet::from_addr_prefix(address, bits);
            constraints.permitted_subtrees.push(GeneralSubtree::IpAddress(subnet));
            continue;
        }
        let host = name.strip_prefix("*.").unwrap_or(name);
        check_name(host)?;
        constraints.permitted_subtrees.push(GeneralSubtree::DnsName(host.to_owned()));

        // A permitted name includes its subdomains, so a machine called `dev` would get a whole top-level domain.
        let below = format!(".{host}");
        if !names.iter().any(|other| other.ends_with(&below)) {
            constraints.excluded_subtrees.push(GeneralSubtree::DnsName(below));
        }
    }
    Ok(constraints)
}
