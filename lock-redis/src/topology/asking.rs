//! Asks the nodes of a Cluster for their reports, with as few handshakes as possible.
//!
//! While a primary is away, each process asks several nodes twice a second. On new connections, the
//! handshakes of a fleet would stall the nodes that are well.

use std::{future::ready, time::Duration};

use futures::{
    FutureExt as _, Stream, StreamExt as _, future::select_ok, stream::FuturesUnordered,
};
use leasehold::{
    __internal::{DIAL_INTERVAL, PROMPT_REACTION, timeout},
    Error, Result, observe,
};
use redis::ConnectionAddr;

use super::{
    cluster::{Cluster, Informant},
    report::Report,
    round::Round,
};
use crate::{
    connection::{Commands, Socket},
    error::unavailable,
    node::Link,
    timing::PROMPT_ROUND_TRIP,
};

/// How long the connections that exist have for their answers before any node gets a knock.
const HEAD_START: Duration = PROMPT_ROUND_TRIP.saturating_mul(2);

/// For how long an informant is kept. Its address may lead to another node by then.
const INFORMANT_LIFETIME: Duration = Duration::from_secs(10);

impl Cluster {
    /// Asks one node, on a new connection that is not kept.
    pub(super) async fn ask_once(&self, at: &ConnectionAddr) -> Result<Report> {
        let socket = self.dialer.open(at, None).await?;
        self.ask_on(&socket.commands, at).await
    }

    /// The reports of those nodes that answer, as they arrive.
    pub(super) fn ask_all<'a>(
        &'a self,
        addresses: &'a [ConnectionAddr],
    ) -> Round<'a, impl Stream<Item = Report> + Unpin + Send + 'a> {
        self.dismiss_informants();
        let asking: FuturesUnordered<_> =
            addresses.iter().map(|address| self.ask_sparingly(address).boxed()).collect();
        let reports = asking.filter_map(|report| {
            let failed = |error: &Error| observe::debug!(%error, "a Cluster node does not answer");
            ready(report.inspect_err(failed).ok())
        });

        // A knock and a new connection take three answers or four, which may all be slow.
        let timeout = self.config.response_timeout.get();
        Round::new(reports, self.runtime(), timeout, HEAD_START + DIAL_INTERVAL + timeout * 11)
    }

    /// Asks a primary on its connection for locks, which replaces itself if it is dead. Any other
    /// node is asked by its informant, and is dialled if that is missing or late. The first useful
    /// report ends a search, mostly within the head start.
    async fn ask_sparingly(&self, at: &ConnectionAddr) -> Result<Report> {
        if let Some(link) = self.link_to(at) {
            return self.ask_on(link.commands(), at).await;
        }

        let informant = self.informant_at(at);
        let on_informant = informant.iter().map(|socket| self.ask_on(&socket.commands, at).boxed());
        let on_new = self.ask_new_informant(at).boxed();
        let (report, _slower) = select_ok(on_informant.chain([on_new])).await?;
        Ok(report)
    }

    async fn ask_new_informant(&self, at: &ConnectionAddr) -> Result<Report> {
        self.runtime().sleep(HEAD_START).await;

        // The kernel repeats a lost knock ever more seldom, so it gets no more time than a dial.
        let limit = self.dialer.connection_timeout.get();
        let reaction = timeout(self.runtime().clock(), limit, self.dialer.knock(at)).await;
        let reaction = reaction.ok_or_else(|| unavailable("the node answers no knock"))?;
        if reaction > PROMPT_REACTION + self.dialer.knock_allowance {
            // The node is busy, so it is dialled only if no other has helped by then.
            self.runtime().sleep(DIAL_INTERVAL).await;
        }

        let socket = self.dialer.open(at, None).await?;
        self.keep_informant(at.clone(), socket.clone());
        self.ask_on(&socket.commands, at).await
    }

    /// The connection for locks to the primary at this address, if there is one.
    pub(super) fn link_to(&self, at: &ConnectionAddr) -> Option<Link> {
        let mut links = self.nodes().into_iter().filter_map(|node| node.try_nth(0));
        links.find(|link| link.address() == at)
    }

    fn informant_at(&self, at: &ConnectionAddr) -> Option<Socket> {
        let state = self.state.lock();
        let informant = state.informants.iter().find(|informant| informant.address == *at)?;
        Some(informant.socket.clone())
    }

    fn keep_informant(&self, address: ConnectionAddr, socket: Socket) {
        let until = self.runtime().now() + INFORMANT_LIFETIME;
        let informants = &mut self.state.lock().informants;
        informants.retain(|earlier| earlier.address != address);
        informants.push(Informant { address, socket, until });
    }

    /// Closes the informants whose time is over.
    pub(super) fn dismiss_informants(&self) {
        let now = self.runtime().now();
        self.state.lock().informants.retain(|informant| now < informant.until);
    }

    async fn ask_on(&self, commands: &Commands, at: &ConnectionAddr) -> Result<Report> {
        Report::ask(commands, at, &self.config.address_map).boxed().await
    }
}
