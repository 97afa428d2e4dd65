//! The client side of a WebSocket. The HTTP library has no WebSocket support, because it uses only one direction of a
//! connection at a time.

use crate::client::Client;
use crate::error::ClientError;
use crate::proxy::Proxy;
use crate::request::segment;
use crate::send::CONNECT_TIMEOUT;
use futures_util::{SinkExt, StreamExt};
use std::io::{self, ErrorKind};
use std::time::Duration;
use tidegate_api::{Problem, USER_AGENT, VERSION_HEADER};
use tidegate_transport::error::WebError;
use tidegate_transport::tls::web::WebClient;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, empty, join, sink, split};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::error::ProtocolError;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Bytes, Error, Message};
use tokio_tungstenite::{WebSocketStream, client_async};
use ureq::http::{Method, Request, Uri};

/// The timeout for the response to the upgrade request. A controller without a leader waits for one before it responds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
const MESSAGE_MAX_BYTES: usize = 1 << 20;

trait Duplex: AsyncRead + AsyncWrite + Unpin {}
impl<T: AsyncRead + AsyncWrite + Unpin> Duplex for T {}

pub struct ClientSocketReader(WebSocketStream<Box<dyn Duplex>>);

pub struct SocketWriter(WebSocketStream<Box<dyn Duplex>>);

pub enum ServerMessage {
    Text(Bytes),
    Binary(Bytes),
    /// A frame without data, such as a ping, which shows that the server is alive.
    Alive,
}

impl Client {
    /// Opens the WebSocket for a command inside a run, on the server that responded most recently. Call this after
    /// another request, which finds a working server.
    pub async fn open_exec(
        &self,
        run: &str,
        element: Option<u32>,
    ) -> Result<(ClientSocketReader, SocketWriter), ClientError> {
        let server = self.sender.servers.current().1;
        let path = format!("/runs/{}/exec", segment(run));
        let element = element.map(|element| ("element", element.to_string()));
        let head = self.request(Method::GET, &path, element.as_slice()).head(server, self.token());
        let head = head.header("user-agent", USER_AGENT).body(());
        let head = head.map_err(|error| ClientError::unreachable(server, error))?;

        let stream = connect(head.uri(), &self.sender.trust, self.proxy());
        let mut stream = match timeout(CONNECT_TIMEOUT, stream).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(WebError::Io(error))) => return Err(ClientError::unreachable(server, error)),
            Ok(Err(error)) => return Err(ClientError::untrusted(server, error)),
            Err(_) => return Err(ClientError::unreachable(server, "it does not accept the connection")),
        };

        let upgraded = timeout(RESPONSE_TIMEOUT, upgrade(server, head, &mut stream)).await;
        upgraded.map_err(|_| ClientError::unreachable(server, "it does not answer"))??;
        Ok(split_socket(stream).await)
    }
}

/// Makes the handshake. It reads no frame, because the server sends none before the client's first message.
async fn upgrade(server: &str, head: Request<()>, stream: &mut Box<dyn Duplex>) -> Result<(), ClientError> {
    let url = head.uri().to_string().replacen("http", "ws", 1);
    let mut request = url.into_client_request().map_err(|error| ClientError::unreachable(server, error))?;
    request.headers_mut().extend(head.into_parts().0.headers);
    let (refusal, body) = match client_async(request, &mut *stream).await {
        Ok(_) => return Ok(()),
        Err(Error::Http(refusal)) => refusal.into_parts(),
        Err(error) => return Err(ClientError::unreachable(server, error)),
    };

    // The handshake has only that part of the body which arrived with the head.
    let mut body = body.unwrap_or_default();
    let header = |name: &str| refusal.headers.get(name)?.to_str().ok();
    let length = header("content-length").and_then(|length| length.parse::<usize>().ok());
    let missing = length.unwrap_or_default().min(MESSAGE_MAX_BYTES).saturating_sub(body.len());
    let rest = stream.take(missing as u64).read_to_end(&mut body).await;
    rest.map_err(|error| ClientError::unreachable(server, error))?;

    Err(match serde_json::from_slice::<Problem>(&body) {
        Ok(problem) => ClientError::refused_by(header(VERSION_HEADER), problem),
        Err(_) => {
            let status = refusal.status.as_u16();
            let cause = format!("it answers {status} to a WebSocket; a reverse proxy there must pass them");
            ClientError::unreachable(server, cause)
        }
    })
}

/// Gives each direction a socket of its own. A shared one would answer pings while it reads, and fail to do so once the
/// server has closed the connection. A slow reader would then lose the last output and the exit code.
async fn split_socket(stream: Box<dyn Duplex>) -> (ClientSocketReader, SocketWriter) {
    let limit = Some(MESSAGE_MAX_BYTES);
    let config = WebSocketConfig::default().max_frame_size(limit).max_message_size(limit);
    let open = |half: Box<dyn Duplex>| WebSocketStream::from_raw_socket(half, Role::Client, Some(config));

    let (from, to) = split(stream);
    let reader = open(Box::new(join(from, sink()))).await;
    let writer = open(Box::new(join(empty(), to))).await;
    (ClientSocketReader(reader), SocketWriter(writer))
}

