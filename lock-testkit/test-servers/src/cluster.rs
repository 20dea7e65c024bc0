//! A temporary Redis Cluster on the loopback interface, with failovers and slot migrations.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use crate::{
    resp::Reply,
    server::{RedisServer, free_port, until},
};

const SLOTS: usize = 16_384;

/// `cluster-node-timeout` in ms and `cluster-replica-no-failover` during startup. Nodes ping each
/// other twice per timeout, so a short one makes them converge quickly.
const STARTUP_FAILOVER: [&str; 2] = ["1000", "yes"];

/// The defaults of those settings. On a busy machine, a healthy node may not respond for seconds.
const DEFAULT_FAILOVER: [&str; 2] = ["15000", "no"];

/// A Redis Cluster, whose servers are killed when it is dropped. It needs Redis 7 or Valkey.
///
/// Methods identify a node by its index in [`nodes`](Self::nodes), and block the calling thread.
///
/// # Panics
///
/// Methods panic if an index is out of range, or if a node that they query is down or paused.
#[derive(Debug)]
pub struct Cluster {
    /// The initial primaries, followed by their replicas, if any, in the same order.
    pub nodes: Vec<Node>,
    primaries: usize,
}

/// A member of a [`Cluster`].
#[derive(Debug)]
pub struct Node {
    /// The node's server, for commands and fault injection.
    pub server: RedisServer,
    /// The port for clients, on the loopback interface.
    pub port: u16,
    bus_port: u16,
    /// The node's ID, as `CLUSTER MYID` returns it.
    pub id: String,
}

impl Node {
    fn start() -> Self {
        let port = free_port();
        let bus_port = free_port();
        let port_arg = port.to_string();
        let bus_port_arg = bus_port.to_string();

        let server = RedisServer::start_with(&[
            "--port",
            &port_arg,
            "--cluster-port",
            &bus_port_arg,
            "--cluster-enabled",
            "yes",
            "--repl-diskless-sync-delay",
            "0",
            // `CLUSTER SLOTS` lists a replica only after it has replicated at least a ping.
            "--repl-ping-replica-period",
            "1",
        ]);

        let id = server.command(&["CLUSTER", "MYID"]).text();
        let node = Self { server, port, bus_port, id };
        node.configure_failover(STARTUP_FAILOVER);
        node
    }

    /// Sets the node timeout, and whether automatic failover is disabled.
    fn configure_failover(&self, [timeout, no_failover]: [&str; 2]) {
        self.server.command(&["CONFIG", "SET", "cluster-node-timeout", timeout]);
        self.server.command(&["CONFIG", "SET", "cluster-replica-no-failover", no_failover]);
    }

    /// Marks `slot` as migrating to, importing from, or owned by `other`.
    fn set_slot(&self, slot: usize, state: &str, other: &Self) {
        self.server.command(&["CLUSTER", "SETSLOT", &slot.to_string(), state, &other.id]);
    }

    /// Returns the node's `redis://` URL.
    pub fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port)
    }

    /// Returns this node's slot map: the first and last slot of each range, and the IDs of the
    /// nodes that serve it, starting with the primary.
    fn slots(&self) -> Vec<([usize; 2], Vec<String>)> {
        let ranges = self.server.command(&["CLUSTER", "SLOTS"]).list().into_iter();
        ranges
            .map(|range| {
                let mut range = range.list().into_iter();
                let bounds =
                    [(); 2].map(|()| usize::try_from(range.next().unwrap().int()).unwrap());
                (bounds, range.map(|server| server.list().remove(2).text()).collect())
            })
            .collect()
    }

    /// Returns the config epoch of `other`, as this node sees it.
    fn epoch_of(&self, other: &Self) -> String {
        let nodes = self.server.command(&["CLUSTER", "NODES"]).text();
        let line = nodes.lines().find(|line| line.starts_with(&other.id)).unwrap();
        line.split(' ').nth(6).unwrap().to_owned()
    }

    /// Returns whether this node's slot map lists `replica` as the replica of `primary`.
    fn sees_replication(&self, primary: &Self, replica: &Self) -> bool {
        self.slots().iter().any(|(_, ids)| *ids == [primary.id.as_str(), &replica.id])
    }

    /// Returns whether this node's slot map assigns all of `first..=last` to `owner`.
    fn sees_owner(&self, [first, last]: [usize; 2], owner: &str) -> bool {
        let covers = |[from, to]: [usize; 2]| from <= first && last <= to;
        self.slots().iter().any(|(bounds, ids)| ids[0] == owner && covers(*bounds))
    }
}

