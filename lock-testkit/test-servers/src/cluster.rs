//! A real Redis Cluster of a test's own, on the loopback.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use crate::{
    resp::Reply,
    server::{RedisServer, free_port, until},
};

const SLOTS: usize = 16_384;

/// The node timeout in ms, and whether replicas leave their primary alone. What a server is gets
/// known by pings, two in each timeout: these are for a Cluster that starts.
const EAGER: [&str; 2] = ["1000", "yes"];

/// The defaults: on a busy machine a living server may not answer for seconds.
const PATIENT: [&str; 2] = ["15000", "no"];

/// A running Cluster.
#[derive(Debug)]
pub struct Cluster {
    /// The primaries, and behind them as many replicas if there are any.
    pub nodes: Vec<Node>,
    primaries: usize,
}

/// One of its servers.
#[derive(Debug)]
pub struct Node {
    /// The server itself.
    pub server: RedisServer,
    /// Where it serves clients, on the loopback.
    pub port: u16,
    bus: u16,
    /// Its name within the Cluster.
    pub id: String,
}

impl Node {
    fn start() -> Self {
        let (port, bus) = (free_port(), free_port());
        let (given_port, given_bus) = (port.to_string(), bus.to_string());
        let server = RedisServer::start_with(&[
            "--port",
            &given_port,
            "--cluster-port",
            &given_bus,
            "--cluster-enabled",
            "yes",
            "--repl-diskless-sync-delay",
            "0",
            // A replica is announced once it has received something, and be it a ping.
            "--repl-ping-replica-period",
            "1",
        ]);
        let id = server.command(&["CLUSTER", "MYID"]).text();
        let node = Self { server, port, bus, id };
        node.judges(EAGER);
        node
    }

    /// How soon it takes others for dead, and whether it replaces them then.
    fn judges(&self, [timeout, not_at_all]: [&str; 2]) {
        self.server.command(&["CONFIG", "SET", "cluster-node-timeout", timeout]);
        self.server.command(&["CONFIG", "SET", "cluster-replica-no-failover", not_at_all]);
    }

    /// Tells it where a slot goes to, comes from or belongs.
    fn set_slot(&self, slot: usize, state: &str, other: &Self) {
        self.server.command(&["CLUSTER", "SETSLOT", &slot.to_string(), state, &other.id]);
    }

    /// Its url.
    pub fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port)
    }

    /// Its slot map: the first and last slot of each range, and the ids of the servers that have
    /// it, the primary first.
    fn slots(&self) -> Vec<([usize; 2], Vec<String>)> {
        let ranges = self.server.command(&["CLUSTER", "SLOTS"]).list().into_iter();
        ranges
            .map(|range| {
                let mut range = range.list().into_iter();
                let ends = [(); 2].map(|()| usize::try_from(range.next().unwrap().int()).unwrap());
                (ends, range.map(|server| server.list().remove(2).text()).collect())
            })
            .collect()
    }

    /// The epoch of another server's claims, as far as it knows.
    fn epoch_of(&self, other: &Self) -> String {
        let nodes = self.server.command(&["CLUSTER", "NODES"]).text();
        let line = nodes.lines().find(|line| line.starts_with(&other.id)).unwrap();
        line.split(' ').nth(6).unwrap().to_owned()
    }

    /// Whether it takes one server for a primary with slots, and the other one for its replica.
    fn knows_the_pair(&self, primary: &Self, replica: &Self) -> bool {
        self.slots().iter().any(|(_, ids)| *ids == [primary.id.as_str(), &replica.id])
    }

    /// Whether it takes this server for the owner of all slots from the first to the last.
    fn sees(&self, [first, last]: [usize; 2], owner: &str) -> bool {
        let covers = |[from, to]: [usize; 2]| from <= first && last <= to;
        self.slots().iter().any(|(ends, ids)| ids[0] == owner && covers(*ends))
    }
}

