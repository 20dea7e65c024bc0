//! Each operation as a call of a script: its arguments, and the connection that it uses.
//!
//! A restart or a failover begins a new epoch of a server, which is named by its mark. The server
//! may then have lost leases, so it grants nothing new for a while: the quarantine. Meanwhile the
//! processes on its list of possible holders store their leases there again: the roll call.

use std::{fmt, pin::pin, sync::Arc, time::Duration};

use leasehold::{
    AcquireRequest, ContentionReason, Downgrade, Effect, Error, ErrorKind, ExtendRequest,
    Extension, Grant, KeyState, LeaseId, LockKey, Release, Result, Revoked, Runtime, Timestamp,
    Ttl,
};

use super::{
    refusal_log::RefusalLog,
    sent_ids::{ReleaseKind, SentIds},
};
use crate::{
    args::{AcquireArgs, Ticket, push_id},
    connection::Epoch,
    key::Keyspace,
    node::{Link, Part, Resend},
    recovery::{Process, SHORT_QUARANTINE},
    reply::{self, AcquireReply, Freed},
    scripts::Op,
    topology::Nodes,
};

/// What all parts of a backend share.
pub(crate) struct Core {
    /// The servers, with the connections to them.
    pub(crate) nodes: Nodes,
    /// The leases of this process.
    pub(crate) process: Arc<Process>,
    /// The names of keys on the server.
    pub(crate) keyspace: Keyspace,
    pub(crate) sent_ids: SentIds,
    pub(crate) runtime: Runtime,
    /// Logs refusals that a person has to fix.
    pub(crate) refusal_log: RefusalLog,
    /// The longest ttl that a lease can have, if there is a limit.
    pub(crate) max_ttl: Option<Duration>,
    /// How long a waiter keeps its place in the queue without asking again.
    pub(crate) ticket_ttl: Duration,
    /// How long a command may go without an answer.
    pub(crate) response_timeout: Duration,
    /// An acquire may still reach the server this long after it was sent.
    pub(crate) max_transit: Duration,
}

/// The answer to an acquire.
pub(crate) struct Answered {
    /// A local instant before the call was sent. If the call was granted a lease, this is when the
    /// lease began.
    pub(crate) sent: Timestamp,
    /// The server's epoch when the call was sent.
    pub(crate) epoch: Arc<Epoch>,
    pub(crate) acquired: AcquireReply,
}

/// What became of a call to extend leases.
enum ExtendAnswer {
    Extended(Vec<Result<Extension>>),
    /// Not sent: it is too soon after a restart or a failover to extend leases on this connection.
    NotYet(Link),
}

impl Core {
    /// One call of `acquire.lua`. Without a ticket it tries once. With a ticket it joins the queue,
    /// or renews its place there.
    pub(crate) async fn acquire(
        &self,
        request: &AcquireRequest,
        args: &Arc<AcquireArgs>,
        ticket: Option<&Ticket<'_>>,
        resend: Resend,
    ) -> Result<Answered> {
        self.check_ttl(request.ttl())
            .inspect_err(|error| self.refusal_log.refused(request.key(), error))?;
        if request.keys().len() > 1 && self.nodes.is_cluster() {
            let message = "a Redis Cluster can't lock several keys in one request: lock them one after the other";
            return Err(Error::unsupported(message));
        }
        let called = self.nodes.call(request.key(), &args.keys[0], resend, |link| async move {
            let in_flight = self.sent_ids.sending(request.id());
            let answered = self.acquire_on(&link, request, args, ticket).await;
            self.refusal_log.answered(request.key(), answered.as_ref().map(|it| &it.acquired));
            // Unless the effect is unknown, no copy of this acquire can reach the server later.
            if !matches!(&answered, Err(error) if error.effect() == Effect::Unknown) {
                in_flight.answered();
            }
            answered
        });
        let called = called.await?;
        match &called.answer.acquired {
            // An earlier copy of this call may have been granted. During a quarantine that can't be
            // known.
            AcquireReply::Held { held, .. }
                if called.repeated && held.reason == ContentionReason::Quarantine =>
            {
                let message = "the server restarted before the answer came";
                Err(Error::new(ErrorKind::Unavailable, Effect::Unknown, message))
            }
            _ => Ok(called.answer),
        }
    }

