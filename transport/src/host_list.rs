//! An allow list of the hosts that may be contacted through a user-supplied URL.
//!
//! The check is part of the HTTP client's resolver. It therefore sees the addresses that are actually dialled, for
//! every connection and redirect, and a name cannot bypass it by changing its address.

use crate::tls::web::{HttpsConnector, WebTrust};
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use thiserror::Error;
use ureq::config::{Config, ConfigBuilder};
use ureq::http::Uri;
use ureq::typestate::AgentScope;
use ureq::unversioned::resolver::{DefaultResolver, ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{Connector, NextTimeout, TcpConnector};

/// An operator's allow list of host names, addresses and networks. An empty list allows nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostList(Vec<HostRule>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
struct HostRule {
    text: String,
    hosts: RuleHosts,
    port: Option<u16>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum RuleHosts {
    /// A host name. With a leading dot it matches every name with that suffix.
    Name(String),
    /// A network, given as an address and a prefix length in bits.
    Network(IpAddr, u32),
}

#[derive(Debug, Error)]
#[error("`{0}` is not a valid host; write NAME[:PORT], *.DOMAIN[:PORT], ADDRESS[:PORT] or ADDRESS/BITS")]
pub struct InvalidHostRule(String);

/// The reason why a host may not be contacted. The error messages omit the host, because a URL can be a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum HostRefusal {
    #[error("its host is not in the list")]
    NotListed,
    #[error(
        "its host has a private address, which is allowed only if that address or its network is in the list"
    )]
    Private,
    #[error("its host has a link-local or reserved address, which is never allowed")]
    Never,
}

impl TryFrom<String> for HostRule {
    type Error = InvalidHostRule;

    fn try_from(text: String) -> Result<HostRule, InvalidHostRule> {
        let (hosts, port) = parse(&text).ok_or_else(|| InvalidHostRule(text.clone()))?;
        Ok(HostRule { text, hosts, port })
    }
}

impl From<HostRule> for String {
    fn from(rule: HostRule) -> String {
        rule.text
    }
}

fn parse(text: &str) -> Option<(RuleHosts, Option<u16>)> {
    let width = |address: IpAddr| if address.is_ipv4() { 32 } else { 128 };
    if let Some((address, bits)) = text.split_once('/') {
        let address = address.parse().ok()?;
        let bits = bits.parse().ok()?;
        return (bits <= width(address)).then_some((RuleHosts::Network(address, bits), None));
    }
    let with_port = text.parse().ok().map(|at: SocketAddr| (at.ip(), Some(at.port())));
    if let Some((address, port)) = with_port.or_else(|| Some((text.parse().ok()?, None))) {
        return Some((RuleHosts::Network(address, width(address)), port));
    }
    let (name, port) = match text.split_once(':') {
        Some((name, port)) => (name, Some(port.parse().ok()?)),
        None => (text, None),
    };
    let is_label = |label: &str| {
        !label.is_empty() && label.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
    };
    let is_name = name.strip_prefix("*.").unwrap_or(name).split('.').all(is_label);
    is_name.then(|| (RuleHosts::Name(name.trim_start_matches('*').to_ascii_lowercase()), port))
}

/// Returns the IPv4 address embedded in an IPv4-mapped or translated (NAT64) IPv6 address. Any other address is
/// returned unchanged.
fn plain(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(ipv6) if ipv6.segments()[..6] == [0x64, 0xff9b, 0, 0, 0, 0] => {
            Ipv4Addr::from_bits(ipv6.to_bits() as u32).into()
        }
        other => other,
    }
}

fn is_within(address: IpAddr, network: IpAddr, bits: u32) -> bool {
    match (address, network) {
        (IpAddr::V4(one), IpAddr::V4(other)) => (one.to_bits() ^ other.to_bits()).leading_zeros() >= bits,
        (IpAddr::V6(one), IpAddr::V6(other)) => (one.to_bits() ^ other.to_bits()).leading_zeros() >= bits,
        _ => false,
    }
}

/// Returns `true` if `address` may never be contacted, whatever the list contains. This covers unspecified, multicast
/// and reserved addresses, and those at which clouds serve a VM's credentials: link-local addresses and three fixed
/// ones.
fn is_always_refused(address: IpAddr) -> bool {
    let is_special = match address {
        IpAddr::V4(ipv4) => {
            ipv4.is_link_local()
                || matches!(ipv4.octets(), [0 | 240.., ..] | [100, 100, 100, 200] | [168, 63, 129, 16])
        }
        IpAddr::V6(ipv6) => {
            ipv6.is_unicast_link_local() || ipv6 == Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)
        }
    };
    is_special || address.is_unspecified() || address.is_multicast()
}

