//! What a program does while it has a guard.

use std::time::Duration;

use futures::FutureExt as _;
use leasehold::{Downgrade, Extension, Guard, Lease};

use super::{Program, entry::Entry};
use crate::{book::Terms, dice::Dice, expectation::Excuse, share::Share};

/// For how long some holders go on after a storm.
const AFTER_A_STORM: Duration = Duration::from_secs(10);
/// Shorter than every ttl, so that an extension by it mostly changes nothing.
const SHORT_EXTENSION: Duration = Duration::from_secs(1);
/// Longer than most ttls, and than the faults of most runs.
const LONG_EXTENSION: Duration = Duration::from_secs(25);

impl Program {
    /// Works for a time. Some programs do not stop when they lose their lease.
    pub(super) async fn hold(&self, lease: &Lease, time: Duration, stops: bool) {
        let (work, lost) = (self.sleep(time).boxed(), lease.lost().boxed());
        if stops { drop(futures::future::select(work, lost).await) } else { work.await }
    }

    pub(super) fn is_stormy(&self) -> bool {
        let last = self.book.open().last_storm.get().filter(|_| self.habits.outlasts_storms);
        last.is_some_and(|at| self.now() < self.until.min(at + AFTER_A_STORM))
    }

    /// Most faults can only harm a lease that is still held when the recovery is over.
    pub(super) async fn hold_through_the_storm(&self, lease: &Lease) {
        while self.is_stormy() && lease.is_valid() {
            self.sleep(Duration::from_secs(1)).await;
        }
    }

    /// Narrows or extends a lease. Returns the ttl of the extension, or zero.
    pub(super) async fn change(
        &self,
        entry: &Entry<'_>,
        guard: &mut Guard,
        dice: &mut Dice,
    ) -> Duration {
        let Terms { share, renews, .. } = self.book.open().tenures[entry.request].terms;
        let is_writer = share == Share::All && guard.lease().key().as_str().starts_with('r');
        if is_writer || share.permits() > 1 {
            self.narrow(entry, guard).await;
            Duration::ZERO
        } else if dice.percent(self.habits.mix.rarities * 2) {
            self.extend(entry, guard, SHORT_EXTENSION).await;
            SHORT_EXTENSION
        } else if renews {
            Duration::ZERO
        } else {
            let usual = Duration::from_millis(dice.pick(&self.habits.ttls).into());
            let ttl =
                if dice.percent(self.habits.mix.rarities * 4) { LONG_EXTENSION } else { usual };
            entry.change(share);
            self.extend(entry, guard, ttl).await;
            entry.change(share);
            ttl
        }
    }

    pub(super) async fn extend(&self, entry: &Entry<'_>, lease: &Lease, ttl: Duration) {
        let was_valid = lease.is_valid();
        let least = lease.valid_until().max(self.node.runtime().now() + ttl * 98 / 100);
        let answer = lease.extend(ttl).await;
        let is_ignored = matches!(answer, Ok(Extension::Lost)) && lease.is_valid();
        entry.expect(!is_ignored, "a guard has outlived a refused extension", Excuse::Nothing);
        if matches!(answer, Ok(Extension::Extended)) {
            entry.expect(was_valid, "an extension has revived a guard", Excuse::Nothing);
            entry.expect(
                lease.valid_until() >= least,
                "an extension is too short",
                Excuse::Servers,
            );
        }
    }

    /// Downgrades an exclusive lease, or gives one permit back.
    pub(super) async fn narrow(&self, entry: &Entry<'_>, guard: &mut Guard) {
        let share = self.book.open().tenures[entry.request].terms.share;
        let narrowed = if share == Share::All {
            entry.change(Share::Read);
            guard.downgrade().await
        } else {
            let kept = share.permits() - 1;
            entry.change(Share::Permits(kept));
            guard.keep_permits(kept).await
        };
        let is_ignored = matches!(narrowed, Ok(Downgrade::Lost)) && guard.is_valid();
        entry.expect(!is_ignored, "a guard has outlived a refused downgrade", Excuse::Nothing);
        if matches!(narrowed, Ok(Downgrade::Downgraded)) {
            self.book.open().tenures[entry.request].narrowed = Some(self.now());
        }
    }
}
