//! Tests `CLUSTER FAILOVER FORCE` while the old primary reaches no other node but still serves its
//! clients.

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
    task::block_in_place,
};
use tokio_util::sync::CancellationToken;

use super::*;

/// Relays in front of every node's Cluster bus, which can partition the first node from the rest.
struct Bus {
    first_node: String,
    /// How many links from or to the first node pass through the relays.
    links: AtomicUsize,
    cut: CancellationToken,
}

impl Bus {
    async fn in_front_of(cluster: &Cluster) -> Arc<Self> {
        let first_node = cluster.nodes[0].id.clone();
        let bus = Arc::new(Self { first_node, links: 0.into(), cut: CancellationToken::new() });
        let set_on_all = |name, value| {
            for node in &cluster.nodes {
                node.server.command(&["CONFIG", "SET", name, value]);
            }
        };

        for node in &cluster.nodes {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let front = listener.local_addr().unwrap().port().to_string();
            let back = node.server.command(&["CONFIG", "GET", "cluster-port"]).list().remove(1);
            let back = back.text().parse().unwrap();
            tokio::spawn(Arc::clone(&bus).accept(listener, node.id.clone(), back));
            node.server.command(&["CONFIG", "SET", "cluster-announce-bus-port", &front]);
        }

        // The nodes learn the new ports from pings, of which they send two in each timeout.
        set_on_all("cluster-replica-no-failover", "yes");
        set_on_all("cluster-node-timeout", "2000");
        let all_links = 2 * (cluster.nodes.len() - 1);
        eventually("all links are relayed", async || bus.links.load(SeqCst) == all_links).await;

        set_on_all("cluster-node-timeout", "60000");
        for node in &cluster.nodes {
            let state = || node.server.command(&["CLUSTER", "INFO"]).text();
            eventually("the node is ready", async || state().contains("cluster_state:ok")).await;
        }
        bus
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

/// The next primary knows neither the lease nor its holder. No connection ends and no call fails,
/// so the holder can learn of the failover only from the voters.
#[tokio::test(flavor = "multi_thread")]
async fn a_holder_keeps_its_key_over_a_forced_failover() {
    let cluster = block_in_place(|| Cluster::start(3, true));
    let bus = Bus::in_front_of(&cluster).await;
    let [old, next] = [0, 3].map(|node| &cluster.nodes[node].server);
    let is_primary = |server: &RedisServer| server.info("replication", "role").unwrap() == "master";
    let mut keys = cluster.keys_of(0);
    let held = keys.next().unwrap();
    let free = keys.next().unwrap();

    // Break replication, so that the replica never receives the lease.
    next.command(&["CONFIG", "SET", "masterauth", "wrong"]);
    next.command(&["CLIENT", "KILL", "TYPE", "master"]);
    let holder = connect_locker(cluster.url()).await;
    let guard = holder.lock(&held).keep_alive().await.unwrap();
    assert_eq!(next.names(), [""; 0]);

    bus.cut.cancel();
    eventually("the old primary is partitioned", async || bus.links.load(SeqCst) == 0).await;
    next.command(&["CLUSTER", "FAILOVER", "FORCE"]);
    eventually("the replica has taken over", async || is_primary(next)).await;

    let newcomer = connect_locker(cluster.nodes[3].url()).await;
    let _after_the_quarantine = newcomer.lock(free).wait(SECOND * 20).await.unwrap();
    assert!(newcomer.try_acquire(&held).await.unwrap().is_none(), "the key has two holders");
    assert!(next.names().contains(&format!("lh:{{{held}}}")), "the lease was not reclaimed");
    assert!(is_primary(old), "the old primary has learnt of the failover");
    guard.finish().await.expect("the holder has lost its lease");
}
