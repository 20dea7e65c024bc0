//! One lease of this process.

use std::{sync::Arc, time::Duration};

use leasehold::{FencingToken, Limit, LockKey, Mode, Timestamp};

use super::manifest::Claim;
use crate::args::{AcquireArgs, AsGranted, mode};

/// A lease that is held for less than this costs no manifest.
const SHORT_HOLD: Duration = Duration::from_millis(50);

#[derive(Clone, Debug)]
pub(super) struct OwnLease {
    /// The server that has the lease, by the number of its registration.
    pub(super) node: usize,
    pub(super) args: Arc<AcquireArgs>,
    /// Which of the keys in `args` this is about, a bit for each. They are released one by one.
    pub(super) keys: u64,
    pub(super) token: FencingToken,
    pub(super) ttl: Duration,
    pub(super) hold: Duration,
    pub(super) since: Timestamp,
    /// Its end, as its holder knows it.
    pub(super) until: Timestamp,
    /// The permits that it has kept, if it was downgraded.
    pub(super) permits: Option<u32>,
    /// When its first grant was recorded, if that needs a confirmation. `None` once it has moved.
    pub(super) recorded: Option<Timestamp>,
    /// Whether the server knows of it in the current epoch.
    pub(super) on_server: bool,
    /// Whether its slot has moved since a server last had it for certain.
    pub(super) has_moved: bool,
    /// Whether it came back after the server may have granted its key to another. It is stored
    /// until its holder has stopped, but counts as lost.
    pub(super) was_missed: bool,
    /// Whether its release may leave nothing on the server: see [`Registration::may_delete`].
    ///
    /// [`Registration::may_delete`]: super::Registration::may_delete
    pub(super) may_delete: bool,
    pub(super) cover: Coverage,
}

/// How far the manifests of this process cover a lease.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Coverage {
    /// Whether it is in a manifest that was sent.
    pub(super) sent: bool,
    /// Counts the changes after which earlier manifests no longer describe it.
    pub(super) revision: u32,
    /// Its end in the last manifest that the server has stored.
    pub(super) published: Timestamp,
    /// Until when it can be relied on without contact: its end in the last manifest that the
    /// server's replicas have received.
    pub(super) replicated: Timestamp,
    /// Whether its holder was notified that it can't rely on the lease.
    pub(super) doubted: bool,
}

impl OwnLease {
    pub(super) fn is_live(&self, at: usize, now: Timestamp) -> bool {
        self.node == at && self.until > now
    }

    /// Whether its first grant came from this server after this instant.
    pub(super) fn began_after(&self, at: usize, instant: Timestamp) -> bool {
        self.node == at && self.recorded > Some(instant)
    }

    /// Whether it belongs in the manifest at this server.
    pub(super) fn needs_manifest(&self, at: usize, now: Timestamp) -> bool {
        self.is_live(at, now) && (self.cover.sent || now.since(self.since) >= SHORT_HOLD)
    }

    /// The names of the records of its keys.
    pub(super) fn records(&self) -> impl Iterator<Item = &str> {
        let all = self.args.records().enumerate();
        all.filter(|(place, _)| self.keys & (1 << place) != 0).map(|(_, name)| name)
    }

    /// The bit of this key in `keys`; zero for another key.
    pub(super) fn bit(&self, key: &LockKey) -> u64 {
        self.args.request.keys().iter().position(|it| it == key).map_or(0, |place| 1 << place)
    }

    /// The end of its minimum hold, if that is still to come.
    pub(super) fn hold_ends(&self, now: Timestamp) -> Option<Timestamp> {
        Some(self.since + self.hold).filter(|end| !self.hold.is_zero() && *end > now)
    }

    /// What to reclaim on each of its keys, so that it lasts until `until`.
    pub(super) fn claims(&self, now: Timestamp, until: Timestamp) -> impl Iterator<Item = Claim> {
        let (its_mode, permits) = self.share();
        self.records().map(move |key| Claim {
            key: key.to_owned(),
            holder: self.args.claim().to_owned(),
            token: self.token.get(),
            left: until.since(now),
            age: now.since(self.since),
            mode: mode(its_mode, permits),
        })
    }

    /// What its release needs to delete its record, if it may.
    pub(super) fn as_granted(&self) -> Option<AsGranted> {
        self.may_delete.then(|| AsGranted { args: Arc::clone(&self.args), token: self.token })
    }

    /// Its current mode and permits.
    pub(super) fn share(&self) -> (Mode, u32) {
        let request = &self.args.request;
        match (request.mode(), self.permits) {
            (Mode::Exclusive, Some(permits)) => (Mode::Shared { limit: Limit::UNLIMITED }, permits),
            (asked, permits) => (asked, permits.unwrap_or_else(|| request.permits())),
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use leasehold::{Runtime, Ttl, backend::AcquireRequest};

    use super::*;
    use crate::key::Keyspace;

    /// An exclusive lease of server 0, for the first 30 s of the clock.
    pub(in crate::recovery) fn lease(keys: &[&str], token: usize) -> OwnLease {
        let (ttl, id) = (Duration::from_secs(30), Runtime::tokio().lease_id());
        let names = keys.iter().map(|key| LockKey::new(key).unwrap());
        let request = AcquireRequest::for_keys(names, id, Ttl::new(ttl).unwrap()).unwrap();
        OwnLease {
            node: 0,
            args: Arc::new(AcquireArgs::new(&request, &Keyspace::new("lh").unwrap())),
            keys: (1 << keys.len()) - 1,
            token: FencingToken::new(token as u64).unwrap(),
            ttl,
            hold: Duration::ZERO,
            since: Timestamp::ORIGIN,
            until: Timestamp::ORIGIN + ttl,
            permits: None,
            recorded: None,
            on_server: false,
            has_moved: false,
            was_missed: false,
            may_delete: false,
            cover: Coverage::default(),
        }
    }
}
