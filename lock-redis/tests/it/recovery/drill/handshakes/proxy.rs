//! A TCP proxy in front of a TLS server, which can delay or drop handshakes and knocks.

use std::{
    future::pending,
    io,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    sync::{Notify, Semaphore, watch},
};

use crate::support::runtime;

/// A connection that begins with fewer bytes is a knock.
const MIN_CLIENT_HELLO_LEN: usize = 100;

/// What the proxy does with a knock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Knocks {
    /// The proxy is transparent, so a new route looks like a changed DNS record.
    Forwarded,
    Ignored,
    /// The proxy closes the connection itself, as an SNI router does.
    Rejected,
}

/// How the server appears to a new connection.
#[derive(Clone, Copy, Debug)]
pub(super) enum Upstream {
    Prompt,
    Silent,
    /// Each response is delayed by this time.
    Slow(Duration),
    /// As `Slow`, but successive connections alternate between these delays.
    Uneven([Duration; 2]),
    /// This many responses of each connection are delayed by this time, and the rest are prompt.
    SlowAtFirst(usize, Duration),
    /// The first response to a handshake is delayed by this time. Nothing else gets a response.
    SlowThenSilent(Duration),
    /// Each handshake takes this time, even if its client has left. As in Redis 7.0, new
    /// connections are served one by one, and open connections wait until none is left.
    CostlyHandshakes(Duration),
}

pub(super) struct Proxy {
    pub(super) port: u16,
    knocks: Knocks,
    route: Mutex<(u16, Upstream)>,
    connections: AtomicUsize,
    handshakes: AtomicUsize,
    /// The number of new connections that are waiting for `server_thread`, or have it.
    backlog: watch::Sender<usize>,
    server_thread: Semaphore,
    disconnect: Notify,
}

impl Proxy {
    pub(super) async fn start(server_port: u16, knocks: Knocks) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = Arc::new(Self {
            port: listener.local_addr().unwrap().port(),
            knocks,
            route: Mutex::new((server_port, Upstream::Prompt)),
            connections: AtomicUsize::new(0),
            handshakes: AtomicUsize::new(0),
            backlog: watch::Sender::new(0),
            server_thread: Semaphore::new(1),
            disconnect: Notify::new(),
        });

        tokio::spawn(Arc::clone(&proxy).accept(listener));
        proxy
    }

    /// Routes new connections, and resets the counts. Open connections are unaffected.
    pub(super) fn route(&self, server_port: u16, upstream: Upstream) {
        *self.route.lock().unwrap() = (server_port, upstream);
        self.connections.store(0, SeqCst);
        self.handshakes.store(0, SeqCst);
    }

    /// Closes all open connections.
    pub(super) fn disconnect(&self) {
        self.disconnect.notify_waiters();
    }

    /// The number of handshakes that clients have begun on the current route.
    pub(super) fn handshakes(&self) -> usize {
        self.handshakes.load(SeqCst)
    }

    async fn accept(self: Arc<Self>, listener: TcpListener) {
        while let Ok((client, _)) = listener.accept().await {
            let proxy = Arc::clone(&self);
            tokio::spawn(async move {
                tokio::select! {
                    _closed = proxy.serve(client) => {}
                    () = proxy.disconnect.notified() => {}
                }
            });
        }
    }

    async fn serve(&self, mut client: TcpStream) -> io::Result<()> {
        let mut first = Vec::with_capacity(4_096);
        client.read_buf(&mut first).await?;
        let is_knock = first.len() < MIN_CLIENT_HELLO_LEN;
        match self.knocks {
            Knocks::Ignored if is_knock => return pending().await,
            Knocks::Rejected if is_knock => return Ok(()),
            _ => {}
        }

        let (port, mut upstream) = *self.route.lock().unwrap();
        let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
        self.handshakes.fetch_add((!is_knock).into(), SeqCst);
        match upstream {
            Upstream::Silent => return pending().await,
            Upstream::Uneven(delays) => {
                upstream = Upstream::Slow(delays[self.connections.fetch_add(1, SeqCst) % 2]);
            }
            Upstream::SlowThenSilent(_) if is_knock => return pending().await,
            Upstream::CostlyHandshakes(_) if is_knock => self.occupy_server(Duration::ZERO).await,
            Upstream::CostlyHandshakes(cost) => self.occupy_server(cost).await,
            _ => {}
        }

        server.write_all(&first).await?;
        self.forward(client, server, upstream).await
    }

    async fn occupy_server(&self, cost: Duration) {
        self.backlog.send_modify(|backlog| *backlog += 1);
        let _permit = self.server_thread.acquire().await.unwrap();
        runtime().sleep(cost).await;
        self.backlog.send_modify(|backlog| *backlog -= 1);
    }

    async fn forward(
        &self,
        mut client: TcpStream,
        mut server: TcpStream,
        upstream: Upstream,
    ) -> io::Result<()> {
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let (mut from_client, mut to_client) = client.split();
        let (mut from_server, mut to_server) = server.split();

        let requests = async {
            if matches!(upstream, Upstream::SlowThenSilent(_)) {
                return pending().await;
            }
            let mut buffer = vec![0; 65_536];
            while let len @ 1.. = from_client.read(&mut buffer).await? {
                self.backlog.subscribe().wait_for(|backlog| *backlog == 0).await.unwrap();
                to_server.write_all(&buffer[..len]).await?;
            }
            Ok(())
        };
        let responses = async {
            let mut buffer = vec![0; 65_536];
            let mut count = 0;
            while from_server.peek(&mut buffer).await? > 0 {
                count += 1;
                match upstream {
                    Upstream::SlowAtFirst(responses, _) if count > responses => {}
                    Upstream::Slow(delay)
                    | Upstream::SlowAtFirst(_, delay)
                    | Upstream::SlowThenSilent(delay) => runtime().sleep(delay).await,
                    _ => {}
                }
                let len = from_server.read(&mut buffer).await?;
                to_client.write_all(&buffer[..len]).await?;
            }
            Ok(())
        };

        tokio::select! {
            closed = requests => closed,
            closed = responses => closed,
        }
    }
}
