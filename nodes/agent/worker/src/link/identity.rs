//! The files with the certificates of the node and of the cluster's CA, which are replaced while the agent runs.

use std::{fs, path::PathBuf};

use tidegate_store::FileVersion;
use tidegate_transport::{
    endpoint::Endpoint,
    error::TlsError,
    tls::{CaCert, Identity},
};

/// The paths of the node's identity file and of the CA's certificate, with their versions when they were last read.
#[derive(Debug)]
pub(crate) struct CertificateFiles {
    identity: PathBuf,
    authority: PathBuf,
    /// The versions of both files when they were last read. `None` for a file that could not be read then.
    versions: [Option<FileVersion>; 2],
}

impl CertificateFiles {
    /// Records the current versions of both files. Call this before the certificates are first read.
    pub(crate) fn new(identity: PathBuf, authority: PathBuf) -> Self {
        let mut files = Self { identity, authority, versions: [None; 2] };
        files.versions = files.now();
        files
    }

    fn now(&self) -> [Option<FileVersion>; 2] {
        [&self.identity, &self.authority]
            .map(|path| fs::metadata(path).ok().map(|found| FileVersion::of(&found)))
    }

    /// Reloads the certificates into `endpoint` if their files have changed. They apply to new connections, and open
    /// connections are closed only if the CA was renewed.
    pub(crate) fn follow(&mut self, endpoint: &Endpoint) {
        let now = self.now();
        if now.contains(&None) || std::mem::replace(&mut self.versions, now) == now {
            return;
        }
        match self.load(endpoint) {
            Ok(()) => tracing::info!("the node uses its new certificate"),
            Err(error) => {
                tracing::warn!(%error, "the node keeps its certificate: the new one cannot be used")
            }
        }
    }

    fn load(&self, endpoint: &Endpoint) -> Result<(), TlsError> {
        let identity = Identity::load(&self.identity)?;
        endpoint.set_authorities(&identity, &[CaCert::load(&self.authority)?])
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tidegate_transport::{
        config::Config,
        link::Link,
        tls::{ClusterCa, PeerRole},
    };

    use super::*;

    #[tokio::test]
    async fn new_certificates_are_used_for_the_next_connection() {
        let temp = tempfile::tempdir().unwrap();
        let [path, authority] = ["identity.pem", "ca.pem"].map(|name| temp.path().join(name));
        let ca = ClusterCa::create("sea").unwrap();
        let issue =
            |ca: &ClusterCa, role, name: &str| ca.issue(role, name, Duration::from_secs(3600)).unwrap();
        let bind = |identity: &Identity| {
            Endpoint::bind(([127, 0, 0, 1], 0).into(), identity, ca.cert(), Config::default()).unwrap()
        };
        let controller = bind(&issue(&ca, PeerRole::Controller, "c1"));
        ca.cert().save(&authority).unwrap();
        issue(&ca, PeerRole::Worker, "n1").save(&path).unwrap();
        let mut files = CertificateFiles::new(path.clone(), authority.clone());
        let node = bind(&Identity::load(&path).unwrap());
        let connect = async || {
            let address = controller.local_addr().unwrap();
            let (link, accepted) =
                tokio::join!(node.connect(address, PeerRole::Controller), controller.accept());
            (link.unwrap(), accepted.unwrap().unwrap())
        };
        let name = |(_, accepted): (Link, Link)| accepted.peer().name.clone();
        files.follow(&node);
        assert_eq!(name(connect().await), "n1");
        issue(&ca, PeerRole::Worker, "n2").save(&path).unwrap();
        files.follow(&node);
        assert_eq!(name(connect().await), "n2");
        // A damaged identity file is ignored, and the previous certificate stays in use.
        fs::write(&path, "").unwrap();
        files.follow(&node);
        let (before, accepted) = connect().await;
        assert_eq!(accepted.peer().name, "n2");

        let new = ca.create_successor().unwrap();
        controller.set_authorities(&issue(&new, PeerRole::Controller, "c1"), &new.trusted()).unwrap();
        issue(&new, PeerRole::Worker, "n3").save(&path).unwrap();
        files.follow(&node);
        assert_eq!(before.close_reason(), None);
        new.cert().save(&authority).unwrap();
        files.follow(&node);
        before.closed().await;
        let (near, far) = connect().await;
        assert_eq!([near.authority(), far.authority()], [new.fingerprint(); 2]);
    }
}
