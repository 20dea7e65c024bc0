//! Queries the nodes of a Cluster for its topology, with as few handshakes as possible.
//!
//! While a primary is down, each process queries several nodes twice a second. On new connections,
//! the handshakes of a fleet would stall the healthy nodes. So a query prefers, in this order:
//!
//! 1. The connection for locks, if the node is a connected primary.
//! 2. A [`DiscoveryConnection`] that an earlier query has left open.
//! 3. A new connection. It is preceded by a *knock*: a few bytes without a handshake, whose
//!    reaction time shows whether the node is silent or busy.

use std::{future::ready, time::Duration};

use futures::{
    FutureExt as _, Stream, StreamExt as _, future::select_ok, stream::FuturesUnordered,
};
use leasehold::{__internal::timeout, Result, observe};
use leasehold_net::{DIAL_INTERVAL, PROMPT_REACTION};
use redis::ConnectionAddr;

use super::{
    cluster::{Cluster, DiscoveryConnection},
    fan_out::FanOut,
    report::Report,
};
use crate::{
    connection::{Commands, Socket},
    error::unavailable,
    node::Link,
    timing::PROMPT_ROUND_TRIP,
};

/// How long existing connections get to respond before any node is sent a knock.
const HEAD_START: Duration = PROMPT_ROUND_TRIP.saturating_mul(2);

/// How long a discovery connection is kept. After that, its address may lead to another node.
const DISCOVERY_CONNECTION_LIFETIME: Duration = Duration::from_secs(10);

/// How many response timeouts a query may take. A knock and a new connection need several round
/// trips, which may all be slow.
const RESPONSE_TIMEOUTS_PER_QUERY: u32 = 11;

/// Of a primary's connections for locks (its *lanes*), the one that queries use.
const FIRST_LANE: usize = 0;

impl Cluster {
    /// Queries one node, on a new connection that is not kept.
    pub(super) async fn query_once(&self, address: &ConnectionAddr) -> Result<Report> {
        let socket = self.dialer.open(address, None).await?;
        self.query_on(&socket.commands, address).await
    }

    /// The reports of those nodes that respond, as they arrive.
    pub(super) fn query_all<'a>(
        &'a self,
        addresses: &'a [ConnectionAddr],
    ) -> FanOut<'a, impl Stream<Item = Report> + Unpin + Send + 'a> {
        self.expire_discovery_connections();
        let queries: FuturesUnordered<_> = addresses
            .iter()
            .map(|address| self.query_reusing_connection(address).boxed())
            .collect();
        let reports = queries.filter_map(|result| ready(log_failure(result)));

        let response_timeout = self.config.response_timeout.get();
        let max_wait = HEAD_START + DIAL_INTERVAL + response_timeout * RESPONSE_TIMEOUTS_PER_QUERY;
        FanOut::new(reports, self.runtime(), response_timeout, max_wait)
    }

    /// Queries one node, and opens a new connection only if the existing one is missing or late.
    async fn query_reusing_connection(&self, address: &ConnectionAddr) -> Result<Report> {
        // A connection for locks reconnects by itself, so it needs no fallback.
        if let Some(link) = self.link_to(address) {
            return self.query_on(link.commands(), address).await;
        }

        let existing = self.discovery_connection_to(address);
        let mut attempts = Vec::new();
        if let Some(socket) = &existing {
            attempts.push(self.query_on(&socket.commands, address).boxed());
        }
        attempts.push(self.query_on_new_connection(address).boxed());

        let (report, _slower) = select_ok(attempts).await?;
        Ok(report)
    }

    /// Waits for the head start, knocks, and then connects. The caller usually gets a useful report
    /// from another connection meanwhile, and drops this future before any handshake.
    async fn query_on_new_connection(&self, address: &ConnectionAddr) -> Result<Report> {
        self.runtime().sleep(HEAD_START).await;

        // The kernel retransmits a lost packet with exponential backoff, which can take long. So
        // the knock gets no more time than a connection attempt.
        let limit = self.dialer.connection_timeout.get();
        let reaction = timeout(self.runtime().clock(), limit, self.dialer.knock(address)).await;
        let reaction = reaction.ok_or_else(|| unavailable("the node answers no knock"))?;
        if reaction > PROMPT_REACTION + self.dialer.knock_allowance {
            // The node is busy, so connect to it only if no other node has responded by then.
            self.runtime().sleep(DIAL_INTERVAL).await;
        }

        let socket = self.dialer.open(address, None).await?;
        self.keep_discovery_connection(address.clone(), socket.clone());
        self.query_on(&socket.commands, address).await
    }

    /// The connection for locks to the primary at this address, if there is one.
    pub(super) fn link_to(&self, address: &ConnectionAddr) -> Option<Link> {
        let mut links = self.nodes().into_iter().filter_map(|node| node.try_link(FIRST_LANE));
        links.find(|link| link.address() == address)
    }

    fn discovery_connection_to(&self, address: &ConnectionAddr) -> Option<Socket> {
        let state = self.state.lock();
        let connection =
            state.discovery_connections.iter().find(|connection| connection.address == *address)?;
        Some(connection.socket.clone())
    }

    fn keep_discovery_connection(&self, address: ConnectionAddr, socket: Socket) {
        let until = self.runtime().now() + DISCOVERY_CONNECTION_LIFETIME;
        let discovery_connections = &mut self.state.lock().discovery_connections;
        discovery_connections.retain(|earlier| earlier.address != address);
        discovery_connections.push(DiscoveryConnection { address, socket, until });
    }

    /// Closes the discovery connections that have reached their lifetime.
    pub(super) fn expire_discovery_connections(&self) {
        let now = self.runtime().now();
        self.state.lock().discovery_connections.retain(|connection| now < connection.until);
    }

    async fn query_on(&self, commands: &Commands, address: &ConnectionAddr) -> Result<Report> {
        Report::query(commands, address, &self.config.address_map).boxed().await
    }
}

/// Returns the report, or logs why there is none.
fn log_failure(result: Result<Report>) -> Option<Report> {
    result.inspect_err(|error| observe::debug!(%error, "a Cluster node does not answer")).ok()
}