impl Cluster {
    /// Starts a Cluster, and waits until all nodes are ready.
    ///
    /// The slots are split evenly among the primaries. If `replicated` is true, each has one
    /// replica.
    ///
    /// # Panics
    ///
    /// Panics if `primaries` is zero, a server fails to start, or the nodes don't converge within
    /// 20 s.
    pub fn start(primaries: usize, replicated: bool) -> Self {
        let count = if replicated { primaries * 2 } else { primaries };
        let nodes: Vec<_> = (0..count).map(|_| Node::start()).collect();

        let first = &nodes[0];
        for (index, node) in nodes.iter().enumerate() {
            let epoch = (index + 1).to_string();
            node.server.command(&["CLUSTER", "SET-CONFIG-EPOCH", &epoch]);

            if index < primaries {
                let from = index * SLOTS / primaries;
                let to = (index + 1) * SLOTS / primaries - 1;
                let range = [from.to_string(), to.to_string()];
                node.server.command(&["CLUSTER", "ADDSLOTSRANGE", &range[0], &range[1]]);
            }

            let port = first.port.to_string();
            let bus_port = first.bus_port.to_string();
            node.server.command(&["CLUSTER", "MEET", "127.0.0.1", &port, &bus_port]);
        }

        let cluster = Self { nodes, primaries };
        for index in primaries..count {
            let node = &cluster.nodes[index];
            let primary = &cluster.nodes[index - primaries];
            until("the replica knows its primary", || {
                node.server.command(&["CLUSTER", "NODES"]).text().contains(&primary.id)
            });
            node.server.command(&["CLUSTER", "REPLICATE", &primary.id]);
        }

        until("all nodes agree on the slot map", || {
            cluster.nodes.iter().all(|node| {
                let link_status = node.server.info("replication", "master_link_status");
                cluster.is_ready(node) && link_status.is_none_or(|status| status == "up")
            })
        });

        for node in &cluster.nodes {
            node.configure_failover(DEFAULT_FAILOVER);
        }
        cluster
    }

    /// Returns whether `node` accepts commands, and has all nodes in its slot map.
    fn is_ready(&self, node: &Node) -> bool {
        let slots = node.slots();
        let state = node.server.command(&["CLUSTER", "INFO"]).text();
        let replicas = usize::from(self.nodes.len() > self.primaries);
        state.contains("cluster_state:ok")
            && slots.len() == self.primaries
            && slots.iter().all(|(_, ids)| ids.len() == 1 + replicas)
    }

    /// Returns a Cluster of three primaries without replicas, which concurrent tests share.
    ///
    /// It starts on demand, and stops when its last handle is dropped. Don't inject faults into it.
    ///
    /// # Panics
    ///
    /// Panics if the Cluster fails to [`start`](Self::start).
    pub fn shared() -> Arc<Self> {
        static SHARED: Mutex<Weak<Cluster>> = Mutex::new(Weak::new());
        let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);

