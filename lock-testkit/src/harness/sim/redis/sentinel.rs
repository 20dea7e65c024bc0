//! Redis Sentinel: failure detection, leader election and failover. Each Sentinel has its own view,
//! which hello messages spread to the others.

use std::time::Duration;

use leasehold::Timestamp;

use super::{
    datacenter::{Datacenter, RunState},
    network::{Host, PORT},
    process::{Bytes, Reply, text},
};

const PING_INTERVAL: Duration = Duration::from_secs(1);
const HELLO_INTERVAL: Duration = Duration::from_secs(2);
/// How long a Sentinel waits before it demotes a stale primary that it has found.
const DEMOTION_DELAY: Duration = Duration::from_secs(8);
/// A pause longer than this puts a Sentinel into TILT mode for [`TILT_PERIOD`].
const TILT_TRIGGER: Duration = Duration::from_secs(2);
const TILT_PERIOD: Duration = Duration::from_secs(30);
/// How many Sentinels must agree that the primary is down.
const QUORUM: usize = 2;

#[derive(Debug, Default)]
pub(super) struct Sentinel {
    pub(super) state: RunState,
    config: Config,
    /// When it began to monitor the primary of `config`.
    since: Timestamp,
    peers: [Peer; Self::COUNT],
    stale_primary: Option<StalePrimary>,
    /// When it last ran, for detecting pauses.
    last_run: Timestamp,
    /// When it entered TILT mode, if it is in that mode.
    tilted_at: Option<Timestamp>,
}

/// A replaced primary that a Sentinel has found still acting as one.
#[derive(Clone, Copy, Debug)]
struct StalePrimary {
    server: usize,
    noticed_at: Timestamp,
}

/// A Sentinel's configuration. `failovers` is the configuration epoch, so the greater value wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Config {
    failovers: u64,
    primary: usize,
}

/// A failover in progress. It continues even if its leader loses the majority after the election.
#[derive(Clone, Copy, Debug)]
pub(super) struct Failover {
    leader: usize,
    /// The replica that it has promoted, once it has.
    successor: Option<usize>,
    next_step: Timestamp,
}

/// What a Sentinel knows of another.
#[derive(Clone, Copy, Debug, Default)]
struct Peer {
    hello: Timestamp,
    pong: Timestamp,
    /// When the oldest unanswered ping was sent.
    pending_ping: Option<Timestamp>,
    /// A hello that waits in the socket.
    unread_hello: Option<Config>,
}

impl Sentinel {
    pub(super) const COUNT: usize = 3;

    pub(super) fn new() -> Self {
        Self { state: RunState::started_at(Timestamp::ORIGIN), ..Self::default() }
    }

    /// Restarts with the same configuration. Like a real Sentinel, it treats the peers in its
    /// configuration file as just heard from.
    pub(super) fn restart(&mut self, now: Timestamp) {
        self.state.is_up = true;
        self.state.started = now;
        self.since = now;
        self.stale_primary = None;
        self.last_run = now;
        self.tilted_at = None;
        self.peers.fill(Peer {
            hello: now,
            pong: now,
            pending_ping: Some(now),
            unread_hello: None,
        });
    }

    /// Updates TILT mode, and reads pending hellos. After a freeze, old hellos look fresh.
    pub(super) fn read_hellos(&mut self, now: Timestamp) {
        if self.state.is_running() {
            let was_paused = now.since(std::mem::replace(&mut self.last_run, now)) > TILT_TRIGGER;
            let ongoing = self.tilted_at.filter(|since| now.since(*since) < TILT_PERIOD);
            self.tilted_at = was_paused.then_some(now).or(ongoing);
        }

        for peer in &mut self.peers {
            let Some(config) = peer.unread_hello.take_if(|_| self.state.is_running()) else {
                continue;
            };
            peer.hello = now;
            if config > self.config {
                self.config = config;
                self.since = now;
            }
        }
    }
}

