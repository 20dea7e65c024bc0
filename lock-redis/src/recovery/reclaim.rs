//! Reclaims leases and releases: stores them again on a server that may have lost them, or to which
//! their slots have moved.

use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use leasehold::{Error, Result, observe};

use super::{
    manifest::{Claim, State},
    memory::Memory,
    registration::{Call, Registration},
    unreclaimed::Reclaimed,
};
use crate::{
    connection::{Connection, Epoch, who},
    error::has_moved,
    reply::{self, Restored},
    scripts::Op,
};

/// How many leases one script reclaims.
const RECLAIMED_AT_ONCE: usize = 128;
/// How many of these scripts are in flight at a time.
const RECLAIMING: usize = 32;
/// How many leases of absent processes are reclaimed between two heartbeats. The operations of this
/// process wait behind them.
const SLICE: usize = 4 * RECLAIMED_AT_ONCE;
/// After so many failed attempts in a row to reclaim for them, that is a warning.
const FAILS_REPEATEDLY: u32 = 3;
/// After this time, a release that was in flight has usually been answered.
const AFTER_ITS_RELEASE: Duration = Duration::from_secs(1);

impl Registration {
    /// Has this process awaited, reclaims its leases, and only then reports it as present.
    pub(super) async fn report(
        &self,
        connection: &Connection,
        epoch: &Epoch,
        memory: &mut Memory,
        call: Call,
    ) -> Result<()> {
        let leases = &self.process.leases;
        if !epoch.has_answer() && leases.has_leases(self.number, self.runtime.now()) {
            self.call(connection, epoch, memory, Call::Reclaiming).await?;
            if memory.revoked.has_unread() {
                self.copy(connection, memory, &[]).await?;
            }
        }
        // A first replica or other settings end an epoch only for us: the server has lost nothing.
        let is_another = epoch.last_answer().since != memory.settled_since;
        let lost_at = is_another.then(|| epoch.began());
        let reclaimed =
            leases.reclaimed(self.number, self.runtime.now(), !epoch.is_settled(), lost_at);
        let chunks = whole_leases(&reclaimed, at_once(connection));
        let each: Vec<_> = chunks.map(|some| self.reclaim_own(connection, epoch, some)).collect();
        futures::stream::iter(each).buffered(RECLAIMING).try_collect::<()>().await?;
        self.call(connection, epoch, memory, call).await?;
        epoch.settle();
        memory.settled_since = epoch.last_answer().since;
        // This process may be the only witness of the next restart. Heartbeats read the rest.
        if let Err(error) = self.copy_what_is_new(connection, memory).await {
            observe::debug!(%error, "the manifests of others are read with the next heartbeat");
        }
        Ok(())
    }

    async fn reclaim_own(
        &self,
        connection: &Connection,
        epoch: &Epoch,
        some: &[Reclaimed],
    ) -> Result<()> {
        let claims: Vec<_> = some.iter().map(|lease| (&lease.claim, lease.state)).collect();
        let answers = reclaim(connection, epoch, &claims).await?;
        if answers.is_empty() {
            return Ok(());
        }
        let (leases, now) = (&self.process.leases, self.runtime.now());
        for (lease, answer) in some.iter().zip(answers).filter(|it| it.0.state.was_used()) {
            let is_held = lease.state.is_held();
            match answer {
                // Another lease has taken its place, or it could not be restored.
                Ok(Restored::No) | Err(_) if is_held => {
                    observe::warn!(
                        record = lease.claim.key,
                        "a lease can't be reclaimed: its key was granted again, or revoked"
                    );
                    self.process.lose(lease.id);
                }
                Ok(Restored::No) | Err(_) => self.process.missed(lease.id),
                Ok(restored) => {
                    if restored == Restored::Late {
                        self.process.missed(lease.id);
                    }
                    // Its release may have arrived first, and then this call has restored it. One
                    // that has run out ends by itself, and its id may be granted again.
                    if is_held && !leases.has(lease.id, now) && lease.until > self.runtime.now() {
                        self.take_back(connection, lease);
                    }
                }
            }
        }
        leases.are_there(self.number, epoch, some);
        epoch.reclaim(some.len());
        Ok(())
    }

    /// Releases a lease that nobody holds. If its own release comes later, this has done its work.
    fn take_back(&self, connection: &Connection, lease: &Reclaimed) {
        if let Some(open) = self.process.leases.table.lock().releases.open.get_mut(&lease.id) {
            open.reclaimed = true;
        }
        let (runtime, connection) = (self.runtime.clone(), connection.clone());
        let (key, id) = (lease.claim.key.clone(), [&lease.id.expose_hex(), " leave "].concat());
        self.runtime.spawn(Box::pin(async move {
            runtime.sleep(AFTER_ITS_RELEASE).await;
            let epoch = connection.epoch();
            let mark_and_quarantine = [epoch.mark(), " ", &epoch.quarantine_arg()].concat();
            let args = [id.as_bytes(), mark_and_quarantine.as_bytes()];
            if let Err(error) = connection.run(Op::Release, &[key], &args).await {
                observe::debug!(%error, "a lease that nobody holds ends with its ttl");
            }
        }));
    }