        shared.upgrade().unwrap_or_else(|| {
            let started = Arc::new(Self::start(3, false));
            *shared = Arc::downgrade(&started);
            started
        })
    }

    /// Returns the URL of the first node, from which a client discovers the others.
    pub fn url(&self) -> String {
        self.nodes[0].url()
    }

    /// Returns the hash slot of a Redis key.
    pub fn slot(&self, name: &str) -> usize {
        let slot = self.nodes[0].server.command(&["CLUSTER", "KEYSLOT", name]).int();
        usize::try_from(slot).unwrap()
    }

    /// Returns the index of the primary that owns `slot`.
    ///
    /// Stale gossip can briefly leave a slot without an owner, in which case this waits.
    ///
    /// # Panics
    ///
    /// Panics if no node claims the slot within 20 s.
    pub fn owner(&self, slot: usize) -> usize {
        let owns_slot = |node: &Node| node.sees_owner([slot, slot], &node.id);
        let mut owner = None;
        until("a node owns the slot", || {
            owner = self.nodes.iter().position(owns_slot);
            owner.is_some()
        });
        owner.unwrap()
    }

    /// Returns an endless sequence of lock keys whose slots belong to `primary`.
    pub fn keys_of(&self, primary: usize) -> impl Iterator<Item = String> {
        let keys = (0..).map(|number| format!("key-{number}"));
        keys.filter(move |key| self.owner(self.slot(key)) == primary)
    }

    /// Assigns the slots `first..=last` to the primary `to`, without migrating their keys.
    ///
    /// # Panics
    ///
    /// Panics if the node rejects the change, or the others don't see it within 20 s.
    pub fn give(&self, [first, last]: [usize; 2], to: usize) {
        let range = [first, last].map(|slot| slot.to_string());
        let to = &self.nodes[to];

        for node in &self.nodes {
            // Otherwise a primary that loses its last slot becomes a replica of the new owner.
            node.server.command(&["CONFIG", "SET", "cluster-allow-replica-migration", "no"]);
        }

        // Without a transaction, the previous owner could reclaim the slots between these commands.
        let mut client = to.server.client();
        for command in [
            &["MULTI"][..],
            &["CLUSTER", "DELSLOTSRANGE", &range[0], &range[1]],
            &["CLUSTER", "ADDSLOTSRANGE", &range[0], &range[1]],
            &["CLUSTER", "BUMPEPOCH"],
        ] {
            client.call(command).unwrap();
        }
        let responses = client.call(&["EXEC"]).unwrap().list();
        assert!(!responses.iter().any(|reply| matches!(reply, Reply::Error(_))), "{responses:?}");

        until("all nodes see the new owner", || {
            self.nodes.iter().all(|node| {
                let state = node.server.command(&["CLUSTER", "INFO"]).text();
                state.contains("cluster_state:ok") && node.sees_owner([first, last], &to.id)
            })
        });
    }

    /// Migrates a slot to the primary `to`, a few keys at a time, like `redis-cli --cluster
    /// reshard`.
    ///
    /// # Panics
    ///
    /// Panics if `to` already owns the slot, or if the migration fails.
    pub fn move_slot(&self, slot: usize, to: usize) {
        let moving = self.open(slot, to);
        loop {
            let keys = moving.keys(2);
            if keys.is_empty() {
                return moving.close();
            }
            moving.carry(&keys);
        }
    }

    /// Performs a manual failover from `primary` to its `replica`.
    ///
    /// This waits until all nodes see the new roles, because a later election counts only the votes
    /// of known primaries.
    ///
    /// # Panics
    ///
    /// Panics if that takes more than 20 s. Nodes refuse to vote twice on the same primary within
    /// two node timeouts, so repeating a failover too soon can cause this.
    pub fn take_over(&self, replica: usize, primary: usize) {
        let [new_primary, old_primary] = [replica, primary].map(|index| &self.nodes[index]);
        new_primary.server.command(&["CLUSTER", "FAILOVER"]);

        until("all nodes see the old primary as a replica of the new one", || {
            let status = old_primary.server.info("replication", "master_link_status");
            status.is_some_and(|status| status == "up")
                && self.nodes.iter().all(|node| node.sees_replication(new_primary, old_primary))
        });
    }

    /// Kills a node, and lowers the others' node timeout so that they detect it after a second.
    pub fn kill(&mut self, index: usize) {
        for (other, node) in self.nodes.iter().enumerate() {
            if other != index {
                node.server.command(&["CONFIG", "SET", "cluster-node-timeout", "1000"]);
            }
        }

        self.nodes[index].server.kill();
    }

    /// Waits until all other nodes see that `replica` has replaced the [killed](Self::kill)
    /// primary, and then restores their node timeout.
    ///
    /// # Panics
    ///
    /// Panics if the failover takes more than 20 s.
    pub fn until_replaced(&self, replica: usize, killed: usize) {
        let others = || self.nodes.iter().filter(|node| node.id != self.nodes[killed].id);

        until("all nodes see the new primary", || {
            others().all(|node| {
                let state = node.server.command(&["CLUSTER", "INFO"]).text();
                let is_primary =
                    node.slots().iter().any(|(_, ids)| ids[0] == self.nodes[replica].id);
                state.contains("cluster_state:ok") && is_primary
            })
        });

        others().for_each(|node| node.configure_failover(DEFAULT_FAILOVER));
    }

    /// Starts to migrate a slot to the primary `to`, without moving any keys yet.
    ///
    /// # Panics
    ///
    /// Panics if `to` is a replica, or already owns the slot.
    pub fn open(&self, slot: usize, to: usize) -> Moving<'_> {
        let cluster = self;
        let from = &self.nodes[self.owner(slot)];
        let to = &self.nodes[to];

        to.set_slot(slot, "IMPORTING", from);
        from.set_slot(slot, "MIGRATING", to);
        Moving { cluster, slot, from, to }
    }
}

