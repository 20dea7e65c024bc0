//! The life of a server: how it starts and stops, and what its replicas get.

use std::{collections::VecDeque, fmt::Write as _, time::Duration};

use leasehold::Timestamp;

use super::{
    Event,
    network::{Host, PORT},
    process::{Context, Data, Membership, Process},
    setup::Topology,
    site::{Site, Unit},
};

/// How often a replica reports its offset, or tries to connect.
const REPORT: Duration = Duration::from_secs(1);
/// How long the first copy for a replica takes at most.
const FULL_SYNC: Duration = Duration::from_secs(2);
/// Redis's `repl-timeout`.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The `min-replicas-max-lag`, in seconds, of a server that needs a replica to write.
const MAX_LAG: u64 = 3;
/// How many earlier states a server can return to.
const VERSIONS: usize = 4_096;

#[derive(Debug, Default)]
pub(super) struct Server {
    pub(super) unit: Unit,
    pub(super) process: Process,
    pub(super) shard: usize,
    /// Its primary, if it is a replica.
    pub(super) follows: Option<usize>,
    /// Whether the last heartbeat has found its epoch open.
    pub(super) is_open: bool,
    /// As a replica, when it last had all that its primary had.
    pub(super) synced: Timestamp,
    pub(super) offset: u64,
    pub(super) history_id: String,
    /// After a promotion, the id of the history before, and the offset up to which it is shared.
    earlier_history: Option<(String, u64)>,
    has_backlog: bool,
    replicas: Vec<Replica>,
    /// Its data after each change since its start, with the time and the offset.
    versions: VecDeque<(Timestamp, u64, Data)>,
}

/// A replica, as its primary sees it.
#[derive(Debug)]
struct Replica {
    server: usize,
    /// When its first copy is there.
    online: Timestamp,
    /// Its last report that was read: when, and the offset.
    reported: (Timestamp, u64),
    /// A report that waits in the socket of a frozen primary.
    unread: Option<u64>,
    /// Whether the replica has closed the connection, and whether that has reached the primary.
    has_left: bool,
    is_known_to_have_left: bool,
}

impl Replica {
    const fn new(server: usize, online: Timestamp) -> Self {
        let reported = (online, 0);
        Self {
            server,
            online,
            reported,
            unread: None,
            has_left: false,
            is_known_to_have_left: false,
        }
    }

    /// How many seconds have begun since its last report.
    const fn lag(&self, now: Timestamp) -> u64 {
        const SECOND: u64 = 1_000_000_000;
        (now.as_nanos() / SECOND).saturating_sub(self.reported.0.as_nanos() / SECOND)
    }
}

impl Server {
    /// Goes back to its state at `instant`, or to the oldest that it has.
    pub(super) fn rewind(&mut self, instant: Timestamp) {
        let later = self.versions.iter().skip(1).filter(|(at, ..)| *at > instant).count();
        self.versions.truncate(self.versions.len() - later);
        if let Some((_, offset, data)) = self.versions.back() {
            (self.offset, self.process.data) = (*offset, data.clone());
        }
    }

    /// The last instant before its last `count` writes.
    pub(super) fn before_writes(&self, count: usize) -> Option<Timestamp> {
        let first = self.versions.iter().rev().take(count).next_back();
        first.map(|(at, ..)| at.before(Duration::from_nanos(1)))
    }

    fn save(&mut self, now: Timestamp) {
        self.versions.push_back((now, self.offset, self.process.data.clone()));
        if self.versions.len() > VERSIONS {
            self.versions.pop_front();
        }
    }
}

impl Site {
    /// Starts all servers, with replicas that are in step.
    pub(super) fn start_servers(&mut self) {
        for (shard, members) in self.layout.shards.clone().into_iter().enumerate() {
            for &me in &members {
                let follows = Some(members[0]).filter(|primary| *primary != me);
                let cluster = (self.setup.topology == Topology::Cluster).then(|| Membership {
                    me,
                    layout: self.layout.clone(),
                    is_ok: true,
                });
                let process = Process { cluster, ..Process::default() };
                self.servers.push(Server { shard, follows, process, ..Server::default() });
                self.start(me);
            }
            let primary = &mut self.servers[members[0]];
            primary
                .replicas
                .extend(members[1..].iter().map(|it| Replica::new(*it, Timestamp::ORIGIN)));
            primary.has_backlog = members.len() > 1;
            self.replicate(members[0]);
        }
    }

