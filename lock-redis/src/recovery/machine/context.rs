//! What a step works on.

use leasehold::{Effect, Error, Timestamp, runtime::Entropy};
use redis::ConnectionAddr;

use super::{
    io::{Action, Log, Notice, Request},
    round::Round,
    step::{Call, Step},
};
use crate::{
    error::unavailable,
    key::Keyspace,
    recovery::{leases::Leases, server::Server},
};

pub(crate) struct Context<'a> {
    pub(crate) now: Timestamp,
    pub(crate) server: &'a mut Server,
    pub(crate) leases: &'a mut Leases,
    pub(crate) round: &'a mut Round,
    pub(crate) around: &'a Surroundings<'a>,
}

/// What the driver has just read from the other parts of the backend.
pub(crate) struct Surroundings<'a> {
    /// The names on this server.
    pub(crate) keyspace: &'a Keyspace,
    /// Where the connection of the round leads, and whether it has ended.
    pub(crate) address: &'a ConnectionAddr,
    pub(crate) has_ended: bool,
    /// What the majority knows: the number of the latest failover, and how many replicas there are.
    pub(crate) failover: Option<u64>,
    pub(crate) replicas: usize,
    /// Whether a holder learns of it when its lease is given up as unconfirmed.
    pub(crate) notifies_holders: bool,
    pub(crate) entropy: &'a dyn Entropy,
}

impl Context<'_> {
    pub(super) fn shard(&self) -> usize {
        self.server.settings.shard
    }

    /// Whether the answers on the connection of this round count.
    pub(super) fn is_current(&self) -> bool {
        self.server.epoch.counts(self.round.epoch)
    }

    /// Puts these steps before the rest of the round.
    pub(super) fn plan(&mut self, steps: impl IntoIterator<Item = Step>) {
        self.round.plan(steps);
    }

    /// The round goes on when this request is answered.
    pub(super) fn send(&mut self, request: Request, call: Call) {
        self.round.action = Some(match call {
            Call::Idle(..) => Action::SendWhileIdle(request),
            _ => Action::Send(request),
        });
        self.round.calls.push_back(call);
    }

    /// The round goes on when all of these are answered. `at_once` are in flight at a time.
    pub(super) fn send_all(&mut self, all: Vec<(Request, Call)>, at_once: usize) {
        if !all.is_empty() {
            let requests;
            (requests, self.round.calls) = all.into_iter().unzip();
            self.round.action = Some(Action::SendAll(requests, at_once));
        }
    }

    pub(super) fn notify(&mut self, notice: Notice) {
        self.round.notices.push(notice);
    }

    pub(super) fn log(&mut self, log: Log) {
        self.notify(Notice::Log(log));
    }
}

/// A request for the value under this name.
pub(super) fn get(name: String) -> Request {
    Request::Command("GET", vec![name])
}

/// The error for an answer from an epoch that is over.
pub(super) fn epoch_over() -> Error {
    unavailable("another server took over before the answer came").with_effect(Effect::Unknown)
}
