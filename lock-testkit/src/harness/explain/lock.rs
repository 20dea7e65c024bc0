//! Says what the lock server answered and to whom, and who was still waiting for it at the end.

use std::{collections::BTreeMap, time::Duration};

use super::{facts::Facts, marks::Marks};
use crate::harness::sim::{
    CallOutcome, Caller, KeyList, Operation, RequestSummary, Run, Step, Tick,
};

/// How many answers a story lists. The trace has all.
const MOST: usize = 10;

/// How a call ended for its client.
#[derive(Clone, Copy)]
enum End<'a> {
    Response(&'a CallOutcome),
    /// The call timed out or was dropped.
    GaveUp,
    BrokenConnection,
}

/// A request to the lock server, and how it ended for its client.
pub(super) struct Exchange<'a> {
    pub(super) client: u32,
    pub(super) caller: Caller,
    operation: Operation,
    about: &'a RequestSummary,
    pub(super) sent: Tick,
    /// Whether the request or the response was lost.
    is_lost: bool,
    /// `None` if the client was still waiting when its process or the run ended.
    end: Option<(Tick, End<'a>)>,
}

impl<'a> Exchange<'a> {
    pub(super) const fn keys(&self) -> &'a KeyList {
        &self.about.keys
    }

    const fn went_well(&self) -> bool {
        matches!(self.end, Some((_, End::Response(CallOutcome::Granted(_) | CallOutcome::Done))))
    }

    /// When and how it ended.
    pub(super) fn answer(&self) -> Option<(Tick, String)> {
        let (at, end) = self.end?;
        let words = match end {
            End::Response(outcome) => outcome.to_string(),
            End::GaveUp if self.is_lost => "no response, because a message was lost".to_owned(),
            End::GaveUp => "the client stopped waiting".to_owned(),
            End::BrokenConnection => "the connection broke".to_owned(),
        };
        Some((at, words))
    }
}

/// The attempts of one request or task at the same keys, since it was last granted them.
pub(super) struct Wait<'a> {
    pub(super) first: &'a Exchange<'a>,
    /// The last attempt that has ended.
    pub(super) last_ended: Option<&'a Exchange<'a>>,
    pub(super) attempts: usize,
}

/// The requests of a run to the lock server, by their numbers.
pub(super) struct Exchanges<'a>(BTreeMap<u64, Exchange<'a>>);

impl<'a> Exchanges<'a> {
    pub(super) fn of(run: &'a Run, marks: &Marks<'_>, facts: &Facts<'_>) -> Self {
        let mut all = BTreeMap::new();
        for (at, step) in run.trace.ticks() {
            let (call, end) = match step {
                Step::Sends { client, call, operation, about, caller }
                    if !marks.contains(&about.keys) =>
                {
                    let exchange = Exchange {
                        client: *client,
                        caller: *caller,
                        operation: *operation,
                        about,
                        sent: at,
                        is_lost: false,
                        end: None,
                    };
                    all.insert(*call, exchange);
                    continue;
                }
                Step::Lost { call } => {
                    all.entry(*call).and_modify(|exchange| exchange.is_lost = true);
                    continue;
                }
                Step::Receives { call, outcome, .. } => (call, End::Response(outcome)),
                Step::GivesUp { client, call, .. } if !facts.is_teardown(*client, at) => {
                    (call, End::GaveUp)
                }
                Step::Broken { call } => (call, End::BrokenConnection),
                _ => continue,
            };
            all.entry(*call).and_modify(|exchange| exchange.end = Some((at, end)));
        }

        // A locker follows a cancelled wait with a release, in case the server has granted it.
        all.retain(|_, exchange| {
            !matches!(exchange.end, Some((_, End::Response(CallOutcome::NothingToRelease))))
        });
        Self(all)
    }

    /// The calls that did not go well, in the order of their ends. With `all`, also the others,
    /// except renewals.
    pub(super) fn answers(&self, facts: &Facts<'_>, all: bool) -> Option<String> {
        self.list(facts, |call| !call.went_well() || all && call.operation != Operation::Renewal)
    }

