//! The leases that this process holds, or may be about to get. A server that may have lost them gets them again: they are restated.

use std::{
    collections::{BTreeSet, HashMap},
    mem,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use leasehold::{AcquireRequest, FencingToken, Grant, LeaseId, Timestamp, Ttl};

use crate::{args::AcquireArgs, connection::Epoch};

/// The leases that this process has received, on all servers of a backend.
#[derive(Debug, Default)]
pub(super) struct Leases {
    held: Mutex<HashMap<LeaseId, Held>>,
    /// How many waiters there are. Each may be granted a lease at any moment.
    waiting: AtomicUsize,
    /// The longest ttl ever in use, in ns.
    longest_ever: AtomicU64,
}

#[derive(Debug)]
struct Held {
    /// The server that has the lease, by the number of its roll call.
    at: usize,
    args: Arc<AcquireArgs>,
    token: FencingToken,
    ttl: Duration,
    hold: Duration,
    since: Timestamp,
    /// Its end, as its holder knows it.
    until: Timestamp,
    /// The permits that it has kept, if it was downgraded.
    permits: Option<u32>,
    /// It was released, but lasts for its minimum hold.
    released: bool,
    /// Whether the server knows of it in the current epoch.
    is_there: bool,
}

impl Held {
    /// Its current mode, as in [`AcquireArgs`].
    fn mode(&self) -> String {
        let asked = &self.args.mode;
        let Some(permits) = self.permits else { return asked.clone() };
        let limit = asked.split_once('.').map_or("0", |(_, limit)| limit);
        format!("s{permits}.{limit}")
    }
}

/// One lease on one key, as arguments of `restate.lua`.
pub(super) struct Restated {
    pub(super) id: LeaseId,
    pub(super) key: String,
    pub(super) args: [String; 3],
}

impl Leases {
    fn held(&self) -> MutexGuard<'_, HashMap<LeaseId, Held>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends an epoch of this server. Its answers no longer count, and in the next epoch the server knows none of the leases yet.
    pub(super) fn leave(&self, at: usize, epoch: &Epoch) {
        let mut held = self.held();
        epoch.end();
        held.values_mut().filter(|held| held.at == at).for_each(|held| held.is_there = false);
    }

    /// Takes note of leases that were restated in this epoch. If an attempt to restate very many leases is cut off, the next attempt leaves
    /// these out.
    pub(super) fn are_there(&self, epoch: &Epoch, restated: &[Restated]) {
        let mut held = self.held();
        if !epoch.is_over() {
            for lease in restated {
                if let Some(held) = held.get_mut(&lease.id) {
                    held.is_there = true;
                }
            }
        }
    }

    /// Called when keys have moved to other servers. `at` says which server has a record now. Returns the servers that must learn of a
    /// lease.
    pub(super) fn move_to(&self, at: impl Fn(&str) -> Option<usize>) -> BTreeSet<usize> {
        let mut held = self.held();
        let moved = held.values_mut().filter_map(|held| {
            let now = at(held.args.keys.first()?).filter(|now| *now != held.at)?;
            (held.at, held.is_there) = (now, false);
            Some(now)
        });
        moved.collect()
    }

    pub(super) fn has(&self, id: LeaseId) -> bool {
        self.held().contains_key(&id)
    }

    /// Whether this process has a lease or a minimum hold on this server, or waits for one anywhere.
    pub(super) fn has_any(&self, at: usize, now: Timestamp) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0
            || self.held().values().any(|held| held.at == at && held.until > now)
    }

    /// Whether this server must still learn of a lease. A released one does not count, since its release is sent anyway.
    pub(super) fn has_news(&self, at: usize) -> bool {
        self.held().values().any(|held| held.at == at && !held.is_there && !held.released)
    }

    /// Registers a waiter for a lease with this ttl. Until the returned value is dropped, this process counts as a holder.
    pub(super) fn wait(&self, ttl: Ttl) -> Waiting<'_> {
        self.uses(ttl.get());
        self.waiting.fetch_add(1, Ordering::Relaxed);
        Waiting(Some(self))
    }

    fn uses(&self, ttl: Duration) {
        let ttl = u64::try_from(ttl.as_nanos()).unwrap_or(u64::MAX);
        if self.longest_ever.load(Ordering::Relaxed) < ttl {
            self.longest_ever.fetch_max(ttl, Ordering::Relaxed);
        }
    }

    /// Takes note of a lease that was granted in this epoch. False if the epoch is over.
    pub(super) fn granted(
        &self,
        at: usize,
        epoch: &Epoch,
        request: &AcquireRequest,
        args: &Arc<AcquireArgs>,
        grant: &Grant,
    ) -> bool {
        let lease = Held {
            at,
            args: Arc::clone(args),
            token: grant.token,
            ttl: grant.ttl.get(),
            hold: request.min_hold().unwrap_or_default(),
            since: grant.since,
            until: grant.since + grant.ttl.get(),
            permits: None,
            released: false,
            is_there: true,
        };
        self.uses(lease.ttl);
        let mut held = self.held();
        // `leave` ends an epoch under the same lock. So it either sees this lease, or the epoch is over here.
        let counts = !epoch.is_over();
        if counts {
            held.insert(request.id(), lease);
        }
        counts
    }

    /// Takes note of an extended lease. The answered call was sent at `sent`.
    pub(super) fn extended(&self, id: LeaseId, sent: Timestamp, ttl: Ttl) {
        if let Some(held) = self.held().get_mut(&id) {
            held.ttl = held.ttl.max(ttl.get());
            held.until = held.until.max(sent + ttl.get());
        }
    }

    pub(super) fn raised(&self, id: LeaseId, token: FencingToken) {
        if let Some(held) = self.held().get_mut(&id) {
            held.token = held.token.max(token);
        }
    }

    /// Changes the permits that a lease keeps. Returns the old value.
    pub(super) fn set_permits(&self, id: LeaseId, permits: Option<u32>) -> Option<u32> {
        mem::replace(&mut self.held().get_mut(&id)?.permits, permits)
    }

    /// Takes note of a released lease. It lasts until its minimum hold is over.
    pub(super) fn released(&self, id: LeaseId, now: impl FnOnce() -> Timestamp) {
        let mut all = self.held();
        if let Some(held) = all.get_mut(&id)
            && !held.hold.is_zero()
            && held.since + held.hold > now()
        {
            held.until = held.since + held.hold;
            (held.released, held.is_there) = (true, false);
        } else {
            all.remove(&id);
        }
    }

    /// Removes a lease that is over, or that no caller has received.
    pub(super) fn lost(&self, id: LeaseId) {
        self.held().remove(&id);
    }

    /// The longest ttl of this process's leases on that server, and of what it may be waiting for on any server. Zero if there is neither.
    pub(super) fn longest(&self, at: usize, now: Timestamp) -> Duration {
        let mut all = self.held();
        all.retain(|_, held| held.until > now);
        let there = all.values().filter(|held| held.at == at && !held.released);
        let held = there.map(|held| held.ttl).max();
        let waits = self.waiting.load(Ordering::Relaxed) > 0;
        held.max(waits.then(|| self.longest_ever())).unwrap_or_default()
    }

    /// The longest ttl that this process ever used.
    pub(super) fn longest_ever(&self) -> Duration {
        Duration::from_nanos(self.longest_ever.load(Ordering::Relaxed))
    }

    /// Forgets the longest ttl, since this process is about to end.
    pub(super) fn forget_longest(&self) {
        self.longest_ever.store(0, Ordering::Relaxed);
    }

    /// The leases that this server must learn of in its current epoch. `new`: the epoch is new, so it does not know of released ones
    /// either.
    pub(super) fn restated(&self, at: usize, now: Timestamp, new: bool) -> Vec<Restated> {
        let all = self.held();
        let live = all.iter().filter(|(_, held)| {
            held.at == at && held.until > now && !held.is_there && (new || !held.released)
        });
        live.flat_map(|(id, held)| {
            let micros = |time: Duration| time.as_micros();
            let (left, age) = (held.until.since(now), now.since(held.since));
            let released = if held.released { 'r' } else { '-' };
            let numbers = format!("{} {} {} {released}", held.token, micros(left), micros(age));
            held.args.keys.iter().map(move |key| Restated {
                id: *id,
                key: key.clone(),
                args: [held.args.claim.clone(), numbers.clone(), held.mode()],
            })
        })
        .collect()
    }
}

/// A registered waiter. Until this is dropped, this process counts as a holder.
#[derive(Debug)]
pub(crate) struct Waiting<'a>(Option<&'a Leases>);

impl Waiting<'_> {
    /// For a process that keeps no list of its leases.
    pub(super) const fn unlisted() -> Self {
        Self(None)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        if let Some(leases) = self.0 {
            leases.waiting.fetch_sub(1, Ordering::Relaxed);
        }
    }
}
