//! Partitions a Cluster node from the other nodes, but not from its clients.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional},
    net::{TcpListener, TcpStream},
};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::support::set_on_all;

/// Relays in front of every node's Cluster bus, which can partition the first node from the rest.
pub(super) struct Bus {
    first_node: String,
    /// How many links from or to the first node pass through the relays.
    links: AtomicUsize,
    cut: CancellationToken,
}

impl Bus {
    pub(super) async fn in_front_of(cluster: &Cluster) -> Arc<Self> {
        let first_node = cluster.nodes[0].id.clone();
        let bus = Arc::new(Self { first_node, links: 0.into(), cut: CancellationToken::new() });

        for node in &cluster.nodes {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let front = listener.local_addr().unwrap().port().to_string();
            let back = node.server.command(&["CONFIG", "GET", "cluster-port"]).list().remove(1);
            let back = back.text().parse().unwrap();
            tokio::spawn(Arc::clone(&bus).accept(listener, node.id.clone(), back));
            node.server.command(&["CONFIG", "SET", "cluster-announce-bus-port", &front]);
        }

        // The nodes learn the new ports from pings, of which they send two in each timeout.
        set_on_all(cluster, "cluster-replica-no-failover", "yes");
        set_on_all(cluster, "cluster-node-timeout", "2000");
        let all_links = 2 * (cluster.nodes.len() - 1);
        eventually("all links are relayed", async || bus.links.load(SeqCst) == all_links).await;

        set_on_all(cluster, "cluster-node-timeout", "60000");
        for node in &cluster.nodes {
            let state = || node.server.command(&["CLUSTER", "INFO"]).text();
            eventually("the node is ready", async || state().contains("cluster_state:ok")).await;
        }
        bus
    }

    /// Cuts the links of the first node, and waits until they are closed.
    pub(super) async fn partition(&self) {
        self.cut.cancel();
        eventually("the first node is partitioned", async || self.links.load(SeqCst) == 0).await;
    }

    async fn accept(self: Arc<Self>, listener: TcpListener, node: String, port: u16) {
        while let Ok((link, _)) = listener.accept().await {
            tokio::spawn(Arc::clone(&self).relay(link, node == self.first_node, port));
        }
    }

    async fn relay(
        self: Arc<Self>,
        mut sender: TcpStream,
        is_to_first_node: bool,
        port: u16,
    ) -> io::Result<()> {
        // The first 80 bytes of a bus message end with the sender's node id.
        let mut header = [0; 80];
        sender.read_exact(&mut header).await?;

        let copying = async {
            let mut receiver = TcpStream::connect(("127.0.0.1", port)).await?;
            receiver.write_all(&header).await?;
            copy_bidirectional(&mut sender, &mut receiver).await.map(drop)
        };
        if !is_to_first_node && !header.ends_with(self.first_node.as_bytes()) {
            return copying.await;
        }

        self.links.fetch_add(1, SeqCst);
        self.cut.run_until_cancelled(copying).await;
        self.links.fetch_sub(1, SeqCst);
        Ok(())
    }
}
