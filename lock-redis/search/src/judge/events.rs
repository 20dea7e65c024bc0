//! What happened to the servers of a run, and to the ways to them.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};

use crate::{book::Time, jobs::Period};

/// The times in which something was so. The last one may have no end yet.
#[derive(Clone, Debug, Default)]
pub(super) struct Spans(pub(super) Vec<(Time, Time)>);

impl Spans {
    /// Records whether it is so now.
    pub(super) fn note(&mut self, is_so: bool, now: Time) {
        match self.0.last_mut().filter(|(_, end)| *end == Time::MAX) {
            Some((_, end)) if !is_so => *end = now,
            None if is_so => self.0.push((now, Time::MAX)),
            _ => {}
        }
    }

    /// Records that it was so from one time to another.
    pub(super) fn add(&mut self, from: Time, to: Time) {
        self.0.insert(0, (from, to));
    }

    /// Whether it was so at any time from one to the other.
    pub(super) fn touch(&self, from: Time, to: Time) -> bool {
        self.0.iter().any(|(begins, ends)| *begins <= to && *ends >= from)
    }
}

/// A time in which a shard had no primary, or the instant at which it got another or was flushed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Outage {
    pub(super) shard: usize,
    pub(super) down: Time,
    pub(super) back: Time,
    /// When the shard served again, which a node of a Cluster does only 2 s after its start.
    pub(super) serves: Time,
    /// The shard went on with its data of this time.
    pub(super) kept_until: Time,
    pub(super) kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Restart,
    Flush,
    /// `demoted`: when the old primary became a replica.
    Failover {
        old: usize,
        demoted: Time,
    },
}

impl Outage {
    pub(super) fn has_lost_data(&self) -> bool {
        self.kind != Kind::Restart || self.kept_until < self.down
    }

    /// Whether this is a failover, and the server is its old primary at this time.
    pub(super) fn leaves_behind(&self, server: usize, at: Time) -> bool {
        matches!(self.kind, Kind::Failover { old, demoted } if old == server && at <= demoted)
    }
}

/// A time in which a rightful primary had a closed epoch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Quarantine {
    pub(super) shard: usize,
    pub(super) begins: Time,
    pub(super) ends: Time,
    /// Whether the epoch has opened then. Otherwise it, or the run, is over.
    pub(super) has_opened: bool,
}

/// A heartbeat that a rightful primary has run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Heartbeat {
    pub(super) at: Time,
    pub(super) client: u32,
    pub(super) server: usize,
    pub(super) shard: usize,
    pub(super) has_replicas: bool,
    /// Whether its process was in the registry afterwards.
    pub(super) is_registered: bool,
}

/// A call in which a process has published or reclaimed a grant of a replaced primary.
#[derive(Clone, Copy, Debug)]
pub(super) struct Mention {
    pub(super) at: Time,
    pub(super) client: u32,
    pub(super) server: usize,
    /// For how long that primary had been replaced at the grant.
    pub(super) replaced_for: Duration,
    /// Whether the call has reclaimed a release that was answered.
    pub(super) is_release: bool,
}

/// A lease that a server has stored for the first time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Grant {
    pub(super) token: u64,
    /// Zero if it is exclusive.
    pub(super) permits: u32,
    pub(super) server: usize,
    pub(super) shard: usize,
    pub(super) at: Time,
    /// For how long the server had been replaced by then, if it was.
    pub(super) replaced_for: Option<Duration>,
}

