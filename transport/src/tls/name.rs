//! Defines how certificates name peers. The only URI in a peer's certificate is `tidegate://<cluster>/<role>/<name>`.

use std::{fmt, str::FromStr};

use crate::error::TlsError;

const SCHEME: &str = "tidegate://";
const MAX_NAME_BYTES: usize = 128;

/// The role of a process in its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PeerRole {
    /// A controller, which replicates the log and controls agents.
    Controller,
    /// An agent, which executes runs for controllers.
    Worker,
}

impl PeerRole {
    fn text(self) -> &'static str {
        match self {
            Self::Controller => "controller",
            Self::Worker => "worker",
        }
    }
}

impl fmt::Display for PeerRole {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.text())
    }
}

impl FromStr for PeerRole {
    type Err = TlsError;

    fn from_str(text: &str) -> Result<Self, TlsError> {
        match text {
            "controller" => Ok(Self::Controller),
            "worker" => Ok(Self::Worker),
            _ => Err(TlsError::Name { name: text.chars().take(MAX_NAME_BYTES).collect() }),
        }
    }
}

/// The identity that a certificate states.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PeerId {
    pub cluster: String,
    pub role: PeerRole,
    /// The peer's name, which is unique among the peers with the same role.
    pub name: String,
}

impl PeerId {
    /// Creates an identity. Names consist of 1 to 128 letters, digits, `.`, `_` and `-`.
    ///
    /// # Errors
    ///
    /// One of the names is not valid.
    pub fn new(cluster: &str, role: PeerRole, name: &str) -> Result<Self, TlsError> {
        check_name(cluster)?;
        check_name(name)?;
        Ok(Self { cluster: cluster.to_owned(), role, name: name.to_owned() })
    }
}

impl fmt::Display for PeerId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{SCHEME}{}/{}/{}", self.cluster, self.role, self.name)
    }
}

impl FromStr for PeerId {
    type Err = TlsError;

    fn from_str(uri: &str) -> Result<Self, TlsError> {
        let parts = uri.strip_prefix(SCHEME).map(|rest| rest.split('/').collect::<Vec<_>>());
        match parts.as_deref() {
            Some([cluster, role, name]) => Self::new(cluster, role.parse()?, name),
            _ => Err(TlsError::Name { name: uri.chars().take(2 * MAX_NAME_BYTES).collect() }),
        }
    }
}

/// Returns the URI that the certificate of `cluster`'s CA contains.
pub(super) fn ca_uri(cluster: &str) -> String {
    format!("{SCHEME}{cluster}")
}

/// Returns the name of the cluster in a CA's URI, or `None` if `uri` is not a valid CA URI.
pub(super) fn ca_cluster(uri: &str) -> Option<&str> {
    uri.strip_prefix(SCHEME).filter(|cluster| check_name(cluster).is_ok())
}

/// Returns the URI that the certificates of `cluster`'s HTTPS servers contain. No peer has this URI, so a node's
/// certificate cannot be used as a server's.
pub(super) fn web_uri(cluster: &str) -> String {
    format!("{SCHEME}{cluster}/web")
}

pub(super) fn is_web_uri(uri: &str) -> bool {
    uri.strip_suffix("/web").and_then(ca_cluster).is_some()
}

pub(super) fn check_name(name: &str) -> Result<(), TlsError> {
    let valid = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    if name.is_empty() || name.len() > MAX_NAME_BYTES || !name.chars().all(valid) {
        return Err(TlsError::Name { name: name.chars().take(MAX_NAME_BYTES).collect() });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_id_survives_the_round_trip_through_its_uri() {
        let id = PeerId::new("c1", PeerRole::Worker, "pool-a.7").unwrap();
        assert_eq!(id.to_string(), "tidegate://c1/worker/pool-a.7");
        assert_eq!(id.to_string().parse::<PeerId>().unwrap(), id);
    }

    #[test]
    fn invalid_names_and_uris_are_refused() {
        for name in ["", "a/b", "a b", "é", "x\n", &"a".repeat(129)] {
            assert!(PeerId::new("c", PeerRole::Worker, name).is_err(), "{name:?}");
        }
        for uri in
            ["tidegate://c/worker", "tidegate://c/root/a", "tidegate://c/worker/a/b", "http://c/worker/a"]
        {
            assert!(uri.parse::<PeerId>().is_err(), "{uri}");
        }
        assert_eq!(ca_cluster("tidegate://c1"), Some("c1"));
        assert_eq!(ca_cluster("tidegate://c1/worker/a"), None);
        assert!(is_web_uri(&web_uri("c1")) && web_uri("c1").parse::<PeerId>().is_err());
        assert!(!is_web_uri("tidegate://c1/worker/web") && !is_web_uri("tidegate://c1"));
    }
}