impl Cluster {
    /// Starts so many primaries, each with a replica if there are to be any.
    pub fn start(primaries: usize, replicated: bool) -> Self {
        let count = if replicated { primaries * 2 } else { primaries };
        let nodes: Vec<_> = (0..count).map(|_| Node::start()).collect();
        let first = &nodes[0];
        for (number, node) in nodes.iter().enumerate() {
            let epoch = (number + 1).to_string();
            node.server.command(&["CLUSTER", "SET-CONFIG-EPOCH", &epoch]);
            if number < primaries {
                let (from, to) = (number * SLOTS / primaries, (number + 1) * SLOTS / primaries - 1);
                let range = [from.to_string(), to.to_string()];
                node.server.command(&["CLUSTER", "ADDSLOTSRANGE", &range[0], &range[1]]);
            }
            let (port, bus) = (first.port.to_string(), first.bus.to_string());
            node.server.command(&["CLUSTER", "MEET", "127.0.0.1", &port, &bus]);
        }
        let cluster = Self { nodes, primaries };
        for number in primaries..count {
            let (node, primary) = (&cluster.nodes[number], &cluster.nodes[number - primaries]);
            until("the replica knows its primary", || {
                node.server.command(&["CLUSTER", "NODES"]).text().contains(&primary.id)
            });
            node.server.command(&["CLUSTER", "REPLICATE", &primary.id]);
        }
        until("all agree on who has what", || {
            cluster.nodes.iter().all(|node| {
                let ready = node.server.info("replication", "master_link_status");
                cluster.agrees(node) && ready.is_none_or(|status| status == "up")
            })
        });
        for node in &cluster.nodes {
            node.judges(PATIENT);
        }
        cluster
    }

    /// Whether the node serves, and knows of all the others.
    fn agrees(&self, node: &Node) -> bool {
        let slots = node.slots();
        let state = node.server.command(&["CLUSTER", "INFO"]).text();
        let replicas = usize::from(self.nodes.len() > self.primaries);
        state.contains("cluster_state:ok")
            && slots.len() == self.primaries
            && slots.iter().all(|(_, ids)| ids.len() == 1 + replicas)
    }

    /// The one that other tests use, too: with three primaries, and no more than these need.
    pub fn shared() -> Arc<Self> {
        static SHARED: Mutex<Weak<Cluster>> = Mutex::new(Weak::new());
        let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
        shared.upgrade().unwrap_or_else(|| {
            let started = Arc::new(Self::start(3, false));
            *shared = Arc::downgrade(&started);
            started
        })
    }

    /// The url of its first server.
    pub fn url(&self) -> String {
        self.nodes[0].url()
    }

    /// The slot of a name.
    pub fn slot(&self, name: &str) -> usize {
        let slot = self.nodes[0].server.command(&["CLUSTER", "KEYSLOT", name]).int();
        usize::try_from(slot).unwrap()
    }

    /// The number of the primary that has the slot. A server may lose one for a moment when an old
    /// claim reaches it.
    pub fn owner(&self, slot: usize) -> usize {
        let has_it = |node: &Node| node.sees([slot, slot], &node.id);
        let mut owner = None;
        until("somebody has the slot", || {
            owner = self.nodes.iter().position(has_it);
            owner.is_some()
        });
        owner.unwrap()
    }

    /// Any number of lock keys whose slots this primary has.
    pub fn keys_of(&self, primary: usize) -> impl Iterator<Item = String> {
        let keys = (0..).map(|number| format!("key-{number}"));
        keys.filter(move |key| self.owner(self.slot(key)) == primary)
    }

    /// From now on this primary has all slots from the first to the last. What lies in them stays
    /// where it is.
    pub fn give(&self, [first, last]: [usize; 2], to: usize) {
        let (range, to) = ([first, last].map(|slot| slot.to_string()), &self.nodes[to]);
        for node in &self.nodes {
            // One that has lost all its slots would follow the new owner.
            node.server.command(&["CONFIG", "SET", "cluster-allow-replica-migration", "no"]);
        }
        // At once: in between, the last owner would claim them again.
        let mut client = to.server.client();
        for words in [
            &["MULTI"][..],
            &["CLUSTER", "DELSLOTSRANGE", &range[0], &range[1]],
            &["CLUSTER", "ADDSLOTSRANGE", &range[0], &range[1]],
            &["CLUSTER", "BUMPEPOCH"],
        ] {
            client.call(words).unwrap();
        }
        let done = client.call(&["EXEC"]).unwrap().list();
        assert!(!done.iter().any(|reply| matches!(reply, Reply::Error(_))), "{done:?}");
        until("all know of the new owner", || {
            self.nodes.iter().all(|node| {
                let state = node.server.command(&["CLUSTER", "INFO"]).text();
                state.contains("cluster_state:ok") && node.sees([first, last], &to.id)
            })
        });
    }

