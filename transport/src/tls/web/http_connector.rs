//! A TLS connector for the HTTP client `ureq`. The TLS support built into `ureq` accepts a server only under the names
//! in its certificate, and a controller has more addresses than those.

use super::{ConnectionBuffers, WebClient, WebClientStream, WebTrust};
use crate::error::WebError;
use crate::tls::Fingerprint;
use std::fmt;
use std::io::{self, Read, Write};
use std::sync::{Arc, Mutex, PoisonError};
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, Either, NextTimeout, Transport, TransportAdapter,
};

/// A callback that stores the fingerprint of a new CA when the CA that the client knows has been renewed.
pub type LearnAuthority = Arc<dyn Fn(Fingerprint) + Send + Sync>;

/// A `ureq` connector that encrypts connections to `https` URLs, and passes other connections through unchanged.
pub struct HttpsConnector {
    /// The servers to trust, and the TLS client. The client is created lazily for the first connection, because most
    /// commands use plain HTTP on loopback.
    state: Mutex<(WebTrust, Option<WebClient>)>,
    learn: LearnAuthority,
}

impl HttpsConnector {
    pub fn new(trust: WebTrust, learn: LearnAuthority) -> HttpsConnector {
        HttpsConnector { state: Mutex::new((trust, None)), learn }
    }

    /// Creates a connector for servers other than controllers. If `client` is `None`, the connector trusts this
    /// machine's CAs.
    pub fn with_client(client: Option<WebClient>) -> HttpsConnector {
        HttpsConnector { state: Mutex::new((WebTrust::System, client)), learn: Arc::new(|_| {}) }
    }

    fn get_or_init_client(&self) -> Result<WebClient, WebError> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let (trust, client) = &mut *state;
        match client {
            Some(client) => Ok(client.clone()),
            None => Ok(client.insert(WebClient::new(trust.clone())?).clone()),
        }
    }

    /// Trusts only `successor` from now on, and passes it to the `learn` callback. The previous CA has confirmed
    /// `successor` and will soon be retired.
    fn trust_only(&self, successor: Fingerprint) {
        *self.state.lock().unwrap_or_else(PoisonError::into_inner) = (WebTrust::Fingerprint(successor), None);
        (self.learn)(successor);
    }
}

impl<In: Transport> Connector<In> for HttpsConnector {
    type Out = Either<In, HttpsTransport>;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        chained: Option<In>,
    ) -> Result<Option<Self::Out>, ureq::Error> {
        let Some(plain) = chained else { return Ok(None) };
        if !details.needs_tls() {
            return Ok(Some(Either::A(plain)));
        }
        let plain: Box<dyn Transport> = Box::new(plain);
        let mut socket = TransportAdapter::new(plain, details.current_time.clone());
        socket.set_timeout(details.timeout);
        let host = details.uri.host().unwrap_or_default();
        let stream =
            self.get_or_init_client().and_then(|client| client.connect(host, socket)).map_err(to_ureq)?;
        if let Some(successor) = stream.successor() {
            self.trust_only(successor);
        }
        Ok(Some(Either::B(HttpsTransport { stream, buffers: ConnectionBuffers::new(details.config) })))
    }
}

fn to_ureq(error: WebError) -> ureq::Error {
    match error {
        // I/O errors include the HTTP client's timeouts.
        WebError::Io(error) => error.into(),
        // A `Tls` error means that the connection failed, perhaps because the server is stopping. All other errors mean
        // that the server is not trusted.
        error @ WebError::Tls(_) => io::Error::new(io::ErrorKind::InvalidData, error).into(),
        other => ureq::Error::Other(Box::new(other)),
    }
}

impl fmt::Debug for HttpsConnector {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("HttpsConnector").finish_non_exhaustive()
    }
}

/// An encrypted connection of the HTTP client.
#[derive(Debug)]
pub struct HttpsTransport {
    stream: WebClientStream<TransportAdapter>,
    buffers: ConnectionBuffers,
}

impl Transport for HttpsTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), ureq::Error> {
        self.stream.socket().set_timeout(timeout);
        Ok(self.stream.write_all(&self.buffers.output()[..amount])?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, ureq::Error> {
        self.stream.socket().set_timeout(timeout);
        let amount = self.stream.read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(amount);
        Ok(amount > 0)
    }

    fn is_open(&mut self) -> bool {
        self.stream.socket().get_mut().is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}