impl Datacenter {
    /// Does the periodic work of all Sentinels.
    pub(super) fn tick_sentinels(&mut self) {
        for index in 0..Sentinel::COUNT {
            if self.sentinels[index].state.is_running() && self.is_due(index, PING_INTERVAL) {
                self.ping_all(index);
                self.reconfigure_servers(index);
            }
            if self.is_due(index, HELLO_INTERVAL) {
                self.send_hello(index);
            }
        }

        let now = self.now();
        self.sentinels.iter_mut().for_each(|sentinel| sentinel.read_hellos(now));

        self.advance_failover();
        if let Some(leader) = (0..Sentinel::COUNT).find(|index| self.may_lead(*index, true)) {
            self.lead_failover(leader);
        }
    }

    fn ping_all(&mut self, index: usize) {
        let now = self.now();
        let me = Host::Sentinel(index);

        for host in self.hosts().filter(|host| *host != me) {
            let is_answered = self.can_communicate(me, host);
            match host {
                Host::Sentinel(other) => {
                    let peer = &mut self.sentinels[index].peers[other];
                    if is_answered {
                        peer.pong = now;
                        peer.pending_ping = None;
                    } else {
                        peer.pending_ping.get_or_insert(now);
                    }

                    // Hellos share the connection of the pings, and are retried until they arrive.
                    let config = self.sentinels[index].config;
                    if is_answered && self.sentinels[other].config < config {
                        self.sentinels[other].peers[index].unread_hello = Some(config);
                    }
                }
                _ if is_answered => self.network.record_ping(me, host, now),
                _ => {}
            }
        }
    }

    fn send_hello(&mut self, index: usize) {
        if !self.sentinels[index].state.is_running() {
            return;
        }

        let config = self.sentinels[index].config;
        for other in (0..Sentinel::COUNT).filter(|other| *other != index) {
            if self.network.can_send(Host::Sentinel(index), Host::Sentinel(other)) {
                self.sentinels[other].peers[index].unread_hello = Some(config);
            }
        }
    }

    fn is_current(&self, index: usize) -> bool {
        self.sentinels[index].config.failovers == self.layout.epoch
    }

    /// Whether a majority would elect `leader`. With `must_be_down`, only Sentinels that consider
    /// the primary down vote.
    fn may_lead(&self, leader: usize, must_be_down: bool) -> bool {
        let agrees = |index: usize| {
            let Sentinel { config, since, .. } = &self.sentinels[index];
            let heard = self.network.last_ping(Host::Sentinel(index), Host::Server(config.primary));
            let is_down = self.now().since(heard.max(*since))
                > self.setup.tuning.failover_timeout + PING_INTERVAL;
            self.is_current(index)
                && (is_down || !must_be_down)
                && self.can_communicate(Host::Sentinel(leader), Host::Sentinel(index))
        };

        self.failover.is_none()
            && agrees(leader)
            && (0..Sentinel::COUNT).filter(|index| agrees(*index)).count() >= QUORUM
    }

    /// `SENTINEL FAILOVER`, at a Sentinel that reaches a majority.
    pub(super) fn manual_sentinel_failover(&mut self) {
        if let Some(leader) = (0..Sentinel::COUNT).find(|index| self.may_lead(*index, false)) {
            self.lead_failover(leader);
        }
    }

    /// Starts a failover. The vote itself is not simulated, because no reply of a Sentinel shows
    /// it.
    fn lead_failover(&mut self, leader: usize) {
        let next_step = self.now() + self.setup.tuning.failover_step;
        self.failover = Some(Failover { leader, successor: None, next_step });
        self.advance_failover();
    }

    /// The leader promotes a replica, and announces that when a later `INFO` shows it. The new
    /// primary becomes authoritative once a majority of the Sentinels names it.
    fn advance_failover(&mut self) {
        let now = self.now();
        let step = self.setup.tuning.failover_step;
        let Some(Failover { leader, successor, .. }) =
            self.failover.filter(|failover| failover.next_step <= now)
        else {
            return;
        };

        // First step: promote the most up-to-date replica, or abort if none is reachable.
        let is_reached =
            |server: &usize| self.can_communicate(Host::Sentinel(leader), Host::Server(*server));
        let Some(new) = successor else {
            let successor = self
                .replicas_of(0)
                .filter(is_reached)
                .max_by_key(|replica| self.servers[*replica].offset);
            self.failover =
                successor.map(|_| Failover { leader, successor, next_step: now + step });
            if let Some(new) = successor {
                self.make_primary(new);
                self.close_all(Host::Server(new), false);
            }
            return self.advance_failover();
        };

        // Second step: announce the new primary.
        let config = Config { failovers: self.layout.epoch + 1, primary: new };
        if self.sentinels[leader].config < config && is_reached(&new) {
            self.sentinels[leader].config = config;
            self.sentinels[leader].since = now;
            // The others read the hello on the next tick.
            self.send_hello(leader);
        }

        if step.is_zero()
            || self.sentinels.iter().filter(|sentinel| sentinel.config == config).count() >= QUORUM
        {
            self.failover = None;
            self.record_promotion(new);
        }
    }

