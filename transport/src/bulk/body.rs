//! Reads and writes the raw bytes of a body, never going past the body's announced length.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use quinn::{RecvStream, SendStream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A writer for the bytes of one body. Shutting the writer down fails while bytes remain to be written, and leaves the
/// underlying stream open.
#[derive(Debug)]
pub struct BodyWriter<'a> {
    stream: &'a mut SendStream,
    left: u64,
}

impl<'a> BodyWriter<'a> {
    pub(super) fn new(stream: &'a mut SendStream, left: u64) -> Self {
        Self { stream, left }
    }

    /// Returns the number of bytes that remain to be written.
    pub fn left(&self) -> u64 {
        self.left
    }
}

impl AsyncWrite for BodyWriter<'_> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if bytes.len() as u64 > self.left {
            let error = format!(
                "{} bytes more than the announced length of the body",
                bytes.len() as u64 - self.left
            );
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidInput, error)));
        }
        let written = std::task::ready!(Pin::new(&mut *self.stream).poll_write(cx, bytes))?;
        self.left -= written as u64;
        Poll::Ready(Ok(written))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(match self.left {
            0 => Ok(()),
            left => Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                format!("{left} bytes of the body are missing"),
            )),
        })
    }
}

/// A reader for the bytes of one body, which reports end of file at the end of the body. If the peer stops early,
/// reading fails with an error instead.
#[derive(Debug)]
pub struct BodyReader<'a> {
    stream: &'a mut RecvStream,
    left: u64,
}

impl<'a> BodyReader<'a> {
    pub(super) fn new(stream: &'a mut RecvStream, left: u64) -> Self {
        Self { stream, left }
    }

    /// Returns the number of bytes that remain to be read. Before the first read, this is the length of the body.
    pub fn len(&self) -> u64 {
        self.left
    }

    /// Returns `true` if the whole body has been read.
    pub fn is_empty(&self) -> bool {
        self.left == 0
    }
}

impl AsyncRead for BodyReader<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let wanted = usize::try_from(self.left).unwrap_or(usize::MAX).min(into.remaining());
        if wanted == 0 {
            return Poll::Ready(Ok(()));
        }
        let mut part = ReadBuf::new(into.initialize_unfilled_to(wanted));
        std::task::ready!(AsyncRead::poll_read(Pin::new(&mut *self.stream), cx, &mut part))?;
        let count = part.filled().len();
        if count == 0 {
            let error = format!("the peer stopped {} bytes before the end of the body", self.left);
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::UnexpectedEof, error)));
        }
        into.advance(count);
        self.left -= count as u64;
        Poll::Ready(Ok(()))
    }
}
