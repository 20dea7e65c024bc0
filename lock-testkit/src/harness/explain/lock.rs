//! Says what the lock answered and to whom, what a client waits for, and what the clocks showed.

use std::{collections::BTreeMap, fmt::Debug, time::Duration};

use super::{
    facts::{Facts, Lease},
    marks::Marks,
};
use crate::harness::{
    Called,
    sim::{CallOutcome, Caller, Operation, RequestSummary, Run, Step, quote_name},
};

/// How many answers a story lists. The trace has all.
const MOST: usize = 10;

/// A request to the lock server, and how it ended for its client.
struct Exchange<'a> {
    client: u32,
    operation: Operation,
    about: &'a RequestSummary,
    /// Whether a spawned task sent it.
    in_task: bool,
    sent: Duration,
    /// When the client stopped waiting, and the answer if one came.
    end: Option<(Duration, Option<&'a CallOutcome>)>,
    /// The place of its latest step in the trace. Many steps can have the same instant.
    place: usize,
}

impl Exchange<'_> {
    fn went_well(&self) -> bool {
        matches!(self.end, Some((_, Some(CallOutcome::Granted(_) | CallOutcome::Done))))
    }

    fn answer(&self) -> String {
        match self.end {
            Some((_, Some(outcome))) => outcome.to_string(),
            _ => "no response".to_owned(),
        }
    }
}

/// The requests of a run to the lock server, by their numbers.
pub(super) struct Exchanges<'a>(BTreeMap<u64, Exchange<'a>>);

impl<'a> Exchanges<'a> {
    pub(super) fn of(run: &'a Run, marks: &Marks<'_>) -> Self {
        let mut all = BTreeMap::new();
        for (place, (at_ns, step)) in run.trace.steps().enumerate() {
            let at = Duration::from_nanos(at_ns);
            let (call, outcome) = match step {
                Step::Sends { client, call, operation, about, caller }
                    if !marks.contains(&about.keys) =>
                {
                    let exchange = Exchange {
                        client: *client,
                        operation: *operation,
                        about,
                        in_task: caller.is_task(),
                        sent: at,
                        end: None,
                        place,
                    };
                    all.insert(*call, exchange);
                    continue;
                }
                Step::Receives { call, outcome, .. } => (call, Some(outcome)),
                Step::GivesUp { call, .. } | Step::Broken { call } => (call, None),
                _ => continue,
            };

            if let Some(exchange) = all.get_mut(call) {
                exchange.end = Some((at, outcome));
                exchange.place = place;
            }
        }
        Self(all)
    }

    /// The calls that did not go well, in the order of their ends. With `all`, also the others,
    /// except renewals. What repeats a client's last call is left out.
    pub(super) fn answers(&self, all: bool) -> Option<String> {
        let matters =
            |call: &&Exchange<'_>| !call.went_well() || all && call.operation != Operation::Renewal;
        let mut ended: Vec<_> =
            self.0.values().filter(matters).filter_map(|call| Some((call.end?.0, call))).collect();
        ended.sort_by_key(|(_, exchange)| exchange.place);

        let mut last = BTreeMap::new();
        ended.retain(|(_, call)| {
            let words = (call.about, call.answer());
            last.insert(call.client, words.clone()) != Some(words)
        });

        let more = ended.len().saturating_sub(MOST);
        while ended.len() > MOST {
            let least = ended.iter().rposition(|(_, call)| call.went_well());
            ended.remove(least.unwrap_or(MOST));
        }

        let mut words = "Responses from the lock server:".to_owned();
        for (at, call) in &ended {
            words +=
                &format!("\n  {at:?} to client {}, {}: {}", call.client, call.about, call.answer());
        }
        if more > 0 {
            words += &format!("\n  and {more} more in the trace");
        }
        (!ended.is_empty()).then_some(words)
    }