    /// Lets an up-to-date Sentinel point every other server that it reaches at the primary.
    fn reconfigure_servers(&mut self, index: usize) {
        let now = self.now();
        let me = Host::Sentinel(index);
        let primary = self.primary(0);
        let known_stale = self.sentinels[index].stale_primary.take();
        if self.failover.is_some()
            || !self.is_current(index)
            || !self.can_communicate(me, Host::Server(primary))
        {
            return;
        }

        for server in (0..self.servers.len()).filter(|server| *server != primary) {
            if self.servers[server].replica_of == Some(primary)
                || !self.can_communicate(me, Host::Server(server))
            {
                continue;
            }

            let noticed_at = known_stale
                .filter(|stale| stale.server == server)
                .map_or(now, |stale| stale.noticed_at);
            if self.servers[server].replica_of.is_none() && now.since(noticed_at) < DEMOTION_DELAY {
                self.sentinels[index]
                    .stale_primary
                    .get_or_insert(StalePrimary { server, noticed_at });
            } else {
                self.follow(server, primary);
                self.close_all(Host::Server(server), false);
            }
        }
    }

    /// Gives all Sentinels the authoritative configuration.
    pub(super) fn update_sentinels(&mut self) {
        let config = Config { failovers: self.layout.epoch, primary: self.primary(0) };
        let now = self.now();
        for sentinel in &mut self.sentinels {
            sentinel.config = config;
            sentinel.since = now;
        }
    }

    /// Runs `HELLO`, `INFO sentinel` or a `SENTINEL` subcommand.
    pub(super) fn run_on_sentinel(&self, index: usize, argv: &[Bytes]) -> Reply {
        let Sentinel { config, since, peers, state, tilted_at, .. } = &self.sentinels[index];
        let age = |instant: Timestamp| self.now().since(instant).as_millis();

        match argv.get(1).map(|arg| text(arg)) {
            _ if text(&argv[0]) == "HELLO" => Reply::ok(),
            Some("sentinel") => Reply::bulk(format!(
                "sentinel_tilt:{}\r\nsentinel_tilt_since_seconds:{}\r\n",
                u8::from(tilted_at.is_some()),
                tilted_at.map_or(0, age) / 1_000
            )),
            Some("MYID") => Reply::bulk(format!("{:040}", index + 1)),
            Some("GET-MASTER-ADDR-BY-NAME") => {
                let address = [Host::Server(config.primary).name(), PORT.to_string()];
                Reply::Array(address.map(Reply::bulk).into())
            }
            Some("MASTER") => fields_reply(&[
                ("config-epoch", config.failovers.into()),
                ("num-slaves", self.setup.tuning.replicas as u128),
                ("num-other-sentinels", Sentinel::COUNT as u128 - 1),
                ("quorum", QUORUM as u128),
                ("down-after-milliseconds", self.setup.tuning.failover_timeout.as_millis()),
                ("role-reported-time", age(*since.max(&state.started))),
            ]),
            Some("SENTINELS") => {
                let others = peers.iter().enumerate().filter(|(other, _)| *other != index);
                let peer = |(_, peer): (_, &Peer)| {
                    fields_reply(&[
                        ("last-hello-message", age(peer.hello)),
                        ("last-ok-ping-reply", age(peer.pong)),
                        ("last-ping-sent", peer.pending_ping.map_or(0, age)),
                    ])
                };
                Reply::Array(others.map(peer).collect())
            }
            _ => Reply::Error("ERR unknown command".to_owned()),
        }
    }
}

fn fields_reply(fields: &[(&str, u128)]) -> Reply {
    let replies =
        fields.iter().flat_map(|(name, value)| [Reply::bulk(name), Reply::bulk(value.to_string())]);
    Reply::Array(replies.collect())
}