/// A slot migration in progress, from [`Cluster::open`]. Dropping it leaves the migration open.
#[derive(Debug)]
pub struct Moving<'a> {
    cluster: &'a Cluster,
    slot: usize,
    from: &'a Node,
    to: &'a Node,
}

impl Moving<'_> {
    /// Returns up to `max` of the slot's Redis keys that are still on the source node.
    pub fn keys(&self, max: usize) -> Vec<String> {
        let slot = self.slot.to_string();
        let max = max.to_string();
        let keys = self.from.server.command(&["CLUSTER", "GETKEYSINSLOT", &slot, &max]);
        keys.list().into_iter().map(Reply::text).collect()
    }

    /// Moves the given Redis keys to the target node.
    ///
    /// # Panics
    ///
    /// Panics if `MIGRATE` fails.
    pub fn carry(&self, keys: &[String]) {
        // Redis 8 redirects a `MIGRATE` without keys to another node.
        if keys.is_empty() {
            return;
        }

        let port = self.to.port.to_string();
        let mut migrate = vec!["MIGRATE", "127.0.0.1", &port, "", "0", "5000", "KEYS"];
        migrate.extend(keys.iter().map(String::as_str));
        self.from.server.command(&migrate);
    }

    /// Completes the slot migration. Call it after moving all keys.
    ///
    /// # Panics
    ///
    /// Panics if the nodes don't agree on the new owner within 20 s.
    pub fn close(self) {
        let Self { cluster, slot, to, .. } = self;
        to.set_slot(slot, "NODE", to);

        // The other nodes must learn of the change by gossip first. In Redis 7.0, a node that gets
        // `SETSLOT` first can later lose one of its own slots to a stale claim, leaving that slot
        // without an owner.
        until("all nodes see the migration", || {
            let epoch = to.epoch_of(to);
            let is_up_to_date =
                |node: &Node| node.epoch_of(to) == epoch && node.sees_owner([slot; 2], &to.id);
            cluster.nodes.iter().all(is_up_to_date)
        });

        for node in cluster.nodes[..cluster.primaries].iter().filter(|node| node.id != to.id) {
            node.set_slot(slot, "NODE", to);
        }
    }
}