async fn connect(
    uri: &Uri,
    trust: &tidegate_transport::tls::web::WebTrust,
    proxy: Option<&Proxy>,
) -> Result<Box<dyn Duplex>, WebError> {
    let host = uri.host().unwrap_or_default();
    let is_secure = uri.scheme_str() == Some("https");
    let port = uri.port_u16().unwrap_or(if is_secure { 443 } else { 80 });
    let stream = match proxy {
        Some(proxy) => open_tunnel(proxy.clone(), host.to_owned(), port).await,
        None => TcpStream::connect((host.trim_matches(['[', ']']), port)).await,
    };
    let stream = stream.map_err(WebError::Io)?;
    // Disable Nagle's algorithm, so that each keystroke is sent immediately.
    stream.set_nodelay(true).map_err(WebError::Io)?;
    Ok(if is_secure {
        Box::new(WebClient::new(trust.clone())?.connect_duplex(host, stream).await?)
    } else {
        Box::new(stream)
    })
}

async fn open_tunnel(proxy: Proxy, host: String, port: u16) -> io::Result<TcpStream> {
    let stream = tokio::task::spawn_blocking(move || proxy.connect(&host, port)).await??;
    stream.set_nonblocking(true)?;
    TcpStream::from_std(stream)
}

impl ClientSocketReader {
    /// Receives the next message from the server. Returns `None` if the server has closed the socket.
    pub async fn next(&mut self) -> io::Result<Option<ServerMessage>> {
        match self.0.next().await {
            Some(Ok(Message::Text(text))) => Ok(Some(ServerMessage::Text(text.into()))),
            Some(Ok(Message::Binary(bytes))) => Ok(Some(ServerMessage::Binary(bytes))),
            Some(Ok(Message::Ping(_) | Message::Pong(_) | Message::Frame(_))) => {
                Ok(Some(ServerMessage::Alive))
            }
            Some(
                Ok(Message::Close(_)) | Err(Error::Protocol(ProtocolError::ResetWithoutClosingHandshake)),
            )
            | None => Ok(None),
            // This is how TLS reports a connection that was cut, for example by a proxy.
            Some(Err(Error::Io(error))) if error.kind() == ErrorKind::UnexpectedEof => Ok(None),
            Some(Err(error)) => Err(io::Error::other(error)),
        }
    }
}

impl SocketWriter {
    pub async fn binary(&mut self, bytes: Vec<u8>) -> io::Result<()> {
        self.send(Message::Binary(bytes.into())).await
    }

    pub async fn json(&mut self, value: &impl serde::Serialize) -> io::Result<()> {
        self.send(Message::Text(serde_json::to_string(value)?.into())).await
    }

    /// Sends a heartbeat. It is an unsolicited pong, so it works even while this client reads no pings.
    pub async fn beat(&mut self) -> io::Result<()> {
        self.send(Message::Pong(Bytes::new())).await
    }

    async fn send(&mut self, message: Message) -> io::Result<()> {
        self.0.send(message).await.map_err(io::Error::other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, DuplexStream, duplex};

    async fn open_pair() -> (WebSocketStream<DuplexStream>, ClientSocketReader) {
        let (ours, theirs) = duplex(4 * MESSAGE_MAX_BYTES);
        let server = WebSocketStream::from_raw_socket(theirs, Role::Server, None).await;
        (server, split_socket(Box::new(ours)).await.0)
    }

    #[tokio::test]
    async fn messages_behind_a_ping_are_read_after_the_server_has_gone() {
        let (mut server, mut reader) = open_pair().await;
        server.send(Message::Ping(Bytes::new())).await.unwrap();
        server.send(Message::text("ended")).await.unwrap();
        drop(server);

        assert!(matches!(reader.next().await, Ok(Some(ServerMessage::Alive))));
        assert!(matches!(reader.next().await, Ok(Some(ServerMessage::Text(text))) if text == "ended"));
        assert!(matches!(reader.next().await, Ok(None)));
    }

    #[tokio::test]
    async fn an_oversized_message_of_the_server_is_refused() {
        let (mut server, mut reader) = open_pair().await;
        server.send(Message::binary(vec![0; MESSAGE_MAX_BYTES + 1])).await.unwrap();
        assert!(reader.next().await.is_err());
    }

    #[tokio::test]
    async fn a_refused_handshake_is_read_beyond_its_first_packet() {
        let detail = "run a has ended. ".repeat(100);
        let body =
            serde_json::to_string(&Problem::new(409, "already-ended", "The run has ended", detail.clone()))
                .unwrap();
        let (ours, theirs) = duplex(200);
        let refusing = async {
            let mut theirs = BufReader::new(theirs);
            let mut request = String::new();
            while !request.ends_with("\r\n\r\n") {
                assert!(theirs.read_line(&mut request).await.unwrap() > 0, "{request}");
            }
            let response = format!("HTTP/1.1 409 Conflict\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            theirs.write_all(response.as_bytes()).await.unwrap();
        };

        let mut ours: Box<dyn Duplex> = Box::new(ours);
        let head = Request::get("http://localhost/api/v1/runs/a/exec").body(()).unwrap();
        let (refused, ()) = tokio::join!(upgrade("http://localhost", head, &mut ours), refusing);
        let refusal = refused.unwrap_err().to_string();
        assert!(refusal.contains(detail.trim()), "{refusal}");
    }
}
