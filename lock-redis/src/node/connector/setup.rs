//! The steps from an address to a connection that is ready for use.
//!
//! A connection for commands ([`Connector::connect`]) goes through four:
//!
//! 1. Dial: find the address, connect and log in.
//! 2. Verify: read `INFO`, and let the resolver check that this is the right server.
//! 3. Admit: check the server's settings, and choose the scripts that it can run.
//! 4. Enter the epoch: reclaim this process's leases, if the server may have lost them.
//!
//! A subscription ([`Connector::listen`]) needs only the first two. After a data loss, a holder
//! must complete all four before the quarantine ends. Leasehold guarantees that only for a *prompt*
//! server, which responds within [`PROMPT_ROUND_TRIP`].

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use leasehold::{Error, Result, Timestamp};
use leasehold_net::PROBE_DELAY;
use tokio::sync::mpsc;

use super::{
    Connector, Dialed, Inner, Purpose,
    redial::{OnTimeout, Redial},
};
use crate::{
    connection::{Connection, Messages, Moved, Socket},
    error,
    info::ServerInfo,
    node::{link::Link, send_queue::SendQueue},
    timing::PROMPT_ROUND_TRIP,
};

/// The usual upper bound on the time until a majority of Sentinels names a new primary.
const CONFIRMATION_TIME: Duration = Duration::from_secs(3);

/// How to dial a server that does not respond at once.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Dialing {
    Once,
    /// While the dial hangs, start further ones as [`Redial`] decides.
    WithRedials,
}