    /// Reclaims the latest releases, once in each epoch. Exclusion does not depend on that, so it
    /// comes after the heartbeat, and leaves the server time for those of other processes.
    pub(super) async fn reclaim_releases(&self, connection: &Connection) -> Result<()> {
        let epoch = connection.epoch();
        if !epoch.has_releases() {
            let releases = self.process.leases.releases(self.number, self.runtime.now());
            let in_flight = RECLAIMED_AT_ONCE / at_once(connection);
            // A release that fails on its key leaves only that key taken.
            reclaim_all(connection, &epoch, &releases, State::Released, in_flight).await?;
            epoch.got_releases();
        }
        Ok(())
    }

    /// Reclaims the leases of the absent processes that the server has named, so that it need not
    /// wait for them. One whose leases can't be reclaimed is awaited further.
    pub(super) async fn reclaim_for_absent(&self, connection: &Connection) -> Result<()> {
        let Ok(_only_here) = self.reclaiming_for_absent.try_lock() else { return Ok(()) };
        let epoch = connection.epoch();
        let mut memory = self.lock_memory().await?;
        let mut failure = None;
        memory.absent.begin();
        while !epoch.is_over() {
            let unread = memory.absent.unread();
            while !unread.is_empty() && self.copy(connection, &mut memory, &unread).await? {}
            let Memory { absent, copies, revoked, .. } = &mut *memory;
            let slice = absent.next_slice(SLICE, copies, revoked, epoch.last_answer().at);
            let mut refused = Ok(Vec::new());
            if !slice.is_empty() {
                // Other heartbeats need not wait for this.
                drop(memory);
                refused = reclaim_all(connection, &epoch, &slice, State::Held, RECLAIMING).await;
                memory = self.lock_memory().await?;
            }
            let (refused, errors): (Vec<_>, Vec<_>) = match refused {
                _ if epoch.is_over() => break,
                Ok(refused) => refused.into_iter().unzip(),
                Err(error) => {
                    failure = Some(error);
                    break;
                }
            };
            failure = failure.or(errors.into_iter().next());
            for (name, leases) in memory.absent.reclaimed(&refused) {
                let (server, process) = (connection.address().to_string(), who(&name));
                observe::info!(server, %process, leases, "reclaimed for an absent process");
            }
            if memory.absent.has_news() {
                self.call(connection, &epoch, &mut memory, Call::Update).await?;
            } else if slice.is_empty() {
                break;
            }
        }
        memory.absent.failures = failure.as_ref().map_or(0, |_| memory.absent.failures + 1);
        let Some(error) = failure else { return Ok(()) };
        let (server, error) = (connection.address().to_string(), &error as &dyn std::error::Error);
        if memory.absent.failures == FAILS_REPEATEDLY {
            observe::warn!(
                server,
                error,
                "new locks wait: the leases of an absent process can't be reclaimed"
            );
        } else {
            observe::debug!(server, error, "can't reclaim for an absent process");
        }
        Ok(())
    }
}

fn at_once(connection: &Connection) -> usize {
    if connection.is_in_cluster() { 1 } else { RECLAIMED_AT_ONCE }
}

/// Chunks of about this size, each with all keys of its leases: one answer marks a lease as
/// reclaimed, and the next script may never arrive.
fn whole_leases(mut rest: &[Reclaimed], size: usize) -> impl Iterator<Item = &[Reclaimed]> {
    std::iter::from_fn(move || {
        let last = rest.get(size - 1).or(rest.last())?.id;
        let more = rest.iter().skip(size).take_while(|it| it.id == last).count();
        rest.split_off(..rest.len().min(size + more))
    })
}

/// Reclaims all in one state. Returns those that the server could not store, and why. A lease that
/// is over is not among them.
async fn reclaim_all<'a>(
    connection: &Connection,
    epoch: &Epoch,
    claims: &'a [Claim],
    state: State,
    in_flight: usize,
) -> Result<Vec<(&'a Claim, Error)>> {
    let claims: Vec<_> = claims.iter().map(|claim| (claim, state)).collect();
    let chunks = claims.chunks(at_once(connection));
    let each: Vec<_> = chunks.clone().map(|some| reclaim(connection, epoch, some)).collect();
    let answers: Vec<_> =
        futures::stream::iter(each).buffered(in_flight.min(RECLAIMING)).try_collect().await?;
    let answered = chunks.zip(answers).flat_map(|(some, answers)| some.iter().zip(answers));
    Ok(answered.filter_map(|((claim, _), answer)| Some((*claim, answer.err()?))).collect())
}

/// One call of `reclaim.lua`. No answers if another server has the key now.
async fn reclaim(
    connection: &Connection,
    epoch: &Epoch,
    some: &[(&Claim, State)],
) -> Result<Vec<Result<Restored>>> {
    let keys: Vec<_> = some.iter().map(|(claim, _)| claim.key.as_str()).collect();
    let words: Vec<_> = some.iter().flat_map(|(claim, state)| claim.args(*state)).collect();
    let since = epoch.last_answer().since.to_string();
    let open = if epoch.is_open() { "1" } else { "" };
    let words = words.iter().map(String::as_str).chain([&since, open, epoch.mark()]);
    let args: Vec<_> = words.map(str::as_bytes).collect();
    match connection.run(Op::ReclaimLeases, &keys, &args).await {
        Ok(answer) => reply::reclaimed(&answer, keys.len()),
        Err(error) if has_moved(&error) => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}
