//! Reads the process id that the other end of a connection has reported at the login.
//!
//! `Link::detect_pooler` uses it: a server reports the id of the client's session, while a pooler
//! invents one. The driver has no getter for the id, but includes it in a cancel request. So this
//! module has the driver write such a request into memory, and parses it.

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

    // The request consists of 32-bit fields. With TLS, those of the request for TLS precede them.
    let (fields, _) = written.as_chunks();
    let code_index = fields.iter().position(|field| *field == CANCEL_REQUEST_CODE)?;
    let process_id = fields.get(code_index + 1)?;
    Some(i32::from_be_bytes(*process_id))
}

/// A stream that records what is written to it. The driver reads from it only after it has asked
/// for TLS, and then gets `S`, with which a server agrees.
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
