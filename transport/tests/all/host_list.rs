//! Which hosts a list lets pass. No test here resolves a name or connects.

use tidegate_transport::host_list::HostList;
use tidegate_transport::host_list::HostRefusal::{Never, NotListed, Private};
use ureq::config::Config;
use ureq::http::Uri;
use ureq::unversioned::resolver::{ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::NextTimeout;

fn list(rules: &[&str]) -> HostList {
    HostList::parse(rules).unwrap()
}

#[test]
fn a_host_is_allowed_by_its_ip_address() {
    let hosts = list(&["Hooks.example", "*.flow.example:443", "10.1.0.0/16", "127.0.0.1:9000", "fd12::/16"]);
    for (host, address, verdict) in [
        ("hooks.EXAMPLE.", "203.0.113.5:80", Ok(())),
        ("hooks.example", "[2001:db8::1]:80", Ok(())),
        ("a.b.flow.example", "203.0.113.5:443", Ok(())),
        ("a.flow.example", "203.0.113.5:22", Err(NotListed)),
        ("overflow.example", "203.0.113.5:443", Err(NotListed)),
        ("myhooks.example", "203.0.113.5:443", Err(NotListed)),
        ("hooks.example", "127.0.0.1:8770", Err(Private)),
        ("hooks.example", "[::ffff:10.2.0.1]:80", Err(Private)),
        ("hooks.example", "[::1]:80", Err(Private)),
        ("any", "10.1.255.1:80", Ok(())),
        ("any", "[fd12::7]:80", Ok(())),
        ("any", "127.0.0.1:9000", Ok(())),
        ("any", "127.0.0.1:9001", Err(NotListed)),
    ] {
        assert_eq!(hosts.check(host, address.parse().unwrap()), verdict, "{host} at {address}");
    }
    for wrong in ["", "*", "https://hooks.example", "a.*.example", "10.0.0.0/33", "h:port", "h/path"] {
        assert!(HostList::parse(&[wrong]).is_err(), "{wrong}");
    }
}

#[test]
fn link_local_addresses_are_refused_by_every_allowlist() {
    let hosts = list(&["0.0.0.0/0", "::/0", "169.254.0.0/16", "hooks.example"]);
    for address in
        ["169.254.7.7:80", "[fe80::1]:80", "[::ffff:169.254.7.7]:80", "[64:ff9b::a9fe:707]:80", "0.0.0.0:80"]
    {
        assert_eq!(hosts.check("hooks.example", address.parse().unwrap()), Err(Never), "{address}");
    }
}

#[derive(Debug)]
struct FixedResolver(&'static [&'static str]);

impl Resolver for FixedResolver {
    fn resolve(&self, _: &Uri, _: &Config, _: NextTimeout) -> Result<ResolvedSocketAddrs, ureq::Error> {
        let mut all = self.empty();
        self.0.iter().for_each(|address| all.push(address.parse().unwrap()));
        Ok(all)
    }
}

#[test]
fn the_resolver_returns_only_allowed_addresses() {
    let resolve = |rules, addresses| {
        let uri = Uri::from_static("http://hooks.example/");
        let config = Config::default();
        let found = list(rules).resolver(FixedResolver(addresses));
        found.resolve(&uri, &config, NextTimeout::default()).map(|found| found.to_vec())
    };
    let mixed = resolve(&["hooks.example"], &["169.254.7.7:80", "203.0.113.5:80", "10.0.0.1:80"]);
    assert_eq!(mixed.unwrap(), ["203.0.113.5:80".parse().unwrap()]);
    assert!(resolve(&["hooks.example"], &["169.254.7.7:80"]).unwrap_err().to_string().contains("link-local"));
    assert!(resolve(&[], &["203.0.113.5:80"]).is_err());
}
