//! Server startup and asynchronous replication.
//!
//! Replication copies snapshots of the keyspace rather than a command stream. Offsets and
//! replication ids are tracked as in Redis, because the backend reads them from `INFO`.

use std::{collections::VecDeque, fmt::Write as _, time::Duration};

use leasehold::Timestamp;

use super::{
    Event,
    datacenter::{Datacenter, RunState, ServerTrigger},
    network::{Host, PORT},
    process::{Context, Data, Membership, Process},
    setup::Topology,
};

/// How often a replica acknowledges its offset, or tries to connect.
const ACK_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum duration of a full synchronization.
const MAX_FULL_SYNC: Duration = Duration::from_secs(2);
/// Redis's `repl-timeout`.
const REPL_TIMEOUT: Duration = Duration::from_secs(60);
/// The `min-replicas-max-lag`, in seconds, of a server that needs a replica to write.
const MAX_LAG: u64 = 3;
/// How many snapshots a server keeps for faults that roll back its data.
const MAX_SNAPSHOTS: usize = 4_096;

/// A Redis server: its process, and its role in replication.
#[derive(Debug, Default)]
pub(super) struct Server {
    pub(super) state: RunState,
    pub(super) process: Process,
    pub(super) shard: usize,
    /// Its primary, if it is a replica.
    pub(super) replica_of: Option<usize>,
    /// Whether the last heartbeat found its epoch open.
    pub(super) is_open: bool,
    /// When it was last up to date with its primary, if it is a replica.
    pub(super) synced_at: Timestamp,
    pub(super) offset: u64,
    pub(super) replication_id: String,
    previous_history: Option<PreviousHistory>,
    has_backlog: bool,
    replicas: Vec<Replica>,
    /// Its state after each write since it started, oldest first.
    snapshots: VecDeque<Snapshot>,
}

/// The replication history that a promoted replica shares with its former primary.
#[derive(Debug)]
struct PreviousHistory {
    id: String,
    end_offset: u64,
}

#[derive(Debug)]
struct Snapshot {
    at: Timestamp,
    offset: u64,
    data: Data,
}

/// A replica, as its primary sees it.
#[derive(Debug)]
struct Replica {
    server: usize,
    /// When its initial synchronization completes.
    online_at: Timestamp,
    /// When the primary last read an acknowledgement from it.
    acked_at: Timestamp,
    acked_offset: u64,
    /// An acknowledged offset that is still in the primary's socket, as when that is frozen.
    unread_ack: Option<u64>,
    has_disconnected: bool,
    /// Whether the end of the connection has reached the primary.
    is_disconnect_noticed: bool,
}

impl Replica {
    const fn new(server: usize, online_at: Timestamp) -> Self {
        Self {
            server,
            online_at,
            acked_at: online_at,
            acked_offset: 0,
            unread_ack: None,
            has_disconnected: false,
            is_disconnect_noticed: false,
        }
    }

    /// The lag as Redis computes it: a difference of timestamps in whole seconds.
    const fn lag(&self, now: Timestamp) -> u64 {
        const SECOND: u64 = 1_000_000_000;
        (now.as_nanos() / SECOND).saturating_sub(self.acked_at.as_nanos() / SECOND)
    }
}

impl Server {
    /// Rolls back to the state at `instant`, or to the oldest snapshot.
    pub(super) fn rewind(&mut self, instant: Timestamp) {
        let later = self.snapshots.iter().skip(1).filter(|snapshot| snapshot.at > instant).count();
        self.snapshots.truncate(self.snapshots.len() - later);

        if let Some(snapshot) = self.snapshots.back() {
            self.offset = snapshot.offset;
            self.process.data = snapshot.data.clone();
        }
    }

    /// The last instant before its last `count` writes.
    pub(super) fn before_writes(&self, count: usize) -> Option<Timestamp> {
        let first = self.snapshots.iter().rev().take(count).next_back();
        first.map(|snapshot| snapshot.at.before(Duration::from_nanos(1)))
    }

    /// Formats the `replication` section of `INFO`.
    fn replication_info(&self, now: Timestamp) -> String {
        let role = if self.replica_of.is_some() { "slave" } else { "master" };
        let mut text = format!("role:{role}\r\nconnected_slaves:{}\r\n", self.replicas.len());

        for (number, replica) in self.replicas.iter().enumerate() {
            let ip = Host::Server(replica.server).name();
            let state = if replica.online_at <= now { "online" } else { "wait_bgsave" };
            let offset = replica.acked_offset;
            let lag = replica.lag(now);
            let _infallible = write!(
                text,
                "slave{number}:ip={ip},port={PORT},state={state},offset={offset},lag={lag}\r\n"
            );
        }

        let (previous_id, second_offset) = match &self.previous_history {
            Some(previous) => (previous.id.as_str(), i128::from(previous.end_offset) + 1),
            None => ("0000000000000000000000000000000000000000", -1),
        };
        let _infallible = write!(
            text,
            "master_replid:{}\r\nmaster_replid2:{previous_id}\r\n\
             master_repl_offset:{}\r\nsecond_repl_offset:{second_offset}\r\n",
            self.replication_id, self.offset
        );
        text
    }

