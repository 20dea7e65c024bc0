//! Counts the nodes' responses until they decide the outcome.

use std::{fmt::Write as _, time::Duration};

use super::{Quorum, fan_out::FanOut};
use crate::{Effect, Error, ErrorKind, Result, Timestamp};

/// The responses so far, each with the number of its node.
#[derive(Debug)]
pub(super) struct Tally<Y, N = ()> {
    pub(super) yes: Vec<(usize, Y)>,
    pub(super) no: Vec<(usize, N)>,
    pub(super) failed: Vec<(usize, Error)>,
}

impl<Y, N> Default for Tally<Y, N> {
    fn default() -> Self {
        Self { yes: Vec::new(), no: Vec::new(), failed: Vec::new() }
    }
}

impl<Y, N> Tally<Y, N> {
    pub(super) fn has_accepted(&self, node: usize) -> bool {
        self.yes.iter().any(|(number, _)| *number == node)
    }

    /// Whether the node has said neither yes nor no.
    fn is_silent(&self, node: usize) -> bool {
        !self.has_accepted(node) && self.no.iter().all(|(number, _)| *number != node)
    }
}

/// The minimum time to wait for the remaining nodes once a majority has responded.
const MIN_STRAGGLER_WAIT: Duration = Duration::from_millis(5);

impl Quorum {
    /// Counts responses until enough nodes have accepted or declined to decide, or until no more
    /// come in time. `classify` returns `Ok` for a yes and `Err` for a no.
    pub(super) async fn count<T: Send + 'static, Y: Send, N: Send>(
        &self,
        tally: &mut Tally<Y, N>,
        calls: &mut FanOut<T>,
        limit: Duration,
        classify: fn(T) -> Result<Y, N>,
    ) {
        let deadline = self.runtime.now() + limit;
        while tally.yes.len() < self.needed
            && tally.no.len() <= self.tolerated_failures()
            && self.count_next(tally, calls, deadline, classify).await
        {}
    }

    /// As [`count`](Self::count), but a majority whose responses differ is enough, too. After that
    /// a node is waited for only while it can decide and its response is to be expected: so a slow
    /// node counts, and an unreachable one delays nobody. False if no majority responded.
    pub(super) async fn count_majority<T: Send + 'static, Y: Send, N: Send>(
        &self,
        tally: &mut Tally<Y, N>,
        calls: &mut FanOut<T>,
        limit: Duration,
        classify: fn(T) -> Result<Y, N>,
    ) -> bool {
        let began = self.runtime.now();
        while !self.has_enough_responses(tally) {
            if !self.count_next(tally, calls, began + limit, classify).await {
                return false;
            }
        }

        let took = self.runtime.now().since(began);
        while self.is_undecided(tally) {
            let slowest = calls.pending().map(|node| self.nodes[node].round_trip()).max();
            let straggler_timeout =
                (took + took.max(MIN_STRAGGLER_WAIT)).max(2 * slowest.unwrap_or_default());
            if !self.count_next(tally, calls, began + straggler_timeout.min(limit), classify).await
            {
                break;
            }
        }
        true
    }

    /// Whether the other responses can still bring enough votes, which are not there yet.
    pub(super) fn is_undecided<Y, N>(&self, tally: &Tally<Y, N>) -> bool {
        tally.yes.len() < self.needed
            && tally.no.len() + tally.failed.len() <= self.tolerated_failures()
    }

    /// Whether a majority responded, or enough nodes said no to decide.
    fn has_enough_responses<Y, N>(&self, tally: &Tally<Y, N>) -> bool {
        tally.yes.len() + tally.no.len() >= self.needed
            || tally.no.len() > self.tolerated_failures()
    }

    /// Adds the next responses to the tally. Returns false if none come by the deadline, and from
    /// then on expects no response from the silent nodes.
    pub(super) async fn count_next<T: Send + 'static, Y: Send, N: Send>(
        &self,
        tally: &mut Tally<Y, N>,
        calls: &mut FanOut<T>,
        deadline: Timestamp,
        classify: fn(T) -> Result<Y, N>,
    ) -> bool {
        let responses = calls.responses_with_extra_time(&self.runtime, deadline).await;
        let has_responses = !responses.is_empty();
        if !has_responses {
            calls.pending().for_each(|node| self.nodes[node].set_round_trip(Duration::ZERO));
        }

        for (node, response) in responses {
            match response.map(classify) {
                Ok(Ok(yes)) => tally.yes.push((node, yes)),
                Ok(Err(no)) => tally.no.push((node, no)),
                Err(error) => tally.failed.push((node, error)),
            }
        }
        has_responses
    }

    /// The error if too few nodes responded.
    pub(super) fn no_quorum<Y, N>(&self, tally: Tally<Y, N>, effect: Effect) -> Error {
        no_quorum(self.needed, self.nodes.len(), tally, effect)
    }
}

/// The error if fewer than `needed` of the `nodes` responded. It names each node that did not, and
/// why.
pub(super) fn no_quorum<Y, N>(
    needed: usize,
    nodes: usize,
    tally: Tally<Y, N>,
    effect: Effect,
) -> Error {
    let mut message = format!("{needed} of {nodes} nodes must answer");
    for node in (0..nodes).filter(|node| tally.is_silent(*node)) {
        let failed = tally.failed.iter().find(|(failed, _)| *failed == node);
        let cause = failed.map_or("no answer in time", |(_, error)| error.message());
        let _infallible = write!(message, "; node {}: {cause}", node + 1);
    }

    // Trying again helps if enough of the failed nodes can come back without anybody's help.
    let mut non_retryable = tally.failed.iter().filter(|(_, error)| !error.is_retryable());
    let kind = non_retryable.clone().nth(nodes - needed).and(non_retryable.next());
    let kind = kind.map_or(ErrorKind::Unavailable, |(_, error)| error.kind());

    let permanent = tally.failed.iter().filter(|(_, error)| !error.is_transient()).count();
    let is_rejected_relogin = kind == ErrorKind::Denied && permanent <= nodes - needed;

    let error = Error::new(kind, effect, message).with_rejected_relogin(is_rejected_relogin);
    match tally.failed.into_iter().next() {
        Some((_, first)) => error.with_source(first),
        None => error,
    }
}
