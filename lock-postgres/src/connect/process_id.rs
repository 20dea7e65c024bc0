//! Reads the process id that the other end of a connection has reported at the login.
//!
//! A server reports that of the session. A pooler invents one, since its client has no fixed
//! session. The driver reveals the id only in a cancel request, so one is written into memory.

use std::{
    convert::Infallible,
    future::{Ready, ready},
    io,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::{
    Client,
    tls::{ChannelBinding, TlsConnect, TlsStream},
};

/// In a cancel request, the process id follows this number.
const CANCEL_REQUEST_CODE: [u8; 4] = 80_877_102_i32.to_be_bytes();

/// The process id that was reported to this client. Nothing is sent to the server.
pub(super) async fn reported_to(client: &Client) -> Option<i32> {
    let mut written = Vec::new();
    client.cancel_token().cancel_query_raw(Recorder(&mut written), NoHandshake).await.ok()?;

    let (fields, _) = written.as_chunks();
    let id = fields.iter().skip_while(|field| **field != CANCEL_REQUEST_CODE).nth(1)?;
    Some(i32::from_be_bytes(*id))
}

/// A stream that records what is written to it. It replies `S` to the request for TLS.
struct Recorder<'a>(&'a mut Vec<u8>);

/// A TLS connector that returns the stream unchanged, so that the request stays readable.
struct NoHandshake;

impl<'a> TlsConnect<Recorder<'a>> for NoHandshake {
    type Stream = Recorder<'a>;
    type Error = Infallible;
    type Future = Ready<Result<Recorder<'a>, Infallible>>;

    fn connect(self, stream: Recorder<'a>) -> Self::Future {
        ready(Ok(stream))
    }
}

impl TlsStream for Recorder<'_> {
    fn channel_binding(&self) -> ChannelBinding {
        ChannelBinding::none()
    }
}

impl AsyncRead for Recorder<'_> {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        buffer.put_slice(b"S");
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Recorder<'_> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.0.extend_from_slice(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
