//! What all operations share, and those that run in the background as a whole.
//!
//! A restart or a failover begins a new epoch of a server, which is named by its mark. The server
//! may then have lost leases, so it grants nothing new for a while: the quarantine. Meanwhile the
//! processes on its list of possible holders store their leases there again: they reclaim them.

use std::{fmt, pin::pin, slice, sync::Arc, time::Duration};

use futures::future::{BoxFuture, pending, select};
use leasehold::{
    __internal::Opaque, Downgrade, Effect, Error, ErrorKind, Extension, KeyState, LeaseId, LockKey,
    Result, Revoked, Runtime, Ttl, backend::ExtendRequest, observe, timeout_at,
};

use super::{
    dropped::{About, Dropped, Earlier},
    refusal_log::RefusalLog,
    sent_ids::SentIds,
};
use crate::{
    key::Keyspace,
    node::{Link, Resend},
    recovery::{Process, Registration, SHORT_QUARANTINE},
    reply,
    scripts::Op,
    topology::Nodes,
};

/// What all parts of a backend share.
pub(crate) struct Core {
    /// The servers, with the connections to them.
    pub(crate) nodes: Opaque<Nodes>,
    /// The leases of this process.
    pub(crate) process: Arc<Process>,
    /// The names of keys on the server.
    pub(crate) keyspace: Keyspace,
    pub(crate) sent_ids: SentIds,
    pub(crate) dropped: Dropped,
    pub(crate) runtime: Runtime,
    /// Logs refusals that a person has to fix.
    pub(crate) refusal_log: RefusalLog,
    /// The longest ttl that a lease can have, if there is a limit.
    pub(crate) max_ttl: Option<Duration>,
    /// How long a waiter keeps its place in the queue without asking again.
    pub(crate) ticket_ttl: Duration,
    /// How long a single call waits for an answer.
    pub(crate) response_timeout: Duration,
    /// An acquire may still reach the server this long after it was sent.
    pub(crate) max_transit: Duration,
}

/// What became of a call to extend leases.
enum ExtendAnswer {
    Extended(Vec<Result<Extension>>),
    /// Not sent: it is too soon after a restart or a failover to extend leases on this connection.
    NotYet(Arc<Registration>),
}

impl Core {
    pub(crate) async fn extend(&self, key: &LockKey, id: LeaseId, ttl: Ttl) -> Result<Extension> {
        self.check_ttl(ttl)?;
        let leases = [ExtendRequest { key: key.clone(), id, ttl }];
        let extended = self.extend_all(&leases, Resend::UntilTimeout).await?;
        extended.into_iter().next().unwrap_or(Ok(Extension::Lost))
    }

    /// One call of `extend.lua`, for leases that use the same connection.
    pub(crate) async fn extend_all(
        &self,
        leases: &[ExtendRequest],
        resend: Resend,
    ) -> Result<Vec<Result<Extension>>> {
        let Some(first) = leases.first() else {
            return Ok(Vec::new());
        };
        let records: &Vec<_> =
            &leases.iter().map(|lease| self.keyspace.record(&lease.key)).collect();
        let args = leases
            .iter()
            .flat_map(|lease| [lease.id.expose_hex(), lease.ttl.as_micros().to_string()]);
        let args: Vec<_> = args.collect();
        let args: &Vec<_> = &args.iter().map(String::as_bytes).collect();
        let until = match resend {
            Resend::Until(until) => until,
            // Long enough for the usual quarantine after a restart.
            _ => self.runtime.now() + self.response_timeout.max(SHORT_QUARANTINE),
        };
        loop {
            let extending = self.nodes.call(&first.key, &records[0], resend, |link| async move {
                if let Some(registration) = link.registration() {
                    registration.ensure_usable(&link).await?;
                }
                let epoch = link.epoch();
                if let Some(registration) = link.registration().filter(|it| !it.may_extend(&epoch))
                {
                    return Ok(ExtendAnswer::NotYet(Arc::clone(registration)));
                }
                let sent = self.runtime.now();
                let extending = pin!(link.queue().script(Op::Extend, records, args));
                let hurrying = pin!(self.hurry(&link, resend));
                let answer = select(extending, hurrying).await.factor_first().0?;
                let (now, mut extended) = reply::extended(&answer, records.len())?;
                link.compare_clocks(sent, now);
                let Some(registration) = link.registration() else {
                    return Ok(ExtendAnswer::Extended(extended));
                };
                let lost =
                    extended.iter().zip(leases).filter(|it| matches!(it.0, Ok(Extension::Lost)));
                let lost: Vec<_> = lost.map(|(_, lease)| lease.id).collect();
                registration.check_loss(&link, &lost).await?;
                let results = extended.iter_mut().zip(leases).filter_map(|(extended, lease)| {
                    Some((lease.id, lease.ttl, extended.as_mut().ok()?))
                });
                registration.extended(&link, &epoch, sent, results).await?;
                Ok(ExtendAnswer::Extended(extended))
            });
            let registration = match extending.await?.answer {
                ExtendAnswer::Extended(extended) => return Ok(extended),
                ExtendAnswer::NotYet(registration) => registration,
            };
            if !registration.wait_to_extend(until).await {
                let message = "the server restarted, and extends no lease yet";
                return Err(Error::new(ErrorKind::Unavailable, Effect::None, message));
            }
        }
    }