    fn take_snapshot(&mut self, now: Timestamp) {
        self.snapshots.push_back(Snapshot {
            at: now,
            offset: self.offset,
            data: self.process.data.clone(),
        });
        if self.snapshots.len() > MAX_SNAPSHOTS {
            self.snapshots.pop_front();
        }
    }
}

impl Datacenter {
    /// Starts all servers, with their replicas already synchronized.
    pub(super) fn start_servers(&mut self) {
        for (shard, members) in self.layout.shards.clone().into_iter().enumerate() {
            for &me in &members {
                let replica_of = Some(members[0]).filter(|primary| *primary != me);
                let cluster = (self.setup.topology == Topology::Cluster).then(|| Membership {
                    me,
                    layout: self.layout.clone(),
                    is_ok: true,
                });
                let process = Process { cluster, ..Process::default() };
                self.servers.push(Server { shard, replica_of, process, ..Server::default() });
                self.start(me);
            }

            let primary = &mut self.servers[members[0]];
            for &replica in &members[1..] {
                primary.replicas.push(Replica::new(replica, Timestamp::ORIGIN));
            }
            primary.has_backlog = members.len() > 1;
            self.replicate(members[0]);
        }
    }

    /// Starts a new process with the data that the previous one left.
    pub(super) fn start(&mut self, index: usize) {
        let now = self.now();
        let host = Host::Server(index);

        let server = &mut self.servers[index];
        server.process = Process {
            data: std::mem::take(&mut server.process.data),
            cluster: server.process.cluster.take(),
            run_id: self.network.random_id(host),
            may_evict: self.setup.tuning.may_evict,
            ..Process::default()
        };
        server.state.is_up = true;
        server.state.started = now;
        server.is_open = false;

        // A restart begins a new replication history.
        server.replication_id = self.network.random_id(host);
        server.previous_history = None;
        server.offset = 0;
        server.has_backlog = false;
        server.replicas.clear();
        server.snapshots.clear();
        server.take_snapshot(now);

        self.update_cluster_state(index);
        self.report(&Event::Started { server: index });
    }

    /// Records a write of roughly `bytes` bytes, and replicates it.
    pub(super) fn commit(&mut self, index: usize, bytes: usize) {
        let now = self.now();
        let server = &mut self.servers[index];
        server.offset += 100 + bytes as u64;
        server.take_snapshot(now);
        self.replicate(index);
    }

    /// Updates every replica that this server can reach.
    pub(super) fn replicate(&mut self, index: usize) {
        let now = self.now();
        for position in 0..self.servers[index].replicas.len() {
            let Replica { server, online_at, has_disconnected, .. } =
                self.servers[index].replicas[position];
            let can_send = self.network.can_send(Host::Server(index), Host::Server(server));
            let Ok([primary, replica]) = self.servers.get_disjoint_mut([index, server]) else {
                continue;
            };
            if has_disconnected
                || online_at > now
                || !can_send
                || !primary.state.is_up
                || !replica.state.is_running()
            {
                continue;
            }

            replica.synced_at = now;
            if replica.offset != primary.offset || replica.replication_id != primary.replication_id
            {
                replica.offset = primary.offset;
                replica.process.data = primary.process.data.clone();
                replica.replication_id.clone_from(&primary.replication_id);
                replica.take_snapshot(now);
            }
        }
    }

    /// Lets replicas connect or acknowledge, and primaries read the acknowledgements.
    pub(super) fn tick_replication(&mut self) {
        for index in 0..self.servers.len() {
            if let Some(primary) = self.servers[index].replica_of
                && self.is_due(index, ACK_INTERVAL)
            {
                self.ack_or_connect(primary, index);
            }
            self.read_acks(index);
        }
    }