    /// Starts a new process on the data that is left of the last one.
    pub(super) fn start(&mut self, index: usize) {
        let (now, host) = (self.now(), Host::Server(index));
        let server = &mut self.servers[index];
        server.process = Process {
            data: std::mem::take(&mut server.process.data),
            cluster: server.process.cluster.take(),
            run_id: self.network.draw_id(host),
            may_evict: self.setup.tuning.may_evict,
            ..Process::default()
        };
        (server.history_id, server.earlier_history) = (self.network.draw_id(host), None);
        (server.offset, server.has_backlog, server.is_open) = (0, false, false);
        (server.unit.is_up, server.unit.started) = (true, now);
        server.replicas.clear();
        server.versions.clear();
        server.save(now);
        self.judge_state(index);
        self.report(&Event::Started { server: index });
    }

    /// Records a change of about so many bytes, and sends it to the replicas.
    pub(super) fn commit(&mut self, index: usize, bytes: usize) {
        let now = self.now();
        let server = &mut self.servers[index];
        server.offset += 100 + bytes as u64;
        server.save(now);
        self.replicate(index);
    }

    /// Brings the replicas up to date that this server reaches.
    pub(super) fn replicate(&mut self, index: usize) {
        let now = self.now();
        for place in 0..self.servers[index].replicas.len() {
            let Replica { server, online, has_left, .. } = self.servers[index].replicas[place];
            let passes = self.network.passes(Host::Server(index), Host::Server(server));
            let Ok([primary, replica]) = self.servers.get_disjoint_mut([index, server]) else {
                continue;
            };
            if has_left || online > now || !passes || !primary.unit.is_up || !replica.unit.runs() {
                continue;
            }
            replica.synced = now;
            if (replica.offset, &replica.history_id) != (primary.offset, &primary.history_id) {
                (replica.offset, replica.process.data) =
                    (primary.offset, primary.process.data.clone());
                replica.history_id.clone_from(&primary.history_id);
                replica.save(now);
            }
        }
    }

    /// Replicas connect and report, and primaries read the reports.
    pub(super) fn keep_replicas(&mut self) {
        for index in 0..self.servers.len() {
            if let Some(primary) =
                self.servers[index].follows.filter(|_| self.is_due(index, REPORT))
            {
                self.report_to(primary, index);
            }
            self.read_reports(index);
        }
    }

    fn report_to(&mut self, primary: usize, index: usize) {
        let (now, from, to) = (self.now(), Host::Server(index), Host::Server(primary));
        let can_connect = self.talk(from, to) && self.servers[primary].follows.is_none();
        let Ok([primary, replica]) = self.servers.get_disjoint_mut([primary, index]) else {
            return;
        };
        if let Some(known) =
            primary.replicas.iter_mut().find(|it| it.server == index && !it.has_left)
        {
            let has_its_copy = replica.history_id == primary.history_id;
            if has_its_copy && replica.unit.runs() && self.network.passes(from, to) {
                known.unread = Some(replica.offset);
            }
        } else if can_connect {
            let goes_on = replica.history_id == primary.history_id
                || (primary.earlier_history.as_ref())
                    .is_some_and(|(id, end)| *id == replica.history_id && replica.offset <= *end);
            if !std::mem::replace(&mut primary.has_backlog, true) {
                primary.history_id = self.network.draw_id(to);
            }
            let copying =
                if goes_on { Duration::ZERO } else { self.network.part_of(to, FULL_SYNC) };
            primary.replicas.push(Replica::new(index, now + copying));
        }
    }

    /// A primary that was frozen takes the reports in its sockets for new ones.
    pub(super) fn read_reports(&mut self, index: usize) {
        let (now, host) = (self.now(), Host::Server(index));
        let Server { unit, replicas, .. } = &mut self.servers[index];
        for replica in replicas.iter_mut() {
            replica.is_known_to_have_left |=
                replica.has_left && self.network.passes(Host::Server(replica.server), host);
            if let Some(offset) = replica.unread.take_if(|_| unit.runs()) {
                replica.reported = (now, offset);
            }
        }
        if unit.runs() {
            replicas.retain(|it| !it.is_known_to_have_left && now.since(it.reported.0) < TIMEOUT);
        }
        self.replicate(index);
    }

