//! Whether the server grants new locks, and how to wait until it does.

use std::time::Duration;

use leasehold::{Timestamp, observe, timeout_at};

use super::{
    log::COME_BACK,
    registration::{Call, Registration},
};
use crate::{
    connection::{Connection, Epoch, Grants},
    timing::{CONFIRMED_FOR, GRACE},
};

/// An answer that is newer than this is used instead of asking again.
const NEWS: Duration = Duration::from_millis(50);
/// How often a process asks the server again while the server waits for other processes.
const WHILE_CLOSED: Duration = Duration::from_millis(250);

/// How many round trips it may take to learn that the server has opened.
const ROUND_TRIPS_TO_OPEN: u32 = 3;

impl Registration {
    /// Whether the server now grants new locks, after it has refused one. Asks the server, unless
    /// its last answer is new.
    pub(crate) async fn is_quarantine_over(&self, connection: &Connection) -> bool {
        let epoch = connection.epoch();
        let is_new = || {
            let now = self.runtime.now();
            let recent = now.since(epoch.last_answer().sent) < NEWS;
            epoch.is_open() || (recent && !epoch.remaining_quarantine(now).is_zero())
        };
        if !is_new()
            && let Ok(mut memory) = self.lock_memory().await
            && !is_new()
            && let Err(error) = self.call_or_reclaim(connection, &mut memory, Call::Update).await
        {
            observe::debug!(%error, "the server does not say whether it grants by now");
        }
        epoch.is_open()
    }

    /// Waits until leases may be extended. False if that is not before `until`. After a failover,
    /// the old primary may go on for a while. It would not know of an extension, and could grant
    /// the key to somebody else.
    pub(crate) async fn wait_to_extend(&self, until: Timestamp) -> bool {
        let mut answers = self.grants.subscribe();
        loop {
            let (from, now) = (self.extends_from(&self.epoch()), self.runtime.now());
            if now >= from || now >= until {
                return now >= from;
            }
            timeout_at(self.runtime.clock(), from.min(until), answers.changed()).await;
        }
    }

    pub(crate) fn may_extend(&self, epoch: &Epoch) -> bool {
        epoch.is_open() || self.runtime.now() >= self.extends_from(epoch)
    }

    fn extends_from(&self, epoch: &Epoch) -> Timestamp {
        if epoch.is_open() {
            return Timestamp::ORIGIN;
        }
        let latest = epoch.met() + self.margin;
        epoch.last_answer().extends_from.map_or(latest, |from| from.min(latest))
    }

    /// Waits until the quarantine is over. False if that is not before `until`.
    pub(crate) async fn wait_until_open(&self, until: Timestamp) -> bool {
        let mut grants = self.grants.subscribe();
        let open = grants.wait_for(|grants| *grants == Grants::All);
        timeout_at(self.runtime.clock(), until, open).await.is_some_and(|open| open.is_ok())
    }

    /// Whether the quarantine most likely lasts beyond `deadline`. In its first seconds this is
    /// false, since most processes come back then.
    pub(crate) fn quarantine_outlasts(&self, deadline: Timestamp) -> bool {
        let (epoch, now) = (self.epoch(), self.runtime.now());
        !epoch.is_open()
            && now.since(epoch.met()) > COME_BACK
            && now + epoch.remaining_quarantine(now) > deadline
    }

    /// Waits until the quarantine is over, unless the server waits for other processes. So the
    /// first lock on a new server is granted, not refused.
    pub(crate) async fn wait_for_short_quarantine(&self, mut until: Timestamp) {
        // After a failover by Sentinels it is longer.
        let left = self.remaining_quarantine();
        if self.publishes_manifest && left <= GRACE + CONFIRMED_FOR {
            until = until.max(self.runtime.now() + left + GRACE);
        }
        // The last answer has just come. A slow server takes as long for each further one.
        let round_trip = self.runtime.now().since(self.epoch().last_answer().sent);
        let until = until + round_trip * ROUND_TRIPS_TO_OPEN;
        let mut grants = self.grants.subscribe();
        let decided = grants.wait_for(|grants| *grants != Grants::Soon);
        let _late = timeout_at(self.runtime.clock(), until, decided).await;
    }

    /// How much longer the quarantine lasts at most.
    pub(crate) fn remaining_quarantine(&self) -> Duration {
        self.epoch().remaining_quarantine(self.runtime.now())
    }

    /// How soon the server must be asked again whether its quarantine is over. `None` if it is.
    pub(crate) fn recheck_after(&self) -> Option<Duration> {
        let grants = *self.grants.borrow();
        let usual = match grants {
            Grants::All => return None,
            Grants::Awaits if self.remaining_quarantine().is_zero() => WHILE_CLOSED,
            Grants::Awaits | Grants::Soon => {
                let left = self.remaining_quarantine() + Duration::from_millis(5);
                left.mul_f64(1.25).min(WHILE_CLOSED)
            }
        };
        let certain = self.epoch().last_answer().earliest_end.since(self.runtime.now());
        Some(usual.max(certain.min(GRACE)))
    }
}
