//! What each operation needs of recovery before it is sent, and before its answer counts.

use std::{sync::Arc, time::Duration};

use leasehold::{FencingToken, LeaseId, Result, Timestamp, Ttl, backend::Grant};

use super::{
    context::epoch_over,
    round::Round,
    step::{Catch, Check, Need, Reliance, Step},
};
use crate::{
    args::AcquireArgs,
    error::Again,
    recovery::{
        leases::{Lease, Leases},
        server::{Server, Setup},
    },
};

/// How much later than a waiter's last call its lease may begin.
const ON_ITS_WAY: Duration = Duration::from_secs(1);

/// What an operation is about to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Intent {
    Acquire,
    Extend,
    /// To make this exclusive lease a shared one.
    Share(LeaseId),
    /// To change the permits or the token of a lease.
    Change,
    Revoke,
}

/// What the server has answered to an operation.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// Nothing that concerns recovery.
    Other,
    /// The lease with this id is [in the table](granted).
    Granted(LeaseId, Grant),
    /// A waiter for a lease with this ttl, whose call was sent at `sent`, has a place in the queue.
    Queued {
        sent: Timestamp,
        ttl: Ttl,
        is_slow: bool,
    },
    /// The grace period has refused an acquire.
    Closed,
    /// A renewal that was sent at `sent` has extended some leases, and has not found others.
    Extended {
        sent: Timestamp,
        extended: Vec<(LeaseId, Ttl)>,
        missing: Vec<LeaseId>,
    },
    Downgraded {
        id: LeaseId,
        is_missing: bool,
    },
    Raised(LeaseId, FencingToken),
    /// These leases were revoked, and would have lasted for so long.
    Revoked(Vec<LeaseId>, Duration),
}

/// What must be done before an operation is sent in the epoch with this number. `None` if nothing.
pub(crate) fn admit(server: &Server, epoch: u64, intent: Intent) -> Result<Option<Box<Round>>> {
    if !server.epoch.counts(epoch) {
        return Err(Again::Unsent.error());
    }
    let checks = match intent {
        Intent::Acquire if server.epoch.is_settled() && !server.is_unconfirmed => return Ok(None),
        Intent::Acquire => vec![Check::Reclaimed, Check::Reconfirmed],
        Intent::Extend => vec![Check::Reclaimed, Check::Reconfirmed, Check::Extendable],
        Intent::Share(id) => vec![Check::Reclaimed, Check::DowngradePublished(id)],
        Intent::Change => vec![Check::Reclaimed],
        Intent::Revoke => return Ok(None),
    };
    Ok(Some(Round::of(checks.into_iter().map(Step::Check))))
}

/// What must be done before the caller gets an answer from the epoch with this number. `None` if
/// nothing.
pub(crate) fn judge(
    server: &mut Server,
    leases: &mut Leases,
    epoch: u64,
    outcome: Outcome,
    now: Timestamp,
) -> Option<Box<Round>> {
    let (check, harmless) = (Step::Check, |words| Step::Catch(Catch::Harmless(words)));
    Some(match outcome {
        Outcome::Other => return None,
        Outcome::Granted(id, Grant { ttl, since: sent, .. }) => {
            if server.covers(sent, ttl.get(), now) && server.epoch.counts(epoch) {
                return None;
            }
            let reliable = Check::Reliable(Reliance { sent, ttl: ttl.get(), ids: vec![id] });
            let ungranted = Step::Catch(Catch::Ungranted(id));
            Round::of([check(reliable), check(Check::StillHeld(id)), ungranted])
        }
        // A grant can be pushed to it only if it could rely on that at once.
        Outcome::Queued { sent, ttl, is_slow } => {
            let ttl = ttl.get() + ON_ITS_WAY;
            // On a slow server it would miss its offer meanwhile, or lose its place.
            if (server.is_registered(sent + ttl) && server.accepts(sent, now)) || is_slow {
                return None;
            }
            let reliable = Check::Reliable(Reliance { sent, ttl, ids: Vec::new() });
            Round::of([check(reliable), harmless("a waiter will ask for its lease itself")])
        }
        Outcome::Closed => Round::of([
            check(Check::AskedWhetherOpen),
            harmless("the server does not say whether it grants by now"),
            check(Check::StillClosed),
        ]),
        Outcome::Extended { sent, extended, missing } => Round::of([
            check(Check::NotFlushed(missing.clone())),
            check(Check::Extended { sent, extended, missing }),
            check(Check::SameEpoch),
        ]),
        Outcome::Downgraded { id, is_missing } => {
            let missing = Vec::from_iter(is_missing.then_some(id));
            Round::of([Check::NotFlushed(missing), Check::NotMissed(id)].map(check))
        }
        Outcome::Raised(id, token) => {
            leases.raised(id, token, now);
            Round::of([check(Check::SameEpoch)])
        }
        Outcome::Revoked(ids, _) if ids.is_empty() || !server.settings.publishes_manifest => {
            return None;
        }
        Outcome::Revoked(ids, left) => Round::of([
            Step::ReportIf(Need::Revoked(ids, left)),
            harmless("a revocation is registered with the next heartbeat"),
        ]),
    })
}

/// Puts a lease into the table that the server has granted in the epoch with this number.
/// `is_plain`: by a fast path, so that its record is known. No caller may get it if this fails.
pub(crate) fn granted(
    server: &Server,
    leases: &mut Leases,
    epoch: u64,
    (args, grant): (&Arc<AcquireArgs>, &Grant),
    is_plain: bool,
    now: impl FnOnce() -> Timestamp,
) -> Result<()> {
    if !server.epoch.counts(epoch) {
        return Err(epoch_over());
    }
    let may_delete = is_plain && args.needs_no_record() && server.deletes_records(grant.since);
    // A request that was sent in time may have been executed long after the last confirmation.
    let recorded = (server.settings.setup != Setup::Address).then(now);
    leases.granted(Lease::granted(server.settings.shard, args, grant, recorded, may_delete));
    Ok(())
}

/// Whether a waiter may have the lease that a message from the epoch with this id has announced.
/// If not, it asks for that lease.
pub(crate) fn accepts_pushed(
    server: &mut Server,
    leases: &mut Leases,
    epoch_id: &str,
    (args, grant): (&Arc<AcquireArgs>, &Grant),
    now: Timestamp,
) -> bool {
    let (epoch, is_plain) = (server.epoch.number, false);
    if server.epoch.id != epoch_id
        || granted(server, leases, epoch, (args, grant), is_plain, || now).is_err()
    {
        return false;
    }
    let is_covered = server.covers(grant.since, grant.ttl.get(), now);
    if !is_covered {
        leases.set_aside(args.request.id());
    }
    is_covered
}
