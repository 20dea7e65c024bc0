//! All I/O of the rounds. It does what the machine returns, and decides nothing.

use std::{pin::pin, sync::Arc, time::Duration};

use futures::{
    StreamExt as _,
    future::{BoxFuture, Either, select},
    stream,
};
use leasehold::{LeaseId, Result, observe, timeout_at};
use redis::Value;
use tokio::sync::MutexGuard;

use super::{
    log,
    machine::{self, Action, Context, Event, Notice, Request, Round, Surroundings, Verdict},
    process::Known,
    registration::Registration,
    server::{Phase, Setup},
};
use crate::{
    connection::{Connection, Epoch},
    error::unavailable,
    scripts::Op,
};

/// After this time, a release that was in flight has usually been answered.
const AFTER_ITS_RELEASE: Duration = Duration::from_secs(1);

impl Registration {
    /// Runs a round to its end, on a connection that is in this epoch.
    pub(crate) fn run<'a>(
        &'a self,
        connection: &'a Connection,
        epoch: &Epoch,
        mut round: Box<Round>,
    ) -> BoxFuture<'a, Result<Verdict>> {
        round.epoch = epoch.number();
        Box::pin(async move {
            let (mut event, mut turn, mut answers) = (Event::Ready, None, stream::empty().boxed());
            loop {
                let action = self.handle(connection, &mut round, event);
                if !matches!(action, Action::Receive) {
                    answers = stream::empty().boxed();
                }
                event = match action {
                    Action::TakeTurn { is_urgent } => {
                        Event::Turn(self.take_turn(is_urgent).await.map(|it| turn = Some(it)))
                    }
                    Action::EndTurn => {
                        drop(turn.take());
                        Event::Ready
                    }
                    Action::Send(request) => Event::Answer(send(connection, request).await),
                    Action::SendWhileIdle(request) => {
                        let wanted = pin!(self.turn_is_wanted.notified());
                        match select(send(connection, request), wanted).await {
                            Either::Left((answer, _)) => Event::Answer(answer),
                            Either::Right(_) => Event::Interrupted,
                        }
                    }
                    Action::SendAll(requests, at_once) => {
                        let each = stream::iter(requests).map(|request| send(connection, request));
                        answers = each.buffered(at_once).boxed();
                        Event::Ready
                    }
                    Action::Receive => answers.next().await.map_or(Event::Ready, Event::Answer),
                    Action::AskMajority => {
                        self.ask_majority().await;
                        Event::Ready
                    }
                    Action::Finish(result) => return result.map(|()| round.verdict),
                };
            }
        })
    }

    /// Gives the machine an event, and carries out its notices.
    fn handle(&self, connection: &Connection, round: &mut Round, event: Event) -> Action {
        let runtime = &self.process.runtime;
        let (keyspace, has_ended) = (self.keyspace.lock().clone(), connection.has_ended());
        let (failover, replicas) = (self.majority.failover(), self.majority.replicas());
        let (action, epoch) = self.process.with(|state| {
            let around = &Surroundings {
                keyspace: &keyspace,
                address: connection.address(),
                has_ended,
                failover,
                replicas,
                notifies_holders: state.notifies_holders(),
                entropy: runtime.entropy(),
            };
            let (known, leases) = state.at(self.number);
            // Read under the lock, the time is later than that of every grant in the table.
            let (now, server) = (runtime.now(), &mut known.server);
            let action =
                machine::handle(&mut Context { now, server, leases, round, around }, event);
            (action, show_epoch(known))
        });
        for notice in round.notices.drain(..) {
            match notice {
                Notice::Entered => connection.set_epoch(Arc::clone(&epoch)),
                Notice::Answered(grants) => self.grants.send_replace(grants),
                Notice::BeatIsDue => self.beat_is_due.notify_one(),
                Notice::Lost(id) => self.process.revocations.notify_revoked(id),
                Notice::TakeBack(id, record) => take_back(connection.clone(), id, record),
                Notice::Log(log) => log::write(log, connection.address(), &keyspace),
            }
        }
        action
    }

    async fn take_turn(&self, is_urgent: bool) -> Result<MutexGuard<'_, ()>> {
        if let Ok(turn) = self.turn.try_lock() {
            return Ok(turn);
        }
        if is_urgent {
            self.turn_is_wanted.notify_one();
        }
        let (clock, until) = (self.process.runtime.clock(), self.now() + self.patience);
        let turn = timeout_at(clock, until, self.turn.lock()).await;
        turn.ok_or_else(|| unavailable("timed out waiting for lease recovery"))
    }

    /// Lets the majority confirm the primary. Callers at the same time share one question.
    pub(crate) async fn ask_majority(&self) {
        if self.settings.setup == Setup::Address {
            return;
        }
        let began = self.now();
        let mut answered = self.majority_answered.lock().await;
        let primary = self.with(|server, _| Some(server.trust.as_ref()?.primary.clone()));
        let Some(primary) = primary.filter(|_| *answered <= began) else { return };
        if let Some(confirmation) = self.majority.confirm(&primary, &self.address).await {
            self.with(|server, _| server.confirm(&primary, confirmation));
        }
        *answered = self.now();
    }
}

/// Lets the connections see the epoch as the machine has it now, and returns what they see.
fn show_epoch(Known { server, epoch: shown, .. }: &mut Known) -> Arc<Epoch> {
    let epoch = &server.epoch;
    if shown.number() != epoch.number {
        shown.end();
        *shown = Arc::new(Epoch::new(epoch.number, &epoch.id));
    }
    if epoch.has_answer() {
        shown.update(epoch.answer.closed, &epoch.answer.name);
    }
    if epoch.phase() == Phase::Over {
        shown.end();
    }
    Arc::clone(shown)
}

fn send(connection: &Connection, request: Request) -> BoxFuture<'_, Result<Value>> {
    Box::pin(async move {
        match request {
            Request::Command(name, args) => connection.command(redis::cmd(name).arg(args)).await,
            Request::Script { op, keys, args } => {
                let args: Vec<_> = args.iter().map(String::as_bytes).collect();
                connection.run(op, &keys, &args).await
            }
        }
    })
}

/// Releases a lease that nobody holds, in the background.
fn take_back(connection: Connection, id: LeaseId, record: String) {
    connection.runtime().clone().spawn(Box::pin(async move {
        connection.runtime().sleep(AFTER_ITS_RELEASE).await;
        let args = vec![[&id.expose_hex(), " leave "].concat(), connection.epoch().release_arg()];
        let request = Request::Script { op: Op::Release, keys: vec![record], args };
        if let Err(error) = send(&connection, request).await {
            observe::debug!(%error, "a lease that nobody holds ends with its ttl");
        }
    }));
}