    /// Moves a slot with its keys, a few at a time, as `redis-cli --cluster reshard` does.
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

    /// Has a replica take over from its primary, and waits until all know what these two are now: a
    /// server counts votes only of those that it takes for primaries. They vote against a successor
    /// if they voted for another one of the same primary less than two node timeouts ago.
    pub fn take_over(&self, replica: usize, primary: usize) {
        let [next, last] = [replica, primary].map(|number| &self.nodes[number]);
        next.server.command(&["CLUSTER", "FAILOVER"]);
        until("all know that the last primary follows the new one", || {
            let status = last.server.info("replication", "master_link_status");
            status.is_some_and(|status| status == "up")
                && self.nodes.iter().all(|node| node.knows_the_pair(next, last))
        });
    }

    /// Kills a server, and has the others notice it within a second.
    pub fn kill(&mut self, number: usize) {
        for (other, node) in self.nodes.iter().enumerate() {
            if other != number {
                node.server.command(&["CONFIG", "SET", "cluster-node-timeout", "1000"]);
            }
        }
        self.nodes[number].server.kill();
    }

    /// Waits until all others know that this replica has taken over from a primary that was
    /// [killed](Self::kill). From then on they are patient again.
    pub fn until_replaced(&self, replica: usize, killed: usize) {
        let others = || self.nodes.iter().filter(|node| node.id != self.nodes[killed].id);
        until("all know of the next primary", || {
            others().all(|node| {
                let state = node.server.command(&["CLUSTER", "INFO"]).text();
                let is_named = node.slots().iter().any(|(_, ids)| ids[0] == self.nodes[replica].id);
                state.contains("cluster_state:ok") && is_named
            })
        });
        others().for_each(|node| node.judges(PATIENT));
    }

    /// Begins to move a slot.
    pub fn open(&self, slot: usize, to: usize) -> Moving<'_> {
        let (cluster, from, to) = (self, &self.nodes[self.owner(slot)], &self.nodes[to]);
        to.set_slot(slot, "IMPORTING", from);
        from.set_slot(slot, "MIGRATING", to);
        Moving { cluster, slot, from, to }
    }
}

/// A slot on its way from one server to another.
#[derive(Debug)]
pub struct Moving<'a> {
    cluster: &'a Cluster,
    slot: usize,
    from: &'a Node,
    to: &'a Node,
}

impl Moving<'_> {
    /// Some of the names that are still to be carried over.
    pub fn keys(&self, most: usize) -> Vec<String> {
        let (slot, most) = (self.slot.to_string(), most.to_string());
        let keys = self.from.server.command(&["CLUSTER", "GETKEYSINSLOT", &slot, &most]);
        keys.list().into_iter().map(Reply::text).collect()
    }

    /// Carries these over.
    pub fn carry(&self, keys: &[String]) {
        // Redis 8 takes that for a question to the other server.
        if keys.is_empty() {
            return;
        }
        let port = self.to.port.to_string();
        let mut migrate = vec!["MIGRATE", "127.0.0.1", &port, "", "0", "5000", "KEYS"];
        migrate.extend(keys.iter().map(String::as_str));
        self.from.server.command(&migrate);
    }

    /// Ends the move, when all names are there.
    pub fn close(self) {
        let Self { cluster, slot, to, .. } = self;
        to.set_slot(slot, "NODE", to);
        // The others must receive it by gossip first. In Redis 7.0, one that gets `SETSLOT` first
        // can later give a slot of its own up to a stale claim, and then nobody has it.
        until("all know of the move", || {
            let epoch = to.epoch_of(to);
            let knows = |node: &Node| node.epoch_of(to) == epoch && node.sees([slot; 2], &to.id);
            cluster.nodes.iter().all(knows)
        });
        for node in cluster.nodes[..cluster.primaries].iter().filter(|node| node.id != to.id) {
            node.set_slot(slot, "NODE", to);
        }
    }
}
