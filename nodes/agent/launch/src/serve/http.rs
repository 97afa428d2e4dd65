//! The client's side of HTTP/1.1, on a connection that stays with its owner, which can close it early or use it as a tunnel.

use std::io;

use tidegate_wire::{
    bulk::BlobData,
    peer::{HttpRequest, HttpResponse},
};
use tokio::io::{AsyncRead, AsyncReadExt};
use ureq_proto::{
    BodyMode,
    client::{Call, RecvBodyResult, RecvResponseResult, SendRequestResult, state::RecvResponse},
    http::{Request, Uri},
};

pub(super) const SWITCHING_PROTOCOLS: u16 = 101;
/// The maximum number of bytes that are held of a response, which limits its head and each piece of its body.
const BUFFER_BYTES: usize = 64 << 10;

/// Returns the value of the first header called `name`, which must be in lower case. Returns `None` if there is none,
/// or its value is not UTF-8.
pub(super) fn header<'a>(headers: &'a [(String, BlobData)], name: &str) -> Option<&'a str> {
    str::from_utf8(&headers.iter().find(|(known, _)| known == name)?.1.0).ok()
}

/// Encodes the head of a request whose body has `length` bytes. The owner of the connection writes both, and may read
/// the response meanwhile.
pub(super) fn encode_head(
    head: &HttpRequest,
    port: u16,
    length: usize,
) -> io::Result<(Vec<u8>, AwaitedResponse)> {
    let HttpRequest { method, path_and_query, headers } = head;
    let host = format!("127.0.0.1:{port}");
    let uri = Uri::builder().scheme("http").authority(host.as_str()).path_and_query(path_and_query.as_str());
    let mut request = Request::builder().method(method.as_str()).uri(uri.build().map_err(unsendable)?);
    request = request.header("host", host);
    for (name, value) in headers {
        request = request.header(name, value.0.as_slice());
    }
    if length > 0 || !matches!(method.as_str(), "GET" | "HEAD") {
        request = request.header("content-length", length);
    }

    // The server decides which methods it has, and which of them take a body.
    let mut call = Call::new(request.body(()).map_err(unsendable)?).map_err(unsendable)?;
    call.allow_non_standard_methods(true);
    call.force_send_body();
    let mut call = call.proceed();
    let mut bytes = Vec::new();
    let longest = headers.iter().map(|(name, value)| name.len() + value.0.len()).max().unwrap_or_default();
    let mut lines = vec![0; method.len() + path_and_query.len() + longest + 256];
    while !call.can_proceed() {
        let count = call.write(&mut lines).map_err(unsendable)?;
        bytes.extend_from_slice(&lines[..count]);
    }

    let call = match call.proceed().map_err(unsendable)? {
        Some(SendRequestResult::RecvResponse(call)) => Some(call),
        Some(SendRequestResult::SendBody(mut call)) => {
            call.consume_direct_write(length).map_err(unsendable)?;
            call.proceed()
        }
        Some(SendRequestResult::Await100(_)) | None => None,
    };
    Ok((bytes, AwaitedResponse(call.ok_or_else(|| unsendable("it has the header `Expect`"))?)))
}

/// The response to a request, before any of it is read.
pub(super) struct AwaitedResponse(Call<RecvResponse>);

/// The body of a response, as far as it has not been read.
pub(super) struct UnreadBody {
    call: RecvResponseResult,
    mode: BodyMode,
    arrived: Vec<u8>,
}

fn unsendable(why: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, format!("the request cannot be passed on: {why}"))
}

fn malformed(what: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the server's answer is not HTTP/1: {what}"))
}

fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "the server has closed the connection")
}

/// Appends the server's next bytes to `arrived`. Returns `false` if it has closed the connection.
async fn read_more(from: &mut (impl AsyncRead + Unpin), arrived: &mut Vec<u8>) -> io::Result<bool> {
    let room = BUFFER_BYTES - arrived.len();
    if room == 0 {
        return Err(malformed("its headers are longer than 64 KiB"));
    }
    Ok(from.take(room as u64).read_buf(arrived).await? > 0)
}