    /// A short lease can't wait until a silent connection counts as dead. So this gives the
    /// connection up after a third of a renewal's time, unless the server is known to be slow.
    async fn hurry<T>(&self, link: &Link, resend: Resend) -> T {
        if let Resend::Until(until) = resend {
            let sent = self.runtime.now();
            let gives_up = sent + (until.since(sent) / 3).max(self.response_timeout * 2);
            link.commands().overdue(|| gives_up.since(self.runtime.now())).await;
            if !link.commands().is_slow() {
                link.abandon();
            }
        }
        pending().await
    }

    /// Reduces a shared lease to this number of permits. Without a number, turns an exclusive lease
    /// into a shared one.
    pub(crate) async fn downgrade(
        &self,
        key: &LockKey,
        id: LeaseId,
        permits: Option<u32>,
    ) -> Result<Downgrade> {
        let (hex, record) = (&id.expose_hex(), &[self.keyspace.record(key)]);
        let kept = &permits.map(|permits| permits.to_string()).unwrap_or_default();
        let undo = self.process.narrow(id, permits);
        let downgrading =
            self.nodes.call(key, &record[0], Resend::UntilTimeout, |link| async move {
                link.ensure_server_knows_leases().await?;
                if let Some(registration) = link.registration().filter(|_| permits.is_none()) {
                    registration.publish_downgrade(&link, id).await?;
                }
                let epoch = link.epoch();
                let quarantine = epoch.quarantine_arg();
                let args = [
                    hex.as_bytes(),
                    epoch.mark().as_bytes(),
                    quarantine.as_bytes(),
                    kept.as_bytes(),
                    self.process.channel.as_bytes(),
                ];
                let sent = self.runtime.now();
                let answer = link.queue().script(Op::Downgrade, record, &args).await?;
                let (now, downgraded) = reply::downgraded(&answer)?;
                link.compare_clocks(sent, now);
                if let (Ok(Downgrade::Lost), Some(registration)) =
                    (&downgraded, link.registration())
                {
                    registration.check_loss(&link, &[id]).await?;
                }
                downgraded
            });
        match downgrading.await {
            Ok(_) if self.process.was_missed(id) => Ok(Downgrade::Lost),
            Ok(downgraded) => Ok(downgraded.answer),
            // Even if this call did nothing, this process may have stored the lease with its new
            // permits, after a restart of the server.
            Err(error) if error.is_retryable() => Err(error.with_effect(Effect::Unknown)),
            Err(error) => {
                undo();
                Err(error)
            }
        }
    }

    pub(crate) async fn inspect(&self, key: &LockKey) -> Result<KeyState> {
        self.after_dropped(About::These(slice::from_ref(key))).await;
        let record = &[self.keyspace.record(key)];
        let inspecting =
            self.nodes.call(key, &record[0], Resend::UntilTimeout, |link| async move {
                reply::inspected(&link.queue().script(Op::Inspect, record, &[]).await?)
            });
        Ok(inspecting.await?.answer)
    }

    pub(crate) async fn revoke(&self, key: &LockKey) -> Result<Revoked> {
        self.after_dropped(About::These(slice::from_ref(key))).await;
        let (record, channel) = (&[self.keyspace.record(key)], &self.keyspace.revocations());
        // This is sent only once: a second copy would take the key from the next holder.
        let revoking = self.nodes.call(key, &record[0], Resend::Never, |link| async move {
            let epoch = link.epoch();
            let quarantine = epoch.quarantine_arg();
            let args = [epoch.mark().as_bytes(), quarantine.as_bytes(), channel.as_bytes()];
            let (ids, left) =
                reply::revoked(&link.queue().script(Op::Revoke, record, &args).await?)?;
            // Notifies the holders in this process. Others receive a message from the server.
            ids.iter().for_each(|id| self.process.revoked_on(*id, key));
            if let Some(registration) = link.registration()
                && let Err(error) = registration.list_revoked(&link, &ids, left).await
            {
                observe::debug!(%error, "a revocation is listed with the next heartbeat");
            }
            Ok(Revoked { leases: ids.len() })
        });
        Ok(revoking.await?.answer)
    }

    /// Waits for the releases of what this process has dropped, which a question must not find.
    pub(super) async fn after_dropped(&self, keys: About<'_>) {
        if let Some(earlier) = self.dropped.on(keys) {
            self.wait_for(earlier).await;
        }
    }

    /// Waits for these releases, for one `response_timeout` at the most.
    pub(super) fn wait_for<'a>(&'a self, earlier: Earlier<'a>) -> BoxFuture<'a, Option<()>> {
        let until = self.runtime.now() + self.response_timeout;
        Box::pin(timeout_at(self.runtime.clock(), until, earlier.ended()))
    }

    /// Refuses a ttl above `max_ttl`.
    pub(crate) fn check_ttl(&self, ttl: Ttl) -> Result<()> {
        match self.max_ttl {
            Some(most) if ttl.get() > most => {
                let bound = format!("at most {most:?}, the max_ttl of RedisConfig");
                Err(Error::invalid("ttl", ttl, bound))
            }
            Some(_) | None => Ok(()),
        }
    }
}

impl fmt::Debug for Core {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Core").field("names", &self.keyspace).finish_non_exhaustive()
    }
}