    /// Sends the offset of replica `index` to its primary, or connects it if it is not connected.
    fn ack_or_connect(&mut self, primary: usize, index: usize) {
        let now = self.now();
        let from = Host::Server(index);
        let to = Host::Server(primary);
        let can_connect =
            self.can_communicate(from, to) && self.servers[primary].replica_of.is_none();
        let Ok([primary, replica]) = self.servers.get_disjoint_mut([primary, index]) else {
            return;
        };

        if let Some(known) = primary
            .replicas
            .iter_mut()
            .find(|known| known.server == index && !known.has_disconnected)
        {
            let is_synchronized = replica.replication_id == primary.replication_id;
            if is_synchronized && replica.state.is_running() && self.network.can_send(from, to) {
                known.unread_ack = Some(replica.offset);
            }
        } else if can_connect {
            let can_resync_partially = replica.replication_id == primary.replication_id
                || primary.previous_history.as_ref().is_some_and(|previous| {
                    previous.id == replica.replication_id && replica.offset <= previous.end_offset
                });

            // Redis changes its replication id when it creates the backlog.
            if !std::mem::replace(&mut primary.has_backlog, true) {
                primary.replication_id = self.network.random_id(to);
            }

            let sync_time = if can_resync_partially {
                Duration::ZERO
            } else {
                self.network.random_duration(to, MAX_FULL_SYNC)
            };
            primary.replicas.push(Replica::new(index, now + sync_time));
        }
    }

    /// Reads pending acknowledgements, and drops the replicas that are gone. A primary that was
    /// frozen mistakes old acknowledgements for fresh ones.
    pub(super) fn read_acks(&mut self, index: usize) {
        let now = self.now();
        let host = Host::Server(index);
        let Server { state, replicas, .. } = &mut self.servers[index];

        for replica in replicas.iter_mut() {
            replica.is_disconnect_noticed |= replica.has_disconnected
                && self.network.can_send(Host::Server(replica.server), host);
            if let Some(offset) = replica.unread_ack.take_if(|_| state.is_running()) {
                replica.acked_at = now;
                replica.acked_offset = offset;
            }
        }

        if state.is_running() {
            replicas.retain(|replica| {
                !replica.is_disconnect_noticed && now.since(replica.acked_at) < REPL_TIMEOUT
            });
        }
        self.replicate(index);
    }

    /// Closes the connection from a server to its primary.
    pub(super) fn leave_primary(&mut self, index: usize) {
        let replicas = self.servers.iter_mut().flat_map(|server| &mut server.replicas);
        for replica in replicas.filter(|replica| replica.server == index) {
            replica.has_disconnected = true;
        }
    }

    /// Makes a replica the primary of its shard, without notifying other servers or Sentinels.
    pub(super) fn promote(&mut self, new: usize) {
        self.make_primary(new);
        self.record_promotion(new);
    }

    /// `REPLICAOF NO ONE`.
    pub(super) fn make_primary(&mut self, new: usize) {
        self.leave_primary(new);
        let id = self.network.random_id(Host::Server(new));

        let server = &mut self.servers[new];
        let previous_id = std::mem::replace(&mut server.replication_id, id);
        server.previous_history =
            Some(PreviousHistory { id: previous_id, end_offset: server.offset });
        server.replica_of = None;
        server.has_backlog = true;
        server.is_open = false;
    }

    /// Records `new` as its shard's primary in the authoritative layout.
    pub(super) fn record_promotion(&mut self, new: usize) {
        let server = &self.servers[new];
        let kept_until = server.synced_at;
        let members = &mut self.layout.shards[server.shard];
        let old = members[0];
        members.sort_by_key(|member| *member != new);

        self.layout.version += 1;
        self.layout.epoch += 1;
        self.old_primary = Some(old);
        self.last_loss = Some(self.now());

        self.trace_lines.push(format!(
            "{} takes over from {}",
            Host::Server(new).name(),
            Host::Server(old).name()
        ));
        self.triggers.push(ServerTrigger { name: "promotion", client: None });
        self.report(&Event::Promoted { old, new, kept_until });
    }

    /// Makes server `index` a replica of `primary`.
    pub(super) fn follow(&mut self, index: usize, primary: usize) {
        self.leave_primary(index);
        let server = &mut self.servers[index];
        server.replicas.clear();
        if server.replica_of.replace(primary).is_none() {
            self.trace_lines.push(format!("{} becomes a replica", Host::Server(index).name()));
            self.report(&Event::Demoted { server: index });
        }
    }

    /// Whether `min-replicas-to-write` keeps a primary from writing.
    pub(super) fn lacks_replicas(&self, index: usize) -> bool {
        let is_good = |replica: &Replica| {
            replica.online_at <= self.now() && replica.lag(self.now()) <= MAX_LAG
        };
        self.setup.tuning.needs_replica && !self.servers[index].replicas.iter().any(is_good)
    }

    /// Updates the environment in which a server's next command runs.
    pub(super) fn set_context(&mut self, index: usize) {
        let now = self.now();
        let server = &self.servers[index];
        let write_error = match server.replica_of {
            Some(_) => Some("READONLY Can't run script with write flag on readonly replica"),
            None => self
                .lacks_replicas(index)
                .then_some("NOREPLICAS Not enough good replicas to write."),
        };

        self.servers[index].process.context = Context {
            time: self.wall_time(index),
            uptime_in_seconds: now.since(server.state.started).as_secs(),
            replication: server.replication_info(now),
            write_error,
        };
    }
}