fn is_public(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(ipv4) => {
            let is_internal =
                matches!(ipv4.octets(), [100, 64..128, ..] | [198, 18 | 19, ..] | [192, 0, 0, _]);
            !(ipv4.is_private() || ipv4.is_loopback() || is_internal)
        }
        IpAddr::V6(ipv6) => ipv6.segments()[0] >> 13 == 1,
    }
}

impl HostList {
    /// Parses a host list from its entries.
    ///
    /// # Errors
    /// For the first entry that is not a valid rule.
    pub fn parse(entries: &[&str]) -> Result<HostList, InvalidHostRule> {
        entries.iter().map(|entry| (*entry).to_owned().try_into()).collect::<Result<_, _>>().map(HostList)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the list's entries as they were written.
    pub fn entries(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|rule| rule.text.as_str())
    }

    /// Returns `true` if the list contains an address or a network, so that an unlisted name can be allowed by the
    /// address it resolves to.
    pub fn has_networks(&self) -> bool {
        self.0.iter().any(|rule| matches!(rule.hosts, RuleHosts::Network(..)))
    }

    /// Checks that `host` may be contacted at `resolved`, an address to which it has resolved. A listed name allows
    /// only public addresses.
    ///
    /// # Errors
    /// The reason why the host may not be contacted.
    pub fn check(&self, host: &str, resolved: SocketAddr) -> Result<(), HostRefusal> {
        let address = plain(resolved.ip());
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        if is_always_refused(address) {
            return Err(HostRefusal::Never);
        }
        let mut refusal = HostRefusal::NotListed;
        for rule in self.0.iter().filter(|rule| rule.port.is_none_or(|port| port == resolved.port())) {
            match &rule.hosts {
                RuleHosts::Network(network, bits) if is_within(address, *network, *bits) => return Ok(()),
                RuleHosts::Name(name) if host == *name || name.starts_with('.') && host.ends_with(name) => {
                    if is_public(address) {
                        return Ok(());
                    }
                    refusal = HostRefusal::Private;
                }
                RuleHosts::Network(..) | RuleHosts::Name(_) => {}
            }
        }
        Err(refusal)
    }

    /// Returns `false` if [`check`](Self::check) would refuse `host` whatever it resolves to. Contacts no name server.
    pub fn may_allow(&self, host: &str, port: u16) -> bool {
        if let Ok(address) = host.trim_matches(['[', ']']).parse() {
            return self.check(host, SocketAddr::new(address, port)).is_ok();
        }
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        self.0.iter().filter(|rule| rule.port.is_none_or(|own| own == port)).any(|rule| match &rule.hosts {
            RuleHosts::Network(..) => true,
            RuleHosts::Name(name) => host == *name || name.starts_with('.') && host.ends_with(name),
        })
    }

    /// Wraps `inner` in a resolver that returns only the addresses that the list allows.
    pub fn resolver<R: Resolver>(&self, inner: R) -> impl Resolver + use<R> {
        CheckedResolver { allowed: self.clone(), inner }
    }

    /// Builds an HTTP client that can reach only the listed hosts. Requests to other hosts fail with a [`HostRefusal`]
    /// in `ureq::Error::Other`. The client uses no proxy, since a proxy would resolve names itself.
    pub fn agent(&self, config: ConfigBuilder<AgentScope>) -> ureq::Agent {
        let tls = HttpsConnector::new(WebTrust::System, Arc::new(|_| {}));
        let resolver = self.resolver(DefaultResolver::default());
        ureq::Agent::with_parts(
            config.proxy(None).build(),
            ().chain(TcpConnector::default()).chain(tls),
            resolver,
        )
    }
}

#[derive(Debug)]
struct CheckedResolver<R> {
    allowed: HostList,
    inner: R,
}

impl<R: Resolver> Resolver for CheckedResolver<R> {
    fn resolve(
        &self,
        uri: &Uri,
        config: &Config,
        timeout: NextTimeout,
    ) -> Result<ResolvedSocketAddrs, ureq::Error> {
        let mut passed = self.empty();
        let mut refusal = HostRefusal::NotListed;
        // With an empty allowlist, do not even send a DNS query.
        if !self.allowed.is_empty() {
            for address in self.inner.resolve(uri, config, timeout)?.iter() {
                match self.allowed.check(uri.host().unwrap_or_default(), *address) {
                    Ok(()) => passed.push(*address),
                    Err(why) => refusal = why,
                }
            }
        }
        if passed.is_empty() { Err(ureq::Error::Other(Box::new(refusal))) } else { Ok(passed) }
    }
}