impl AwaitedResponse {
    /// Reads the head of the final response, skipping interim responses.
    pub(super) async fn read_head(
        self,
        from: &mut (impl AsyncRead + Unpin),
    ) -> io::Result<(HttpResponse, UnreadBody)> {
        let AwaitedResponse(mut call) = self;
        let mut arrived = Vec::with_capacity(BUFFER_BYTES);
        let response = loop {
            let (used, response) = call.try_response(&arrived, false).map_err(malformed)?;
            arrived.drain(..used);
            if let Some(response) = response {
                break response;
            }
            if used == 0 && !read_more(from, &mut arrived).await? {
                return Err(closed());
            }
        };

        let status = response.status().as_u16();
        let call = call.proceed().ok_or_else(|| malformed("its head is incomplete"))?;
        let mode = match &call {
            _ if status == SWITCHING_PROTOCOLS => BodyMode::CloseDelimited,
            RecvResponseResult::RecvBody(call) => call.body_mode(),
            RecvResponseResult::Redirect(_) | RecvResponseResult::Cleanup(_) => BodyMode::NoBody,
        };
        let headers = response.headers().iter();
        let headers = headers.map(|(name, value)| (name.to_string(), BlobData(value.as_bytes().to_vec())));
        Ok((HttpResponse { status, headers: headers.collect() }, UnreadBody { call, mode, arrived }))
    }
}

impl UnreadBody {
    /// Returns the next bytes of the body as soon as there are any, or `None` at its end.
    pub(super) async fn next_chunk(
        &mut self,
        from: &mut (impl AsyncRead + Unpin),
    ) -> io::Result<Option<Vec<u8>>> {
        if self.mode == BodyMode::CloseDelimited {
            let has_more = !self.arrived.is_empty() || read_more(from, &mut self.arrived).await?;
            return Ok(has_more.then(|| self.arrived.drain(..).as_slice().to_vec()));
        }
        let RecvResponseResult::RecvBody(call) = &mut self.call else { return Ok(None) };

        // Trailers are not passed on, so the last chunk ends the body.
        while !call.can_proceed() && !call.is_ended_chunked() {
            let mut chunk = vec![0; self.arrived.len()];
            let (used, count) = call.read(&self.arrived, &mut chunk).map_err(malformed)?;
            self.arrived.drain(..used);
            if count > 0 {
                chunk.truncate(count);
                return Ok(Some(chunk));
            }
            if used == 0 && !read_more(from, &mut self.arrived).await? {
                return Err(closed());
            }
        }
        Ok(None)
    }

    /// Returns `true` if the connection can be reused for another request. It cannot after a stream: a server may then
    /// close it silently, which would fail the next request.
    pub(super) fn keeps_connection(self) -> bool {
        let must_close = match self.call {
            RecvResponseResult::Cleanup(call) => call.must_close_connection(),
            RecvResponseResult::Redirect(call) => call.must_close_connection(),
            RecvResponseResult::RecvBody(call) => match call.proceed() {
                Some(RecvBodyResult::Cleanup(call)) => call.must_close_connection(),
                Some(RecvBodyResult::Redirect(call)) => call.must_close_connection(),
                None => true,
            },
        };
        !must_close && self.mode != BodyMode::Chunked && self.arrived.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncWriteExt, duplex};

    const CHUNKED: &str =
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: Chunked\r\n\r\n2;x=y\r\nab\r\nA\r\n0123\r\n6789\r\n0\r\n";

    fn build_request(method: &str, headers: &[(&str, &str)]) -> HttpRequest {
        let headers =
            headers.iter().map(|(name, value)| (name.to_string(), BlobData(value.as_bytes().to_vec())));
        HttpRequest {
            method: method.to_owned(),
            path_and_query: "/a?b=c".to_owned(),
            headers: headers.collect(),
        }
    }