    /// Closes the connection from a server to its primary.
    pub(super) fn leave_primary(&mut self, index: usize) {
        let all = self.servers.iter_mut().flat_map(|server| &mut server.replicas);
        all.filter(|replica| replica.server == index).for_each(|replica| replica.has_left = true);
    }

    /// Makes a replica the primary of its shard. Nobody else learns of that here.
    pub(super) fn promote(&mut self, new: usize) {
        self.make_primary(new);
        self.make_rightful(new);
    }

    /// `REPLICAOF NO ONE`.
    pub(super) fn make_primary(&mut self, new: usize) {
        self.leave_primary(new);
        let id = self.network.draw_id(Host::Server(new));
        let server = &mut self.servers[new];
        server.earlier_history =
            Some((std::mem::replace(&mut server.history_id, id), server.offset));
        (server.follows, server.has_backlog, server.is_open) = (None, true, false);
    }

    /// From now on, the other primary of its shard is an old one.
    pub(super) fn make_rightful(&mut self, new: usize) {
        let server = &self.servers[new];
        let (members, kept_until) = (&mut self.layout.shards[server.shard], server.synced);
        let old = members[0];
        members.sort_by_key(|member| *member != new);
        (self.layout.version, self.layout.epoch) = (self.layout.version + 1, self.layout.epoch + 1);
        (self.old_primary, self.last_loss) = (Some(old), Some(self.now()));
        self.news.push(format!(
            "{} takes over from {}",
            Host::Server(new).name(),
            Host::Server(old).name()
        ));
        self.occasions.push(("promotion", 0));
        self.report(&Event::Promoted { old, new, kept_until });
    }

    /// Makes a server a replica of this one.
    pub(super) fn follow(&mut self, index: usize, primary: usize) {
        self.leave_primary(index);
        let server = &mut self.servers[index];
        server.replicas.clear();
        if server.follows.replace(primary).is_none() {
            self.news.push(format!("{} becomes a replica", Host::Server(index).name()));
            self.report(&Event::Demoted { server: index });
        }
    }

    /// Whether `min-replicas-to-write` keeps a primary from writing.
    pub(super) fn lacks_replicas(&self, index: usize) -> bool {
        let is_good = |it: &Replica| it.online <= self.now() && it.lag(self.now()) <= MAX_LAG;
        self.setup.tuning.needs_replica && !self.servers[index].replicas.iter().any(is_good)
    }

    /// Tells a process what its next command finds.
    pub(super) fn set_context(&mut self, index: usize) {
        let (now, server) = (self.now(), &self.servers[index]);
        let role = if server.follows.is_some() { "slave" } else { "master" };
        let mut text = format!("role:{role}\r\nconnected_slaves:{}\r\n", server.replicas.len());
        for (number, replica @ Replica { server, online, reported: (_, offset), .. }) in
            server.replicas.iter().enumerate()
        {
            let lag = replica.lag(now);
            let (ip, state) = (
                Host::Server(*server).name(),
                if *online <= now { "online" } else { "wait_bgsave" },
            );
            let _infallible = write!(
                text,
                "slave{number}:ip={ip},port={PORT},state={state},offset={offset},lag={lag}\r\n"
            );
        }
        let (earlier, end) = server.earlier_history.as_ref().map_or_else(
            || ("0000000000000000000000000000000000000000", -1),
            |(id, end)| (id.as_str(), i128::from(*end) + 1),
        );
        let _infallible = write!(
            text,
            "master_replid:{}\r\nmaster_replid2:{earlier}\r\nmaster_repl_offset:{}\r\nsecond_repl_offset:{end}\r\n",
            server.history_id, server.offset
        );
        let refusal = match server.follows {
            Some(_) => Some("READONLY Can't run script with write flag on readonly replica"),
            None => self
                .lacks_replicas(index)
                .then_some("NOREPLICAS Not enough good replicas to write."),
        };
        let uptime_in_seconds = now.since(server.unit.started).as_secs();
        let context =
            Context { time: self.wall_time(index), uptime_in_seconds, replication: text, refusal };
        self.servers[index].process.context = context;
    }
}