/// What the servers have done with the lease of one tenure.
#[derive(Clone, Debug, Default)]
pub(super) struct Stored {
    /// A request that is repeated after a loss can be granted again, with another token.
    pub(super) grants: Vec<Grant>,
    /// Each time at which a server gave it a later end: the server, the time, and that end.
    pub(super) prolonged: Vec<(usize, Time, u64)>,
    /// Each time at which a rightful primary gave it its whole ttl again, with the shard.
    pub(super) renewed: Vec<(usize, Time)>,
    /// The latest end that any server has given it.
    pub(super) lasts_until: Time,
    pub(super) revoked: Option<Time>,
    pub(super) mentions: Vec<Mention>,
    /// When it was first seen in each of the states that break a rule.
    pub(super) without_its_hold: Option<Time>,
    pub(super) passed_over: Option<Time>,
    pub(super) over_the_limit: Option<Time>,
    pub(super) published_as_exclusive: Option<Time>,
    pub(super) too_long: Option<Time>,
    pub(super) revived: Option<Time>,
    pub(super) grown: Option<Time>,
    pub(super) still_queued: Option<Time>,
    pub(super) misplaced: Option<Time>,
    pub(super) unregistered: Option<Time>,
    pub(super) granted_whole: Option<Time>,
    pub(super) revocation_forgotten: Option<Time>,
    pub(super) back_after_revocation: Option<Time>,
    /// When its guard was last seen to be valid, and to be over without a notification.
    pub(super) last_valid: Time,
    pub(super) last_unnotified: Time,
    /// The latest end that its guard was seen with.
    pub(super) latest_end: Time,
    /// Whether it was about to run out when it was last seen to be valid.
    pub(super) has_run_out: bool,
    /// When its guard was valid, and its key was free on a server of a quorum.
    pub(super) lacks_a_vote: Spans,
    /// When its guard was valid, and an open server did not have it.
    pub(super) missing: Vec<Time>,
    /// When no manifest named it although its guard was valid, and when one did after its end.
    pub(super) unpublished: Vec<Time>,
    pub(super) published_after_its_end: Vec<Time>,
    /// When it was seen with more than its program still had.
    pub(super) left_over: Vec<Time>,
    /// When only a minority of a quorum had it, after its end.
    pub(super) stray_votes: Vec<Time>,
}

/// The mark of a job's period, or a copy of it.
#[derive(Debug)]
pub(super) struct Mark {
    pub(super) period: Period,
    pub(super) token: u64,
    /// A copy has the label of its original.
    pub(super) label: String,
    pub(super) client: u32,
    pub(super) set: Time,
    /// For how long it was stored then.
    pub(super) ttl: Duration,
    /// From when it lasts.
    pub(super) released: Option<Time>,
}

/// All that the [`Watcher`](super::Watcher) has seen.
#[derive(Debug, Default)]
pub(super) struct Seen {
    pub(super) outages: Vec<Outage>,
    pub(super) quarantines: Vec<Quarantine>,
    pub(super) heartbeats: Vec<Heartbeat>,
    /// When any rightful primary was up, and refused all writes.
    pub(super) refusals: Spans,
    /// When a server has stopped without ending its connections.
    pub(super) power_cuts: Vec<Time>,
    /// When a server that was no rightful primary has started, or a process has gone back to it.
    pub(super) other_starts: Vec<Time>,
    /// When each client was cut off, or delayed, or had a connection reset.
    pub(super) troubles: Vec<Spans>,
    /// When a running server or Sentinel would not have answered a new connection of each client.
    pub(super) out_of_reach: Vec<Spans>,
    /// When a replaced primary went on.
    pub(super) old_primaries: Spans,
    /// When any slot was migrating, and when that of each key was.
    pub(super) migrations: Spans,
    pub(super) moves: Vec<Spans>,
    /// When a slot has brought a server its own registry back, which says that it is open.
    pub(super) registry_returns: Vec<Time>,
    /// When a heartbeat has used another registry than the last one on its server.
    pub(super) registry_changes: Vec<Time>,
    /// When each key had a lease.
    pub(super) taken: Vec<Spans>,
    /// For each tenure.
    pub(super) stored: Vec<Stored>,
    /// When a connection that had run a script was closed, with its client.
    pub(super) closed: Vec<(Time, u32)>,
    /// When a client has opened a connection to a server or a Sentinel, and when it has knocked.
    pub(super) dials: Vec<(Time, u32)>,
    pub(super) knocks: Vec<(Time, u32)>,
    /// Each time that a fault silenced a client's connections.
    pub(super) mutes: Vec<(Time, u32)>,
    /// Each `SCAN` of a sweep.
    pub(super) sweeps: Vec<(Time, u32)>,
    /// How many connections the first client had open, for each second.
    pub(super) connections: Vec<(Time, usize)>,
    /// When a single script was refused.
    pub(super) refused_scripts: Vec<Time>,
    /// The keys that the server has heard of in a flood.
    pub(super) flood_keys: BTreeSet<String>,
    /// From when until when each check or mark was seen without its release, by its key and token.
    pub(super) unreleased: BTreeMap<(String, u64), Range<Time>>,
    pub(super) marks: Vec<Mark>,
    pub(super) failed_scripts: Vec<String>,
}

impl Seen {
    pub(super) fn has_failed_over(&self) -> bool {
        self.outages.iter().any(|it| matches!(it.kind, Kind::Failover { .. }))
    }
}