    /// The calls that did not go well, except the attempts of these waits.
    pub(super) fn failures_outside(&self, facts: &Facts<'_>, waits: &[Wait<'_>]) -> Option<String> {
        let is_attempt = |call: &Exchange<'_>| {
            waits.iter().any(|Wait { first, .. }| {
                (first.client, first.caller, first.keys())
                    == (call.client, call.caller, call.keys())
                    && !first.sent.follows(call.sent)
            })
        };
        self.list(facts, |call| !call.went_well() && !is_attempt(call))
    }

    /// The calls that matter. What repeats a client's last call for the same keys is left out.
    fn list(&self, facts: &Facts<'_>, matters: impl Fn(&Exchange<'_>) -> bool) -> Option<String> {
        let calls = self.0.values().filter(|call| matters(call));
        let mut ended: Vec<_> = calls.filter_map(|call| Some((call, call.answer()?))).collect();
        ended.sort_by_key(|(_, (at, _))| at.serial);

        let mut last = BTreeMap::new();
        ended.retain(|(call, (_, answer))| {
            let words = (call.about, answer.clone());
            last.insert((call.client, &call.keys().0), words.clone()) != Some(words)
        });

        let more = ended.len().saturating_sub(MOST);
        while ended.len() > MOST {
            let least = ended.iter().rposition(|(call, _)| call.went_well());
            ended.remove(least.unwrap_or(MOST));
        }

        let mut words = "Responses from the lock server:".to_owned();
        for (Exchange { client, about, .. }, (at, answer)) in &ended {
            words += &format!("\n  {:?} to client {client}, {about}: {answer}", facts.time(*at));
        }
        if more > 0 {
            words += &format!("\n  and {more} more in the trace");
        }
        (!ended.is_empty()).then_some(words)
    }

    /// The calls that asked for a lease, in order.
    pub(super) fn acquires(&self) -> impl Iterator<Item = &Exchange<'a>> {
        self.0.values().filter(|call| call.about.requests_lease())
    }

    /// The waits that are still going on at `end`, oldest first.
    pub(super) fn waits(&self, facts: &Facts<'_>, end: Duration) -> Vec<Wait<'_>> {
        let mut attempts = BTreeMap::<_, Vec<_>>::new();
        for call in self.acquires().filter(|call| facts.has_run_since(call.client, call.sent)) {
            let failed = attempts.entry((call.client, call.caller, &call.keys().0)).or_default();
            if call.went_well() {
                failed.clear();
            } else {
                failed.push(call);
            }
        }

        let waits = attempts.into_values().filter_map(|calls| {
            let first = *calls.first()?;
            // A caller that has been silent for longer than it kept trying has given up.
            let is_trying = calls.last()?.end.is_none_or(|(at, _)| {
                let tried_for = at.time().saturating_sub(first.sent.time());
                calls.len() > 1 && end.saturating_sub(at.time()) <= tried_for
            });
            let last_ended = calls.iter().copied().rfind(|call| call.end.is_some());
            is_trying.then_some(Wait { first, last_ended, attempts: calls.len() })
        });
        let mut waits: Vec<_> = waits.collect();
        waits.sort_by_key(|wait| wait.first.sent.serial);
        waits
    }

    /// The acquires of a client's process that were in flight at this moment.
    pub(super) fn pending(&self, facts: &Facts<'_>, client: u32, at: Tick) -> Vec<&Exchange<'a>> {
        let start = facts.starts(client).rfind(|(_, start)| at.follows(*start));
        let is_pending = |call: &&Exchange<'_>| {
            call.client == client
                && start.is_some_and(|(_, start)| call.sent.follows(start))
                && at.follows(call.sent)
                && call.end.is_none_or(|(end, _)| end.follows(at))
        };
        self.acquires().filter(is_pending).collect()
    }
}