impl Connector {
    /// Makes a connection for commands.
    pub(crate) fn connect(&self, dialing: Dialing) -> BoxFuture<'_, Result<Link>> {
        self.connect_observed(dialing, &|_timeout| {}, |_loading_link| {})
    }

    /// Like [`connect`](Self::connect), with two callbacks:
    ///
    /// - `on_timeout` receives each timeout after which the dials continue.
    /// - `on_slow_loading` receives the connection if the server is slowly loading its data. This
    ///   attempt then fails, and the next one [waits](Self::should_await_loading) on it first.
    pub(in crate::node) fn connect_observed<'a>(
        &'a self,
        dialing: Dialing,
        on_timeout: OnTimeout<'a>,
        on_slow_loading: impl FnOnce(Link) + Send + 'a,
    ) -> BoxFuture<'a, Result<Link>> {
        Box::pin(async move {
            let Inner { dialer, resolver, admission, script_path, server } = &*self.0;

            // Dial.
            let began = dialer.real_time.now();
            let Dialed { address, moved, socket } = match dialing {
                Dialing::Once => self.dial(Purpose::Commands).await?,
                Dialing::WithRedials => {
                    Redial::new(self, Purpose::Commands, on_timeout).run().await?
                }
            };
            let dial_time = dialer.real_time.now().since(began);
            // Locks depend on this connection, so a stall must be counted as a failed attempt.
            socket.commands.detector().count_stalls();

            // Verify.
            let info = self.verify(&socket).await?;
            let in_cluster = resolver.shard().is_some();
            if info.is_cluster_node() && !in_cluster {
                return Err(error::node_of_a_cluster());
            }

            // Admit.
            let ended = socket.ended(moved);
            let keyspace = server.keyspace.lock().clone();
            let connection_with = |scripts| {
                Connection::new(
                    socket.clone(),
                    address.clone(),
                    ended.clone(),
                    scripts,
                    in_cluster.then(|| keyspace.clone()),
                    &dialer.runtime,
                )
            };
            let admitted = admission.admit(&info, &keyspace, connection_with).boxed().await?;
            let queue = SendQueue::start(&admitted, server, *script_path, dialer);
            let link = Link::new(admitted, queue, Arc::clone(server));

            // Enter the epoch. No operation gets the connection before this has succeeded.
            if let Err(error) = self.enter_epoch_with_retries(&link, &info).boxed().await {
                if self.should_await_loading(&link, &info, &error, dial_time) {
                    server.is_loading.store(true, Ordering::Relaxed);
                    on_slow_loading(link);
                }
                return Err(error);
            }

            server.is_loading.store(false, Ordering::Relaxed);
            link.commands().detector().note_established();
            Ok(link)
        })
    }

    /// Makes a connection that subscribes to these channels, and returns when the server has
    /// confirmed them. The connection is useful until its messages end or the server moves.
    ///
    /// `on_timeout` is `None` for the first connection, which dials once. A reconnection may keep a
    /// slow TLS handshake beyond the `connection_timeout`, and reports each timeout to it.
    pub(crate) async fn listen(
        &self,
        channels: &[String],
        on_timeout: Option<OnTimeout<'_>>,
    ) -> Result<(Socket, Messages, Moved)> {
        let (sender, messages) = mpsc::unbounded_channel();
        let purpose = Purpose::Subscription(sender);
        let Dialed { moved, socket, .. } = match on_timeout {
            Some(on_timeout) if self.dialer().keeps_slow_handshake() => {
                Redial::new(self, purpose, on_timeout).run().await?
            }
            _ => self.dial(purpose).await?,
        };

        self.verify(&socket).await?;
        socket.commands.subscribe(channels).await.map_err(error::connecting)?;
        socket.commands.detector().note_established();
        Ok((socket, messages, moved))
    }

    /// Reads the server's `INFO`, and fails if the resolver expects another server or role.
    async fn verify(&self, socket: &Socket) -> Result<ServerInfo> {
        let info = self.0.dialer.set_name_and_read_info(socket).await?;
        self.0.resolver.verify(&socket.commands, &info, self.is_holder()).await?;
        Ok(info)
    }

    /// Lets a new connection enter its server's epoch. On a newly promoted primary, that fails
    /// until most Sentinels name the server. The retries use the same connection, to spare the
    /// server further handshakes.
    async fn enter_epoch_with_retries(&self, link: &Link, info: &ServerInfo) -> Result<()> {
        let runtime = self.runtime();
        let until = runtime.now() + CONFIRMATION_TIME;
        // A new connection relies on no earlier heartbeat, so it ignores those of any time.
        let ignore_heartbeats_until = Timestamp::MAX;
        loop {
            let unconfirmed = match link.enter_epoch(info, ignore_heartbeats_until).await {
                Err(error) if error.code() == Some(error::UNCONFIRMED) => error,
                result => return result,
            };

            runtime.sleep(PROMPT_ROUND_TRIP).await;
            // If the primary has moved again, this ends the connection.
            self.find_server().await?;
            if link.has_ended() || runtime.now() >= until {
                return Err(unconfirmed);
            }
        }
    }

    /// Whether the next attempt should wait on `link` until the server has loaded its data, given
    /// the `error` of this attempt. That is only for a server that is not prompt.
    fn should_await_loading(
        &self,
        link: &Link,
        info: &ServerInfo,
        error: &Error,
        dial_time: Duration,
    ) -> bool {
        let is_loading_slowly = link.is_loading_slowly()
            || (error::is_loading(error) && self.is_busy_with_handshakes(link, dial_time));
        // Waiting only saves TLS handshakes, and a replica grants no lock afterwards.
        is_loading_slowly && self.dialer().is_tls() && !info.is_replica()
    }

    /// Whether the handshakes of many clients seem to delay the server. A loading server responds
    /// in bursts, so its `LOADING` error can be prompt even then. A slow dial alone may be due to a
    /// proxy, so some response must have been slow too.
    fn is_busy_with_handshakes(&self, link: &Link, dial_time: Duration) -> bool {
        self.dialer().keeps_slow_handshake()
            && dial_time > PROBE_DELAY
            && link.commands().detector().max_latency() > PROMPT_ROUND_TRIP
    }
}
