//! The simulated sockets through which a client's Redis backend connects.

use std::{
    future::poll_fn,
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll},
    time::Duration,
};

use futures::future::BoxFuture;
use leasehold::{__internal::Mutex, Clock as _, Holder};
use leasehold_redis::__internal::{Machine, Socket};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{
    datacenter::Datacenter,
    network::Host,
    process::ConnectionId,
    tcp::{Direction, Purpose},
};

/// The initial SYN retransmission timeout, which doubles with each attempt.
const SYN_TIMEOUT: Duration = Duration::from_secs(1);

/// The TCP timeout of a knock (see [`Purpose::Knock`]). The backend gives up long before.
const KNOCK_TIMEOUT: Duration = Duration::from_secs(60);

/// The operating system of one client process, as its backend sees it.
pub(super) struct ClientMachine {
    pub(super) datacenter: Arc<Mutex<Datacenter>>,
    pub(super) client: u32,
    pub(super) process: Holder,
    /// Whether its backend has reported a broken invariant.
    pub(super) is_broken: AtomicBool,
}

impl ClientMachine {
    /// Resolves `name` and performs the TCP handshake.
    fn open(
        &self,
        name: &str,
        purpose: Purpose,
        keepalive: Duration,
        user_timeout: Duration,
    ) -> BoxFuture<'static, io::Result<Socket>> {
        let datacenter = Arc::clone(&self.datacenter);
        let client = self.client;
        let (host, clock) = {
            let mut datacenter = datacenter.lock();
            (datacenter.resolve(client, name), datacenter.true_clock.clone())
        };

        Box::pin(async move {
            let host = host.ok_or(io::ErrorKind::NotFound)?;

            let began = clock.now();
            let mut retransmit_after = Duration::ZERO;
            while !datacenter.lock().network.is_connected(Host::Client(client), host) {
                // Retransmissions must not wake the task: the backend would take that for a
                // response. So wait for connectivity, and then for the next retransmission.
                poll_fn(|context| datacenter.lock().poll_reachable(client, host, context.waker()))
                    .await;
                while began + retransmit_after < clock.now() {
                    retransmit_after = retransmit_after * 2 + SYN_TIMEOUT;
                }
                clock.sleep_until(began + retransmit_after).await;
            }

            let round_trip = datacenter.lock().network.random_latency(client) * 2;
            clock.sleep_until(clock.now() + round_trip).await;
            if !datacenter.lock().state(host).is_up {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }

            let id =
                datacenter.lock().open(client, host, purpose, keepalive, user_timeout + round_trip);
            Ok(Box::pin(Stream { datacenter, id }) as Socket)
        })
    }
}

impl Machine for ClientMachine {
    fn connect(
        &self,
        name: &str,
        _port: u16,
        keepalive: Duration,
        user_timeout: Duration,
    ) -> BoxFuture<'static, io::Result<Socket>> {
        self.open(name, Purpose::Commands, keepalive, user_timeout)
    }

    fn connect_to_knock(&self, name: &str, _port: u16) -> BoxFuture<'static, io::Result<Socket>> {
        self.open(name, Purpose::Knock, KNOCK_TIMEOUT, KNOCK_TIMEOUT)
    }

    fn process(&self) -> Holder {
        self.process.clone()
    }

    fn report_broken(&self, invariant: &str) {
        // Panic only once: every later step finds the same state, and a nested panic would abort.
        assert!(
            self.is_broken.swap(true, Relaxed) || std::thread::panicking(),
            "the Redis backend of client {} has broken its invariant {invariant}",
            self.client
        );
    }
}

/// The client's end of a connection.
struct Stream {
    datacenter: Arc<Mutex<Datacenter>>,
    id: ConnectionId,
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut datacenter = self.datacenter.lock();
        let connection =
            datacenter.connections.get_mut(&self.id).ok_or(io::ErrorKind::NotConnected)?;
        if connection.replies.is_empty() {
            connection.reader = Some(context.waker().clone());
            return connection.ended.map_or(Poll::Pending, |kind| Poll::Ready(Err(kind.into())));
        }

        let length = connection.replies.len().min(buffer.remaining());
        buffer.put_slice(connection.replies.drain(..length).as_slice());
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut datacenter = self.datacenter.lock();
        if let Some(kind) =
            datacenter.connections.get(&self.id).and_then(|connection| connection.ended)
        {
            return Poll::Ready(Err(kind.into()));
        }

        datacenter.send(self.id, Direction::ToServer, Some(bytes.to_vec()));
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        let mut datacenter = self.datacenter.lock();
        let Some(connection) = datacenter.connections.get_mut(&self.id) else { return };
        connection.reader = None;
        if connection.ended.replace(io::ErrorKind::NotConnected).is_none() {
            datacenter.send(self.id, Direction::ToServer, None);
        }
    }
}
