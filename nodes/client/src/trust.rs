//! Decides which HTTPS servers a client accepts. By default, it accepts those whose certificate this machine trusts.

use crate::client::Client;
use crate::error::ClientError;
use crate::send::{CONNECT_TIMEOUT, agent};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use tidegate_transport::error::WebError;
use tidegate_transport::tls::web::{LearnAuthority, WebClient, WebTrust, fetch_authority};
use tidegate_transport::tls::{CaCert, Fingerprint};
use ureq::http::Uri;
use ureq::http::uri::InvalidUri;

/// The CA of the cluster whose servers are accepted, at any address.
pub enum ServerTrust {
    /// The CA's certificate in PEM format.
    Ca(String),
    /// The SHA-256 digest of the CA's certificate.
    Fingerprint([u8; 32]),
}

impl Client {
    /// Returns this client, restricted to the HTTPS servers of the cluster whose CA `trust` identifies.
    pub fn trusting(self, trust: ServerTrust) -> Result<Client, ClientError> {
        self.with_trust_and_learning(trust, Arc::new(|_| {}))
    }

    /// Restricts the client like [`Client::trusting`]. While the cluster's CA is being renewed, `learn` is called with
    /// the new one.
    pub(crate) fn with_trust_and_learning(
        mut self,
        trust: ServerTrust,
        learn: LearnAuthority,
    ) -> Result<Client, ClientError> {
        let trust = match trust {
            ServerTrust::Ca(pem) => WebTrust::Authority(CaCert::from_pem(&pem)?),
            ServerTrust::Fingerprint(bytes) => WebTrust::Fingerprint(Fingerprint(bytes)),
        };
        self.sender.agent = agent(trust.clone(), learn);
        self.sender.trust = trust;
        Ok(self)
    }
}

/// Returns the fingerprint of the CA that the `https` server presents, or `None` if this machine already trusts the
/// server's certificate. No token is sent.
pub fn untrusted_ca(server: &str) -> Result<Option<[u8; 32]>, ClientError> {
    let uri: Uri = server.parse().map_err(|error: InvalidUri| ClientError::unreachable(server, error))?;
    let host = uri.host().unwrap_or_default();
    let port = uri.port_u16().unwrap_or(443);
    let connect = || {
        let mut refused = std::io::Error::other("the name has no address");
        for address in (host.trim_matches(['[', ']']), port).to_socket_addrs()? {
            match TcpStream::connect_timeout(&address, CONNECT_TIMEOUT) {
                Ok(stream) => {
                    stream.set_read_timeout(Some(CONNECT_TIMEOUT))?;
                    return Ok(stream);
                }
                Err(error) => refused = error,
            }
        }
        Err(refused)
    };
    let stream = connect().map_err(|error| ClientError::unreachable(server, error))?;
    let trusted = WebClient::new(WebTrust::System).and_then(|client| client.connect(host, stream));
    match trusted {
        Ok(_) => return Ok(None),
        Err(error @ (WebError::Io(_) | WebError::NotTls)) => {
            return Err(ClientError::unreachable(server, error));
        }
        Err(_) => {}
    }
    let stream = connect().map_err(|error| ClientError::unreachable(server, error))?;
    fetch_authority(host, stream)
        .map(|found| Some(found.0))
        .map_err(|error| ClientError::untrusted(server, error))
}
