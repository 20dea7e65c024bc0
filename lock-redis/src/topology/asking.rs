//! Queries the nodes of a Cluster for its topology, with as few handshakes as possible.
//!
//! While a primary is down, each process queries several nodes twice a second. On new connections,
//! the handshakes of a fleet would stall the healthy nodes.

use std::{future::ready, time::Duration};

use futures::{
    FutureExt as _, Stream, StreamExt as _, future::select_ok, stream::FuturesUnordered,
};
use leasehold::{__internal::timeout, Error, Result, observe};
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

/// How long a discovery connection is kept. Its address may lead to another node by then.
const DISCOVERY_CONNECTION_LIFETIME: Duration = Duration::from_secs(10);

impl Cluster {
    /// Queries one node, on a new connection that is not kept.
    pub(super) async fn query_once(&self, at: &ConnectionAddr) -> Result<Report> {
        let socket = self.dialer.open(at, None).await?;
        self.query_on(&socket.commands, at).await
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
        let reports = queries.filter_map(|report| {
            let failed = |error: &Error| observe::debug!(%error, "a Cluster node does not answer");
            ready(report.inspect_err(failed).ok())
        });

        // A knock and a new connection take three or four round trips, which may all be slow.
        let timeout = self.config.response_timeout.get();
        FanOut::new(reports, self.runtime(), timeout, HEAD_START + DIAL_INTERVAL + timeout * 11)
    }

    /// Queries a primary on its lane, which reconnects by itself. Any other node is queried on its
    /// discovery connection, or on a new one if that is missing or late. The first useful report
    /// ends a discovery, usually within the head start.
    async fn query_reusing_connection(&self, at: &ConnectionAddr) -> Result<Report> {
        if let Some(link) = self.link_to(at) {
            return self.query_on(link.commands(), at).await;
        }

        let connection = self.discovery_connection_to(at);
        let on_existing =
            connection.iter().map(|socket| self.query_on(&socket.commands, at).boxed());
        let on_new = self.query_on_new_connection(at).boxed();
        let (report, _slower) = select_ok(on_existing.chain([on_new])).await?;
        Ok(report)
    }

    async fn query_on_new_connection(&self, at: &ConnectionAddr) -> Result<Report> {
        self.runtime().sleep(HEAD_START).await;

        // The kernel retransmits a lost knock with exponential backoff, so it gets no more time
        // than a connection attempt.
        let limit = self.dialer.connection_timeout.get();
        let reaction = timeout(self.runtime().clock(), limit, self.dialer.knock(at)).await;
        let reaction = reaction.ok_or_else(|| unavailable("the node answers no knock"))?;
        if reaction > PROMPT_REACTION + self.dialer.knock_allowance {
            // The node is busy, so connect to it only if no other node has responded by then.
            self.runtime().sleep(DIAL_INTERVAL).await;
        }

        let socket = self.dialer.open(at, None).await?;
        self.keep_discovery_connection(at.clone(), socket.clone());
        self.query_on(&socket.commands, at).await
    }

    /// The connection for locks to the primary at this address, if there is one.
    pub(super) fn link_to(&self, at: &ConnectionAddr) -> Option<Link> {
        let mut links = self.nodes().into_iter().filter_map(|node| node.try_link(0));
        links.find(|link| link.address() == at)
    }

    fn discovery_connection_to(&self, at: &ConnectionAddr) -> Option<Socket> {
        let state = self.state.lock();
        let connection =
            state.discovery_connections.iter().find(|connection| connection.address == *at)?;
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

    async fn query_on(&self, commands: &Commands, at: &ConnectionAddr) -> Result<Report> {
        Report::query(commands, at, &self.config.address_map).boxed().await
    }
}