    async fn acquire_on(
        &self,
        link: &Link,
        request: &AcquireRequest,
        args: &Arc<AcquireArgs>,
        ticket: Option<&Ticket<'_>>,
    ) -> Result<Answered> {
        // The first round may find that the server has restarted, and the second that its
        // quarantine has just ended. Only a server that restarts each time needs more than three.
        for _ in 0..3 {
            link.roll_call().ensure_usable(link).await?;
            let sent = self.runtime.now();
            let epoch = link.epoch();
            let quarantine_or_check = link.quarantine_or_check(&epoch, sent);
            let ticket = ticket.map(|ticket| ticket.arg(sent)).unwrap_or_default();
            let run = pin!(async {
                if args.fits_fast_path && quarantine_or_check.is_empty() {
                    let part = Part::Acquire { args: Arc::clone(args), terms: args.terms(&ticket) };
                    if let Some(answer) = link.groups().run_fast(part).await? {
                        return Ok(answer);
                    }
                }
                // Releases of this process go first: one of them may free the key.
                link.groups().flush().await;
                let record_head = epoch.record_head();
                let args_in_order = args.in_order(&record_head, &ticket, &quarantine_or_check);
                let op = if args.resumes.is_some() { Op::Resume } else { Op::Acquire };
                link.run(op, &args.keys, &args_in_order).await
            });
            let answer = link.run_if_fit(sent, run).await?;
            let Some(mut acquired) = reply::acquired(&answer, request.ttl())? else {
                Box::pin(link.refresh_epoch()).await?;
                continue;
            };
            match &mut acquired {
                AcquireReply::Granted { now, token, ttl } => {
                    let grant = Grant { token: *token, ttl: *ttl, since: sent };
                    self.compare_clocks(link, sent, *now);
                    self.refusal_log.check_token(*token, *now);
                    link.roll_call().granted(link, &epoch, request, args, &grant).await?;
                }
                AcquireReply::Waiting { now, .. } => {
                    self.compare_clocks(link, sent, *now);
                    link.roll_call().list_waiter(link, sent, request.ttl()).await;
                }
                AcquireReply::Held { now, held } => {
                    self.compare_clocks(link, sent, *now);
                    if held.reason == ContentionReason::Quarantine {
                        if Box::pin(link.roll_call().is_quarantine_over(link)).await {
                            continue;
                        }
                        held.holders = epoch.missing_holders();
                        // The end of the quarantine in this answer may be outdated.
                        held.retry_after = Some(epoch.remaining_quarantine(self.runtime.now()));
                    }
                }
            }
            return Ok(Answered { sent, epoch: Arc::clone(&epoch), acquired });
        }
        let message = "the server has restarted each time it is asked";
        Err(Error::new(ErrorKind::Unavailable, Effect::None, message))
    }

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
                link.roll_call().ensure_usable(&link).await?;
                let epoch = link.epoch();
                if !link.roll_call().may_extend(&epoch) {
                    return Ok(ExtendAnswer::NotYet(link));
                }
                let sent = self.runtime.now();
                let answer = link.run(Op::Extend, records, args).await?;
                let (now, mut extended) = reply::extended(&answer, records.len())?;
                self.compare_clocks(&link, sent, now);
                let results = extended.iter_mut().zip(leases).filter_map(|(extended, lease)| {
                    Some((lease.id, lease.ttl, extended.as_mut().ok()?))
                });
                link.roll_call().extended(&link, &epoch, sent, results).await?;
                Ok(ExtendAnswer::Extended(extended))
            });
            let link = match extending.await?.answer {
                ExtendAnswer::Extended(extended) => return Ok(extended),
                ExtendAnswer::NotYet(link) => link,
            };
            if !link.roll_call().wait_to_extend(until).await {
                let message = "the server restarted, and extends no lease yet";
                return Err(Error::new(ErrorKind::Unavailable, Effect::None, message));
            }
        }
    }

    /// Compares the server's time in an answer with the local clock. The call was sent at `sent`.
    /// If the server's clock stepped forward, leases end early, and their holders are notified. If
    /// it stepped back, leases only end late.
    fn compare_clocks(&self, link: &Link, sent: Timestamp, server_time: u64) {
        link.clock().compare(sent, self.runtime.clock(), server_time, &self.process.revocations);
    }

    pub(crate) async fn release(
        &self,
        key: &LockKey,
        id: LeaseId,
        how: ReleaseKind,
        resend: Resend,
    ) -> Result<Release> {
        if how == ReleaseKind::Abandon {
            self.process.abandoned(id);
        }
        // The script gets the id and how to release it as one argument.
        let mut id_and_how = String::with_capacity(40);
        push_id(&mut id_and_how, id);
        id_and_how.push_str(match how {
            ReleaseKind::Plain => " 0 ",
            ReleaseKind::Tombstone => " good ",
            ReleaseKind::Abandon => " leave ",
        });
        let (id_and_how, record) = (&id_and_how, &self.keyspace.record(key));
        let empties_note = self.process.releasing(id, record);
        let releasing = self.nodes.call(key, record, resend, |link| async move {
            let epoch = link.epoch();
            let quarantine = epoch.quarantine_arg();
            if how == ReleaseKind::Plain && quarantine.is_empty() {
                let part = Part::Release { record: record.clone(), id: id_and_how.clone() };
                if let Some(answer) = link.groups().run_fast(part).await? {
                    return reply::released(&answer);
                }
            }
            let mark_and_quarantine = [epoch.mark(), " ", &quarantine].concat();
            let args = [id_and_how.as_bytes(), mark_and_quarantine.as_bytes()];
            reply::released(&link.run(Op::Release, &[record], &args).await?)
        });
        let releasing = pin!(releasing);
        let released = if empties_note {
            Box::pin(futures::future::join(releasing, self.update_note(record))).await.0
        } else {
            releasing.await
        };
        if matches!(&released, Err(error) if error.effect() == Effect::Unknown) {
            self.sent_ids.add_unanswered_release(id);
        }
        let released = released?;
        // An earlier copy of this release, which had no answer, may have ended the lease.
        if self.process.was_missed(id) {
            self.process.released(id, record);
            return Ok(Release::NotHeld);
        }
        let restated = self.process.released(id, record);
        let sent_before =
            self.sent_ids.take_unanswered_release(id) || released.repeated || restated;
        Ok(match released.answer {
            Freed::Now => Release::Released,
            Freed::Before if sent_before => Release::Released,
            Freed::Before | Freed::Not => Release::NotHeld,
        })
    }

    /// Writes the note of this process at the server of a record.
    pub(crate) async fn update_note(&self, record: &str) {
        if let Some(node) = self.nodes.of(record) {
            node.update_note().await;
        }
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
        let permits_before = self.process.set_permits(id, permits.or(Some(1)));
        let downgrading =
            self.nodes.call(key, &record[0], Resend::UntilTimeout, |link| async move {
                link.roll_call().ensure_server_knows_leases(&link).await?;
                let epoch = link.epoch();
                let quarantine = epoch.quarantine_arg();
                let args = [
                    hex.as_bytes(),
                    epoch.mark().as_bytes(),
                    quarantine.as_bytes(),
                    kept.as_bytes(),
                ];
                let sent = self.runtime.now();
                let answer = link.run(Op::Downgrade, record, &args).await?;
                let (now, downgraded) = reply::downgraded(&answer)?;
                self.compare_clocks(&link, sent, now);
                downgraded
            });
        match downgrading.await {
            Ok(downgraded) => Ok(downgraded.answer),
            // Even if this call did nothing, this process may have stored the lease with its new
            // permits, after a restart of the server.
            Err(error) if error.is_retryable() => Err(error.with_effect(Effect::Unknown)),
            Err(error) => {
                self.process.set_permits(id, permits_before);
                Err(error)
            }
        }
    }

    pub(crate) async fn inspect(&self, key: &LockKey) -> Result<KeyState> {
        let record = &[self.keyspace.record(key)];
        let inspecting =
            self.nodes.call(key, &record[0], Resend::UntilTimeout, |link| async move {
                link.groups().flush().await;
                reply::inspected(&link.run(Op::Inspect, record, &[]).await?)
            });
        Ok(inspecting.await?.answer)
    }

    pub(crate) async fn revoke(&self, key: &LockKey) -> Result<Revoked> {
        let (record, channel) = (&[self.keyspace.record(key)], &self.keyspace.revocations());
        // This is sent only once: a second copy would take the key from the next holder.
        let revoking = self.nodes.call(key, &record[0], Resend::Never, |link| async move {
            let epoch = link.epoch();
            let quarantine = epoch.quarantine_arg();
            let args = [epoch.mark().as_bytes(), quarantine.as_bytes(), channel.as_bytes()];
            let (ids, left) = reply::revoked(&link.run(Op::Revoke, record, &args).await?)?;
            // Notifies the holders in this process. Others receive a message from the server.
            ids.iter().for_each(|id| self.process.revoked_on(*id, key));
            if let Err(error) = link.roll_call().list_revoked(&link, &ids, left).await {
                tracing::debug!(%error, "a revocation is listed with the next roll call");
            }
            Ok(Revoked { leases: ids.len() })
        });
        Ok(revoking.await?.answer)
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
