//! Sentinels. Each has a view of its own, and together they replace a primary that is silent.

use std::time::Duration;

use leasehold::Timestamp;

use super::{
    network::{Host, PORT},
    process::{Bytes, Reply, text},
    site::{Site, Unit},
};

const PING: Duration = Duration::from_secs(1);
const HELLO: Duration = Duration::from_secs(2);
/// How long Sentinels let an old primary be, once they reach it.
const BEFORE_DEMOTION: Duration = Duration::from_secs(8);
/// A Sentinel that has stood still for so long says so for a while.
const TILTS_AFTER: Duration = Duration::from_secs(2);
const TILTS_FOR: Duration = Duration::from_secs(30);
/// How many Sentinels must find the primary dead.
const QUORUM: usize = 2;

#[derive(Debug, Default)]
pub(super) struct Sentinel {
    pub(super) unit: Unit,
    config: Config,
    /// Since when it watches the primary of that configuration.
    since: Timestamp,
    peers: [Peer; Self::COUNT],
    /// A server that wrongly takes itself for the primary, and since when this Sentinel knows.
    impostor: Option<(usize, Timestamp)>,
    /// When it has last looked at its clock, and when it has last found that it had stood still.
    looked: Timestamp,
    tilted: Option<Timestamp>,
}

/// Which server is the primary after so many failovers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Config {
    failovers: u64,
    primary: usize,
}

/// A failover goes on after its election, even if its leader has lost the majority since.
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
    /// When the first ping without an answer was sent.
    open_ping: Option<Timestamp>,
    /// A hello that waits in the socket.
    unread: Option<Config>,
}

impl Sentinel {
    pub(super) const COUNT: usize = 3;

    pub(super) fn at_first() -> Self {
        Self { unit: Unit::started_at(Timestamp::ORIGIN), ..Self::default() }
    }

    /// It keeps its configuration, and takes the Sentinels in its file for heard just now.
    pub(super) fn restart(&mut self, now: Timestamp) {
        (self.unit.is_up, self.unit.started, self.since, self.impostor) = (true, now, now, None);
        (self.looked, self.tilted) = (now, None);
        self.peers.fill(Peer { hello: now, pong: now, open_ping: Some(now), unread: None });
    }

    /// After a freeze, it takes the hellos in its sockets for new ones.
    pub(super) fn read_hellos(&mut self, now: Timestamp) {
        if self.unit.runs() {
            let has_stood_still = now.since(std::mem::replace(&mut self.looked, now)) > TILTS_AFTER;
            let goes_on = self.tilted.filter(|since| now.since(*since) < TILTS_FOR);
            self.tilted = has_stood_still.then_some(now).or(goes_on);
        }
        for peer in &mut self.peers {
            let Some(config) = peer.unread.take_if(|_| self.unit.runs()) else { continue };
            peer.hello = now;
            if config > self.config {
                (self.config, self.since) = (config, now);
            }
        }
    }
}

impl Site {
    pub(super) fn keep_sentinels(&mut self) {
        for index in 0..Sentinel::COUNT {
            if self.sentinels[index].unit.runs() && self.is_due(index, PING) {
                self.ping_all(index);
                self.correct_servers(index);
            }
            if self.is_due(index, HELLO) {
                self.say_hello(index);
            }
        }
        let now = self.now();
        self.sentinels.iter_mut().for_each(|sentinel| sentinel.read_hellos(now));
        self.advance_failover();
        if let Some(leader) = (0..Sentinel::COUNT).find(|it| self.may_lead(*it, true)) {
            self.lead_failover(leader);
        }
    }

    fn ping_all(&mut self, index: usize) {
        let (now, me) = (self.now(), Host::Sentinel(index));
        for host in self.hosts().filter(|host| *host != me) {
            let is_answered = self.talk(me, host);
            match host {
                Host::Sentinel(other) => {
                    let peer = &mut self.sentinels[index].peers[other];
                    peer.pong = if is_answered { now } else { peer.pong };
                    peer.open_ping = peer.open_ping.or(Some(now)).filter(|_| !is_answered);
                    // A hello is repeated until it is answered, on the connection of the pings.
                    let config = self.sentinels[index].config;
                    if is_answered && self.sentinels[other].config < config {
                        self.sentinels[other].peers[index].unread = Some(config);
                    }
                }
                _ if is_answered => self.network.note_ping(me, host, now),
                _ => {}
            }
        }
    }

    fn say_hello(&mut self, index: usize) {
        let (config, runs) = (self.sentinels[index].config, self.sentinels[index].unit.runs());
        for other in (0..Sentinel::COUNT).filter(|other| runs && *other != index) {
            if self.network.passes(Host::Sentinel(index), Host::Sentinel(other)) {
                self.sentinels[other].peers[index].unread = Some(config);
            }
        }
    }

    fn is_current(&self, index: usize) -> bool {
        self.sentinels[index].config.failovers == self.layout.epoch
    }

    /// Whether a majority would vote for this Sentinel. If the primary `must_be_dead`, only those
    /// do that have found it so.
    fn may_lead(&self, leader: usize, must_be_dead: bool) -> bool {
        let agrees = |index: usize| {
            let Sentinel { config, since, .. } = &self.sentinels[index];
            let heard = self.network.last_ping(Host::Sentinel(index), Host::Server(config.primary));
            let is_dead =
                self.now().since(heard.max(*since)) > self.setup.tuning.failover_timeout + PING;
            self.is_current(index)
                && (is_dead || !must_be_dead)
                && self.talk(Host::Sentinel(leader), Host::Sentinel(index))
        };
        self.failover.is_none()
            && agrees(leader)
            && (0..Sentinel::COUNT).filter(|index| agrees(*index)).count() >= QUORUM
    }