    /// What a client that did not finish is doing at the end of the run.
    pub(super) fn wait_of<Op: Debug, Out>(
        &self,
        client: u32,
        facts: &Facts<'_>,
        calls: &[Called<Op, Out>],
        end: Duration,
    ) -> String {
        // A request of an earlier process never finishes either.
        let start_ns = facts.starts(client).next_back().map_or(0, |(_, start)| start.at_ns);
        let mut own =
            calls.iter().filter(|call| call.client == client && call.from.at_ns >= start_ns);
        let open = own.rfind(|call| call.to.is_none());
        let since = Duration::from_nanos(open.map_or(0, |call| call.from.at_ns));
        let mut words = match open {
            Some(call) => format!(
                "Client {client}'s request `{:?}` started at {since:?} and never finished.",
                call.op
            ),
            None => format!(
                "Client {client} has no request in flight: it is starting, stopping or between requests."
            ),
        };

        let live = || facts.leases.values().filter(|lease| lease.over.is_none());
        let asked = self.0.values().rev().filter(|call| {
            call.client == client && call.about.requests_lease() && call.sent >= since
        });
        let refused: Vec<_> = asked.take_while(|call| !call.went_well()).collect();

        // A client that has been silent for longer than it kept trying has given up.
        let is_retrying = |last: &Exchange<'_>| {
            let first = refused[refused.len() - 1].sent;
            last.end.is_none_or(|(at, _)| {
                refused.len() > 1 && end.saturating_sub(at) <= at.saturating_sub(first)
            })
        };
        let pending = facts.records.iter().find(|record| {
            let is_of_request = matches!(record.caller, Caller::Request(_));
            record.client == client && is_of_request && record.end.is_none()
        });

        match (&refused[..], pending) {
            (_, Some(record)) => {
                words += &format!(
                    " It is waiting for the response to its {}.",
                    quote_name(&record.name)
                );
            }
            ([last, ..], _) if is_retrying(last) => {
                let keys = &last.about.keys;
                let first = refused[refused.len() - 1].sent;
                words += &format!(
                    " {} has been waiting for {keys} since {first:?}",
                    subject(last.in_task)
                );
                if let Some(answered) = refused.iter().find(|call| call.end.is_some()) {
                    let count = refused.len();
                    let answer = answered.answer();
                    words += &format!(", and has tried {count} times (last result: {answer})");
                }
                words += ".";

                for lease in live().filter(|lease| lease.keys.intersects(keys)) {
                    let from = lease.from.time();
                    words += &format!(
                        " Client {} has held {} since {from:?}.",
                        lease.client, lease.keys
                    );
                }
            }
            _ => {
                words += " It is waiting in its own code, not for a lock";
                let access = facts.accesses.iter().rfind(|access| access.client() == client);
                if let Some(access) = access {
                    let at = access.at.time();
                    words += &format!("; its last access was {} at {at:?}", access.quoted_name());
                }
                words += ".";
            }
        }

        let awaited = |lease: &Lease<'_>| {
            refused.first().is_some_and(|call| lease.keys.intersects(&call.about.keys))
        };
        for lease in live().filter(|lease| lease.client == client && !awaited(lease)) {
            words += &format!(" {} holds {}.", subject(lease.in_task), lease.keys);
        }
        words
    }
}

/// Who acts, in a sentence that follows one about a client's request.
const fn subject(in_task: bool) -> &'static str {
    if in_task { "A task of that client" } else { "It" }
}

/// How far the clocks of the clients were apart, if they were.
pub(super) fn clocks(run: &Run) -> Option<String> {
    let begun = run.trace.steps().filter_map(|(_, step)| match step {
        Step::Starts { client, ahead, .. } => Some((*ahead, *client)),
        _ => None,
    });
    let begun: Vec<_> = begun.collect();
    let (least, behind) = begun.iter().min()?;
    let (most, ahead) = begun.iter().max()?;

    (least < most).then(|| {
        format!(
            "The wall clocks started {:?} apart, with client {ahead} ahead of client {behind}. \
             `Harness::clock_offset` limits the clock skew.",
            most.saturating_sub(*least)
        )
    })
}
