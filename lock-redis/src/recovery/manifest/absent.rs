//! The leases of absent processes that this process has still to reclaim.
//!
//! They are reclaimed in slices, and what is done stays done. So the work ends on any server that
//! responds, however slow it is and however often the connection breaks.

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    mem,
    sync::{Arc, Weak},
    time::Duration,
};

use super::{copies::Copies, revoked::Revoked, text::Manifest};
use crate::{recovery::leases::Claim, reply::Registered};

/// The pending reclaims of one epoch, by process name.
#[derive(Debug, Default)]
pub(crate) struct Absent {
    all: BTreeMap<String, Work>,
    /// The completed processes, formatted as an argument of the next heartbeat.
    done: String,
    /// Whether a lease was reclaimed since the last heartbeat.
    has_progressed: bool,
    /// Alive while an attempt is in progress.
    attempt: Weak<()>,
    /// How many attempts in a row have failed.
    pub(crate) failures: u32,
}

#[derive(Debug)]
struct Work {
    manifest: String,
    /// Whether the server waits for the process. Otherwise it had opened without knowing of it.
    is_awaited: bool,
    /// `None` until the manifest was read.
    remaining: Option<Remaining>,
}

#[derive(Debug, Default)]
struct Remaining {
    /// The number of the manifest.
    number: u64,
    claims: Vec<Claim>,
    /// The initial number of claims.
    all: usize,
    /// The server time to which the claims' durations are relative.
    at: u64,
    /// How many of the last claims are in the current slice.
    in_slice: usize,
    /// How many of the first claims the server could not store in this attempt.
    rejected: usize,
}

impl Absent {
    /// Records the response to a heartbeat. Nothing more is reclaimed for a process that is back,
    /// or for which another has finished.
    pub(crate) fn record_heartbeat(&mut self, reply: &Registered) {
        self.all.retain(|name, work| !work.is_awaited || reply.awaited.may_include(name));

        for (name, manifest) in &reply.absent {
            if self.all.get(name).is_none_or(|work| work.manifest != *manifest) {
                let work = Work {
                    manifest: manifest.clone(),
                    is_awaited: reply.closed != 0,
                    remaining: None,
                };
                self.all.insert(name.clone(), work);
            }
        }
    }

    /// Takes the heartbeat's arguments: the completed processes, and whether there was any
    /// progress.
    pub(crate) fn take_args(&mut self) -> (String, bool) {
        (mem::take(&mut self.done), mem::take(&mut self.has_progressed))
    }

    /// Whether the next heartbeat has progress to report.
    pub(crate) const fn has_progress(&self) -> bool {
        self.has_progressed
    }

    /// Begins an attempt, which also retries the leases that the last one could not store. It lasts
    /// until the returned value is dropped. `None` if another attempt is in progress.
    pub(crate) fn begin(&mut self) -> Option<Arc<()>> {
        let attempt = (self.attempt.strong_count() == 0).then(Arc::default)?;
        self.attempt = Arc::downgrade(&attempt);
        self.all
            .values_mut()
            .filter_map(|work| work.remaining.as_mut())
            .for_each(|remaining| remaining.rejected = 0);
        Some(attempt)
    }

    /// The processes whose manifests were not read yet.
    pub(crate) fn unread(&self) -> Vec<String> {
        self.all
            .iter()
            .filter(|(_, work)| work.remaining.is_none())
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// The next leases to reclaim, up to `max`. `now` is a time that the server's clock has
    /// already reached, so no lease expires early. A process whose leases are unknown is left to
    /// others.
    pub(crate) fn next_slice(
        &mut self,
        max: usize,
        copies: &Copies,
        revoked: &Revoked,
        now: u64,
    ) -> Vec<Claim> {
        let mut slice = Vec::new();
        self.all.retain(|name, work| {
            work.remaining =
                work.remaining.take().or_else(|| read(copies, name, &work.manifest, now));
            let Some(remaining) = &mut work.remaining else { return false };

            remaining.age_to(now, revoked);
            remaining.in_slice =
                (remaining.claims.len() - remaining.rejected).min(max - slice.len());
            slice.extend_from_slice(
                &remaining.claims[remaining.claims.len() - remaining.in_slice..],
            );
            true
        });
        slice
    }

    /// Records the responses to a slice, of which the server could not store `rejected`. Returns
    /// the completed processes, each with its number of leases.
    pub(crate) fn reclaimed(&mut self, rejected: &[Claim]) -> Vec<(String, usize)> {
        let mut completed = Vec::new();
        self.all.retain(|name, work| {
            let Some(remaining) = &mut work.remaining else { return true };
            let mut slice = remaining.claims.split_off(remaining.claims.len() - remaining.in_slice);
            slice.retain(|claim| rejected.contains(claim));
            self.has_progressed |= slice.len() < mem::take(&mut remaining.in_slice);
            remaining.rejected += slice.len();
            remaining.claims.splice(..0, slice);

            if remaining.claims.is_empty() {
                let _infallible = writeln!(self.done, "{} {name}", remaining.number);
                self.has_progressed = true;
                completed.push((name.clone(), remaining.all));
            }

            // Rejected leases are tried again only while the server awaits their process.
            remaining.claims.len() > if work.is_awaited { 0 } else { remaining.rejected }
        });
        completed
    }
}

impl Remaining {
    /// Makes the claims' durations relative to `now`, and drops expired and revoked leases.
    fn age_to(&mut self, now: u64, revoked: &Revoked) {
        let passed = Duration::from_micros(now.saturating_sub(self.at));
        let mut index = 0;
        let rejected = mem::take(&mut self.rejected);

        self.claims.retain_mut(|claim| {
            claim.left = claim.left.saturating_sub(passed);
            claim.age += passed;
            let lasts = !claim.left.is_zero() && !revoked.contains(claim.id());
            self.rejected += usize::from(lasts && index < rejected);
            index += 1;
            lasts
        });

        self.at = self.at.max(now);
    }
}

/// The leases in a manifest at `now` on the server's clock. `None` if they are not known: pieces
/// are missing, and the leases may still last.
fn read(copies: &Copies, name: &str, text: &str, now: u64) -> Option<Remaining> {
    let manifest = Manifest::read(text)?;
    let copy = copies.pieces(name)?;
    let claims = match manifest.pieces.clone() {
        Some(numbers) if copy.has_all(&numbers) => {
            let pieces =
                copy.from(*numbers.start()).take_while(|(number, _)| numbers.contains(number));
            manifest.claims(pieces.map(|(_, text)| text), now)?
        }
        Some(_) => manifest.has_expired(now).then(Vec::new)?,
        None => manifest.claims(std::iter::empty(), now)?,
    };
    Some(Remaining {
        number: manifest.number,
        all: claims.len(),
        claims,
        at: now,
        ..Remaining::default()
    })
}