    /// `SENTINEL FAILOVER`, at a Sentinel that reaches a majority.
    pub(super) fn plan_sentinel_failover(&mut self) {
        if let Some(leader) = (0..Sentinel::COUNT).find(|it| self.may_lead(*it, false)) {
            self.lead_failover(leader);
        }
    }

    /// A vote changes no answer of a Sentinel.
    fn lead_failover(&mut self, leader: usize) {
        let next_step = self.now() + self.setup.tuning.failover_step;
        self.failover = Some(Failover { leader, successor: None, next_step });
        self.advance_failover();
    }

    /// The leader promotes a replica, and announces that when a later `INFO` shows it. The new
    /// primary is the rightful one once most Sentinels name it.
    fn advance_failover(&mut self) {
        let now = self.now();
        let step = self.setup.tuning.failover_step;
        let Some(Failover { leader, successor, .. }) =
            self.failover.filter(|it| it.next_step <= now)
        else {
            return;
        };
        let is_reached = |server: &usize| self.talk(Host::Sentinel(leader), Host::Server(*server));
        let Some(new) = successor else {
            let successor =
                self.replicas_of(0).filter(is_reached).max_by_key(|it| self.servers[*it].offset);
            self.failover =
                successor.map(|_| Failover { leader, successor, next_step: now + step });
            if let Some(new) = successor {
                self.make_primary(new);
                self.close_all(Host::Server(new), false);
            }
            return self.advance_failover();
        };
        let config = Config { failovers: self.layout.epoch + 1, primary: new };
        if self.sentinels[leader].config < config && is_reached(&new) {
            (self.sentinels[leader].config, self.sentinels[leader].since) = (config, now);
            // The others read that with the next tick.
            self.say_hello(leader);
        }
        if step.is_zero()
            || self.sentinels.iter().filter(|it| it.config == config).count() >= QUORUM
        {
            self.failover = None;
            self.make_rightful(new);
        }
    }

    /// Lets a Sentinel that knows the primary make replicas of the other servers that it reaches.
    fn correct_servers(&mut self, index: usize) {
        let (now, me, primary) = (self.now(), Host::Sentinel(index), self.primary(0));
        let before = self.sentinels[index].impostor.take();
        if self.failover.is_some()
            || !self.is_current(index)
            || !self.talk(me, Host::Server(primary))
        {
            return;
        }
        for server in (0..self.servers.len()).filter(|server| *server != primary) {
            if self.servers[server].follows == Some(primary) || !self.talk(me, Host::Server(server))
            {
                continue;
            }
            let since = before.filter(|(it, _)| *it == server).map_or(now, |(_, since)| since);
            if self.servers[server].follows.is_none() && now.since(since) < BEFORE_DEMOTION {
                self.sentinels[index].impostor.get_or_insert((server, since));
            } else {
                self.follow(server, primary);
                self.close_all(Host::Server(server), false);
            }
        }
    }

    /// Lets all Sentinels know the rightful primary.
    pub(super) fn tell_sentinels(&mut self) {
        let (config, now) =
            (Config { failovers: self.layout.epoch, primary: self.primary(0) }, self.now());
        self.sentinels.iter_mut().for_each(|it| (it.config, it.since) = (config, now));
    }

    pub(super) fn ask_sentinel(&self, index: usize, words: &[Bytes]) -> Reply {
        let Sentinel { config, since, peers, unit, tilted, .. } = &self.sentinels[index];
        let age = |instant: Timestamp| self.now().since(instant).as_millis();
        match words.get(1).map(|word| text(word)) {
            _ if text(&words[0]) == "HELLO" => Reply::ok(),
            Some("sentinel") => Reply::bulk(format!(
                "sentinel_tilt:{}\r\nsentinel_tilt_since_seconds:{}\r\n",
                u8::from(tilted.is_some()),
                tilted.map_or(0, age) / 1_000
            )),
            Some("MYID") => Reply::bulk(format!("{:040}", index + 1)),
            Some("GET-MASTER-ADDR-BY-NAME") => {
                let address = [Host::Server(config.primary).name(), PORT.to_string()];
                Reply::Array(address.map(Reply::bulk).into())
            }
            Some("MASTER") => fields(&[
                ("config-epoch", config.failovers.into()),
                ("num-slaves", self.setup.tuning.replicas as u128),
                ("num-other-sentinels", Sentinel::COUNT as u128 - 1),
                ("quorum", QUORUM as u128),
                ("down-after-milliseconds", self.setup.tuning.failover_timeout.as_millis()),
                ("role-reported-time", age(*since.max(&unit.started))),
            ]),
            Some("SENTINELS") => {
                let others = peers.iter().enumerate().filter(|(other, _)| *other != index);
                let peer = |(_, peer): (_, &Peer)| {
                    fields(&[
                        ("last-hello-message", age(peer.hello)),
                        ("last-ok-ping-reply", age(peer.pong)),
                        ("last-ping-sent", peer.open_ping.map_or(0, age)),
                    ])
                };
                Reply::Array(others.map(peer).collect())
            }
            _ => Reply::Error("ERR unknown command".to_owned()),
        }
    }
}

fn fields(all: &[(&str, u128)]) -> Reply {
    let each =
        all.iter().flat_map(|(name, value)| [Reply::bulk(name), Reply::bulk(value.to_string())]);
    Reply::Array(each.collect())
}
