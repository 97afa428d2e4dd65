//! Which HTTPS servers a client accepts. Without more, they are those whose certificate this machine trusts.

use super::{CONNECT_TIMEOUT, Client, RequestSender};
use crate::error::CliError;
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use tidegate_transport::error::WebError;
use tidegate_transport::tls::web::{
    HttpsConnector, LearnAuthority, WebClient, WebTrust, presented_authority,
};
use tidegate_transport::tls::{CaCert, Fingerprint};
use ureq::Agent;
use ureq::http::Uri;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{Connector, TcpConnector};

/// The authority of the cluster whose servers are accepted, at any address.
pub(crate) enum ServerTrust {
    /// Its certificate in PEM.
    Authority(String),
    /// SHA-256 of its certificate.
    Fingerprint([u8; 32]),
}

impl Client {
    /// The same client, which accepts only the HTTPS servers of this cluster.
    pub(crate) fn trusting(self, trust: ServerTrust) -> Result<Client, CliError> {
        self.trusting_and_learning(trust, Arc::new(|_| {}))
    }

    /// As [`Client::trusting`]. While the cluster's authority is renewed, `learn` gets the new one.
    pub(super) fn trusting_and_learning(
        self,
        trust: ServerTrust,
        learn: LearnAuthority,
    ) -> Result<Client, CliError> {
        let trust = match trust {
            ServerTrust::Authority(pem) => {
                WebTrust::Authority(CaCert::from_pem(&pem).map_err(anyhow::Error::from)?)
            }
            ServerTrust::Fingerprint(bytes) => WebTrust::Fingerprint(Fingerprint(bytes)),
        };
        let sender = RequestSender { agent: agent(trust.clone(), learn), trust, ..self.sender };
        Ok(Client { sender, ..self })
    }
}

/// The HTTP library with our settings and TLS.
pub(super) fn agent(trust: WebTrust, learn: LearnAuthority) -> Agent {
    let config = Agent::config_builder()
        .http_status_as_error(false)
        .timeout_connect(Some(CONNECT_TIMEOUT))
        .proxy(None)
        .max_redirects(0)
        .user_agent(concat!("tidegate/", env!("CARGO_PKG_VERSION")));
    let connector = ().chain(TcpConnector::default()).chain(HttpsConnector::new(trust, learn));
    Agent::with_parts(config.build(), connector, DefaultResolver::default())
}

/// The fingerprint of the authority that an `https` server presents. `None` if this machine trusts the server's certificate
/// already. No token is sent.
pub(crate) fn untrusted_authority(server: &str) -> Result<Option<[u8; 32]>, CliError> {
    let unreachable = |error: &dyn std::fmt::Display| {
        CliError::Unreachable(format!("cannot reach the server at {server}: {error}"))
    };
    let uri: Uri = server.parse().map_err(|error| unreachable(&error))?;
    let (host, port) = (uri.host().unwrap_or_default(), uri.port_u16().unwrap_or(443));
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
    let stream = connect().map_err(|error| unreachable(&error))?;
    let trusted = WebClient::new(WebTrust::System).and_then(|client| client.connect(host, stream));
    match trusted {
        Ok(_) => return Ok(None),
        Err(error @ (WebError::Io(_) | WebError::NotTls)) => return Err(unreachable(&error)),
        Err(_) => {}
    }
    let stream = connect().map_err(|error| unreachable(&error))?;
    let authority = presented_authority(host, stream);
    authority.map(|found| Some(found.0)).map_err(|error| CliError::Untrusted(format!("{server}: {error}")))
}

/// Reads a fingerprint as Tidegate and OpenSSL print it: 64 hex digits, perhaps with colons.
pub(crate) fn parse_fingerprint(text: &str) -> Result<[u8; 32], String> {
    let digits: Vec<u32> =
        text.chars().filter(|c| *c != ':').map(|c| c.to_digit(16)).collect::<Option<_>>().unwrap_or_default();
    let bytes: Vec<u8> =
        digits.chunks(2).map(|pair| pair.iter().fold(0, |sum, digit| sum * 16 + *digit as u8)).collect();
    match (digits.len(), bytes.try_into()) {
        (64, Ok(bytes)) => Ok(bytes),
        _ => Err("a fingerprint has 64 hex digits: `tidegate status` on a controller shows it".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fingerprints_are_read_as_they_are_printed() {
        let bytes: [u8; 32] = std::array::from_fn(|at| at as u8 * 7);
        let plain = Fingerprint(bytes).to_string();
        let pairs: Vec<&str> = (0..32).map(|at| &plain[2 * at..2 * at + 2]).collect();
        for text in [plain.clone(), plain.to_uppercase(), pairs.join(":")] {
            assert_eq!(parse_fingerprint(&text), Ok(bytes), "{text}");
        }
        for text in ["", "ab", &plain[1..], &format!("{plain}00"), &plain.replace('0', "g")] {
            assert!(parse_fingerprint(text).is_err(), "{text}");
        }
    }
}
