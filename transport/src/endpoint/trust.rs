//! Tracks the CAs that an endpoint currently trusts, and the links that depend on them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::{
    close::CloseCode,
    error::TlsError,
    link::{Link, WeakLink},
    tls::{CaCert, VerifiedPeer, identify},
};

pub(super) struct Trust(Mutex<TrustTable>);

struct TrustTable {
    authorities: Arc<[CaCert]>,
    links: Vec<WeakLink>,
}

impl Trust {
    pub(super) fn new(authorities: &[CaCert]) -> Self {
        Self(Mutex::new(TrustTable { authorities: authorities.into(), links: Vec::new() }))
    }

    pub(super) fn authorities(&self) -> Arc<[CaCert]> {
        self.table().authorities.clone()
    }

    /// Identifies the peer by the certificate that TLS has verified.
    pub(super) fn identify(&self, connection: &quinn::Connection) -> Result<VerifiedPeer, TlsError> {
        let chain = connection.peer_identity().and_then(|any| any.downcast::<Vec<_>>().ok());
        identify(chain.as_deref().map_or(&[], Vec::as_slice), &self.authorities())
    }

    /// Registers a link, so that it is closed as soon as its peer is no longer trusted.
    pub(super) fn add(&self, link: &Link) {
        let mut table = self.table();
        if !table.trusts(link) {
            return close(link);
        }
        // Before the table has to grow, remove the links that were dropped.
        if table.links.len() == table.links.capacity() {
            table.links.retain(|known| known.link().is_some());
        }
        table.links.push(WeakLink::of(link));
    }

    pub(super) fn replace(&self, authorities: &[CaCert]) {
        let mut table = self.table();
        table.authorities = authorities.into();
        let links = std::mem::take(&mut table.links);
        let (trusted, others): (Vec<Link>, Vec<Link>) =
            links.iter().filter_map(WeakLink::link).partition(|link| table.trusts(link));
        table.links = trusted.iter().map(WeakLink::of).collect();
        drop(table);
        others.iter().for_each(close);
    }

    fn table(&self) -> MutexGuard<'_, TrustTable> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl TrustTable {
    fn trusts(&self, link: &Link) -> bool {
        self.authorities.iter().any(|authority| authority.fingerprint() == link.authority())
    }
}

fn close(link: &Link) {
    link.close(CloseCode::Done, "the authority of the peer's certificate is not trusted any more");
}
