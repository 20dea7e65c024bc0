//! The machine of a client, as its backend sees it.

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
    network::Host,
    process::ConnectionId,
    site::Site,
    tcp::{Direction, Purpose},
};

/// After this time, a kernel first repeats a request to connect. It then doubles the time.
const RETRANSMISSION: Duration = Duration::from_secs(1);

/// The kernel gives a knock up after this time. The backend has done so long before.
const KNOCK_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct ClientMachine {
    pub(super) site: Arc<Mutex<Site>>,
    pub(super) client: u32,
    pub(super) process: Holder,
    /// Whether its backend has reported a broken invariant.
    pub(super) is_broken: AtomicBool,
}

impl ClientMachine {
    fn open(
        &self,
        name: &str,
        purpose: Purpose,
        idle: Duration,
        unacknowledged: Duration,
    ) -> BoxFuture<'static, io::Result<Socket>> {
        let (site, client) = (Arc::clone(&self.site), self.client);
        let (host, clock) = {
            let mut site = site.lock();
            (site.resolve(client, name), site.truth.clone())
        };
        Box::pin(async move {
            let host = host.ok_or(io::ErrorKind::NotFound)?;
            let (began, mut repeated) = (clock.now(), Duration::ZERO);
            while !site.lock().network.connects(Host::Client(client), host) {
                // The kernel repeats by itself. A wake-up would count as an answer of the server.
                poll_fn(|context| site.lock().poll_connects(client, host, context.waker())).await;
                while began + repeated < clock.now() {
                    repeated = repeated * 2 + RETRANSMISSION;
                }
                clock.sleep_until(began + repeated).await;
            }
            let round_trip = site.lock().network.delay(client) * 2;
            clock.sleep_until(clock.now() + round_trip).await;
            if !site.lock().unit(host).is_up {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            let id = site.lock().open(client, host, purpose, idle, unacknowledged + round_trip);
            Ok(Box::pin(Stream { site, id }) as Socket)
        })
    }
}

impl Machine for ClientMachine {
    fn connect(
        &self,
        name: &str,
        _port: u16,
        idle: Duration,
        unacknowledged: Duration,
    ) -> BoxFuture<'static, io::Result<Socket>> {
        self.open(name, Purpose::Commands, idle, unacknowledged)
    }

    fn connect_to_knock(&self, name: &str, _port: u16) -> BoxFuture<'static, io::Result<Socket>> {
        self.open(name, Purpose::Knock, KNOCK_TIMEOUT, KNOCK_TIMEOUT)
    }

    fn process(&self) -> Holder {
        self.process.clone()
    }

    fn report_broken(&self, invariant: &str) {
        // Each later step finds the same state. During a panic, a second one would abort.
        assert!(
            self.is_broken.swap(true, Relaxed) || std::thread::panicking(),
            "the Redis backend of client {} has broken its invariant {invariant}",
            self.client
        );
    }
}

/// The client's end of a connection.
struct Stream {
    site: Arc<Mutex<Site>>,
    id: ConnectionId,
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut site = self.site.lock();
        let connection = site.connections.get_mut(&self.id).ok_or(io::ErrorKind::NotConnected)?;
        if connection.replies.is_empty() {
            connection.reader = Some(context.waker().clone());
            return connection.ended.map_or(Poll::Pending, |why| Poll::Ready(Err(why.into())));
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
        let mut site = self.site.lock();
        site.connections.get(&self.id).and_then(|it| it.ended).map_or(Ok(()), Err)?;
        site.send(self.id, Direction::ToServer, Some(bytes.to_vec()));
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
        let mut site = self.site.lock();
        let Some(connection) = site.connections.get_mut(&self.id) else { return };
        connection.reader = None;
        if connection.ended.replace(io::ErrorKind::NotConnected).is_none() {
            site.send(self.id, Direction::ToServer, None);
        }
    }
}
