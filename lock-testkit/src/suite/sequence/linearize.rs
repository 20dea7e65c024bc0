//! Finds the linearizations of a round: the orders of its events that explain the responses.
//!
//! A round has only a few events, so this is an exhaustive backtracking search, as in Wing and
//! Gong's algorithm.

use leasehold::{
    Result,
    backend::{Resume, TryAcquire},
};

use super::model::{Change, Model, Successor};
use crate::{call::Response, suite::trial::Moment};

/// A change that took effect at some moment between `from` and `to`.
#[derive(Clone, Debug)]
pub(super) struct Event {
    pub(super) change: Change,
    pub(super) from: Moment,
    pub(super) to: Moment,
    pub(super) outcome: Outcome,
}

/// What the client knows about an event.
#[derive(Clone, Debug)]
pub(super) enum Outcome {
    /// The event is a call that returned this result.
    Returned(Result<Response>),
    /// The event took effect, but has no result to check.
    Applied,
    /// The event may or may not have taken effect, like a call that was dropped or failed.
    Unknown,
}

/// Returns the model after each valid order of `events`. If there is none, describes the mismatch.
pub(super) fn linearizations(before: &Model, events: &[Event]) -> Result<Vec<Model>, String> {
    let mut search = Search { found: Vec::new(), best_mismatch: None };
    search.explore(before, &events.iter().collect::<Vec<_>>());

    match search.best_mismatch {
        Some(mismatch) if search.found.is_empty() => Err(mismatch.message),
        _ => Ok(search.found),
    }
}

struct Search {
    found: Vec<Model>,
    /// The mismatch of the order that got furthest.
    best_mismatch: Option<Mismatch>,
}

struct Mismatch {
    events_left: usize,
    message: String,
}

impl Search {
    /// Tries each of the remaining `events` as the next one, and recurses.
    fn explore(&mut self, model: &Model, events: &[&Event]) {
        if events.is_empty() {
            self.found.push(model.clone());
        }

        for (index, event) in events.iter().enumerate() {
            // An event cannot precede one that completed before it started.
            if events.iter().any(|other| other.to < event.from) {
                continue;
            }

            let rest = [&events[..index], &events[index + 1..]].concat();
            if matches!(event.outcome, Outcome::Unknown) {
                self.explore(model, &rest);
            }

            for Successor { model: next, response: expected } in model.successors(&event.change) {
                match (&event.outcome, expected) {
                    (Outcome::Returned(response), Some(expected))
                        if normalize(response) != normalize(&expected) =>
                    {
                        self.record_mismatch(rest.len(), response, &expected);
                    }
                    _ => self.explore(&next, &rest),
                }
            }
        }
    }

    fn record_mismatch(
        &mut self,
        events_left: usize,
        response: &Result<Response>,
        expected: &Result<Response>,
    ) {
        if self.best_mismatch.as_ref().is_none_or(|best| events_left < best.events_left) {
            let response = normalize(response);
            let expected = normalize(expected);
            let message =
                format!("a call of the last step was answered {response}, not {expected}");
            self.best_mismatch = Some(Mismatch { events_left, message });
        }
    }
}

/// Describes a response without the details that may differ between backends, such as tokens.
fn normalize(response: &Result<Response>) -> String {
    use leasehold::ErrorKind::{IdReused, LimitMismatch, Unsupported};

    match response {
        Ok(response) if response.grant().is_some() => "Granted".to_owned(),
        Ok(Response::TryAcquire(TryAcquire::Held(_))) => "Held".to_owned(),
        Ok(Response::Resume(Resume::Lost)) => "Lost".to_owned(),
        Ok(Response::ExtendMany(results)) => {
            let results: Vec<_> = results.iter().map(|result| format!("{result:?}")).collect();
            let runs =
                results.chunk_by(String::eq).map(|run| format!("{} × {}", run.len(), run[0]));
            runs.collect::<Vec<_>>().join(", ")
        }
        Ok(other) => format!("{other:?}"),
        Err(error) => match error.kind() {
            kind @ (IdReused | LimitMismatch | Unsupported) => format!("{kind:?}"),
            _ => format!("the error \"{error}\""),
        },
    }
}
