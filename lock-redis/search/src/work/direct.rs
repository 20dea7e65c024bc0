//! A program that calls the backend without a `Locker`. Nobody renews its leases, notifies it of a
//! loss, or releases what it has stopped waiting for.

use std::time::Duration;

use futures::FutureExt as _;
use leasehold::{
    Holder, Limit, LockKey, Mode, Result, Ttl,
    backend::{AcquireRequest, Grant, TryAcquire},
};

use super::{Program, entry::Entry};
use crate::{
    book::{Held, How, LIMIT, Terms},
    dice::Dice,
    habits::Role,
    share::Share,
};

impl Program {
    /// It always uses the same ttl, since the next primary waits only for the longest that it
    /// knows.
    pub(super) async fn direct_round(&self, dice: &mut Dice) -> Result<()> {
        let key = self.habits.draw_key(dice);
        let share = if self.key(key).starts_with('s') { Share::Permits(1) } else { Share::All };
        let ttl = Duration::from_millis(self.habits.ttls[0].into());
        let is_hasty = self.role() == Role::Hasty;
        let (entry, request, held) = self.ask_directly(key, share, ttl, is_hasty).await?;
        if let Some(held) = held {
            self.sleep(dice.span(self.habits.holds).min(held.remaining())).await;
            self.ask_for_more(&request, &held).await;
            entry.end(How::Done);
        } else {
            self.sleep(dice.span(&[1, 8_000])).await;
        }
        self.node.backend().release(request.key(), request.id()).await.map(drop)
    }

    /// Tries for a key. Returns the lease too, if it gets one. A hasty try reads no answer.
    pub(super) async fn ask_directly(
        &self,
        key: usize,
        share: Share,
        ttl: Duration,
        is_hasty: bool,
    ) -> Result<(Entry<'_>, AcquireRequest, Option<Held>)> {
        let runtime = self.node.runtime();
        let mode = match share {
            Share::All => Mode::Exclusive,
            Share::Read => Mode::READ,
            Share::Permits(_) => Mode::Shared { limit: Limit::new(LIMIT)? },
        };
        let terms = Terms { may_stay: true, ..Terms::of(share, ttl, Duration::ZERO) };
        let (entry, name) = (self.enter(&[key], terms), LockKey::new(self.key(key))?);
        let request = AcquireRequest::new(name, runtime.lease_id(), Ttl::new(ttl)?)
            .with_mode(mode, share.permits().max(1))?
            .with_holder(Holder::new(entry.request.to_string())?);
        let granted = self.try_twice(&request, is_hasty).await;
        let held = granted.map(|Grant { token, ttl, since }| Held::Direct {
            token,
            until: since + ttl.get() * 98 / 100,
            runtime: runtime.clone(),
        });
        match &held {
            Some(held) => entry.get(0, held.clone()),
            None => entry.end(How::Cancelled),
        }
        Ok((entry, request, held))
    }

    /// Repeats a try under the same id if it fails, or if the program has not read its answer.
    async fn try_twice(&self, request: &AcquireRequest, is_hasty: bool) -> Option<Grant> {
        let backend = self.node.backend();
        for _ in 0..2 {
            let mut trying = backend.try_acquire(request);
            let answer =
                if is_hasty { (&mut trying).now_or_never() } else { Some((&mut trying).await) };
            match answer {
                Some(Ok(TryAcquire::Granted(grant))) => return Some(grant),
                Some(Ok(TryAcquire::Held(_))) => return None,
                Some(Err(_)) | None => self.sleep(Duration::from_millis(50)).await,
            }
        }
        None
    }

    /// Asks throughout a storm to keep more permits than the lease has. That must change nothing.
    async fn ask_for_more(&self, request: &AcquireRequest, held: &Held) {
        let backend = self.node.backend();
        while self.is_stormy() && held.is_valid() {
            if let Some(downgrader) = backend.downgrader() {
                let _refused = downgrader.keep_permits(request.key(), request.id(), LIMIT).await;
            }
            self.sleep(Duration::from_millis(300)).await;
        }
    }
}