    /// Returns the body, and whether the connection is kept. The answer arrives `step` bytes at a time.
    async fn read_in_steps(method: &str, response: &[u8], step: usize) -> io::Result<(Vec<u8>, bool)> {
        let (mut to, mut from) = duplex(step);
        let response = response.to_vec();
        tokio::spawn(async move { to.write_all(&response).await });

        let (_, awaited) = encode_head(&build_request(method, &[]), 80, 0)?;
        let (_, mut body) = awaited.read_head(&mut from).await?;
        let mut whole = Vec::new();
        while let Some(chunk) = body.next_chunk(&mut from).await? {
            whole.extend(chunk);
        }
        Ok((whole, body.keeps_connection()))
    }

    #[test]
    fn a_request_keeps_its_method_and_headers_and_states_its_length() {
        let long = "x".repeat(5000);
        let headers = [("a", long.as_str()), ("a", long.as_str())];
        for (method, length, stated) in [
            ("GET", 0, ""),
            ("GET", 7, "content-length: 7\r\n"),
            ("POST", 0, "content-length: 0\r\n"),
            ("PURGE", 7, "content-length: 7\r\n"),
        ] {
            let (bytes, _) = encode_head(&build_request(method, &headers), 80, length).unwrap();
            let expected = format!(
                "{method} /a?b=c HTTP/1.1\r\nhost: 127.0.0.1:80\r\na: {long}\r\na: {long}\r\n{stated}\r\n"
            );
            assert_eq!(String::from_utf8(bytes).unwrap(), expected);
        }
        assert!(encode_head(&build_request("GET", &[("a", "b\r\nc: d")]), 80, 0).is_err());
    }

    #[tokio::test]
    async fn each_http_body_framing_ends_at_the_right_byte() {
        for (method, response, body, is_kept) in [
            ("GET", CHUNKED, "ab0123\r\n6789", false),
            ("GET", "HTTP/1.1 103 Hints\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nab", "ab", true),
            ("GET", "HTTP/1.1 101 Switching Protocols\r\n\r\nframes", "frames", false),
            ("GET", "HTTP/1.1 307 Moved\r\nLocation: /b\r\nContent-Length: 2\r\n\r\nab", "ab", true),
            ("GET", "HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: Close\r\n\r\nab", "ab", false),
            ("GET", "HTTP/1.0 200 OK\r\nContent-Length: 2\r\n\r\nab", "ab", false),
            ("GET", "HTTP/1.1 200 OK\n\nabc", "abc", false),
            ("GET", "HTTP/1.1 204 No Content\r\n\r\n", "", true),
            ("HEAD", "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n", "", true),
        ] {
            for step in [1, 3, BUFFER_BYTES] {
                let read = read_in_steps(method, response.as_bytes(), step).await;
                assert_eq!(read.unwrap(), (body.into(), is_kept), "{response}");
            }
        }
        let overlong = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nabc";
        assert_eq!(read_in_steps("GET", overlong, BUFFER_BYTES).await.unwrap(), ("ab".into(), false));
    }

    #[tokio::test]
    async fn truncated_or_malformed_response_is_an_error() {
        for end in 0..CHUNKED.len() {
            assert!(read_in_steps("GET", &CHUNKED.as_bytes()[..end], 3).await.is_err(), "{end}");
        }
        let long = format!("HTTP/1.1 200 OK\r\nX: {}\r\n\r\n", "x".repeat(BUFFER_BYTES));
        let no_size = CHUNKED.replace("\nA", "\nZ");
        for response in ["SSH-2.0\r\n\r\n", "HTTP/1.1 200 OK\r\nContent-Length: -1\r\n\r\n", &no_size, &long]
        {
            let read = read_in_steps("GET", response.as_bytes(), 1000).await;
            assert_eq!(read.unwrap_err().kind(), io::ErrorKind::InvalidData);
        }
    }
}
