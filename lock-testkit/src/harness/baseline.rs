//! What a run did: the moments at which a fault can strike when the run is repeated.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use leasehold::LockKey;

use super::CaseResult;
use crate::sim::{CallOutcome, LineTrigger, Operation, Step};

/// The moments of one run, as far as faults may still happen at them.
#[derive(Debug, Default)]
pub(super) struct Survey {
    /// The arrivals at points, by name, in the order of time.
    pub(super) stops: BTreeMap<Arc<str>, Vec<Stop>>,
    /// The requests of users to each client, in order.
    pub(super) asks: BTreeMap<u32, Vec<Ask>>,
    /// The requests to the lock server.
    pub(super) requests: Vec<LineTrigger>,
    pub(super) grants: Vec<LineTrigger>,
    /// The keys of each grant.
    pub(super) keys: Vec<LockKey>,
    /// For each client, from when to when it waited for each of its grants.
    waits: BTreeMap<u32, Vec<(Duration, Duration)>>,
    /// The longest time for which a client was ready to wait for a key.
    pub(super) longest_wait: Duration,
    /// When the last request of a user was answered.
    pub(super) length: Duration,
}

/// An arrival of a client at a point.
#[derive(Clone, Debug)]
pub(super) struct Stop {
    pub(super) name: Arc<str>,
    pub(super) client: u32,
    /// Which arrival of this client at this point, from 1.
    pub(super) nth: u32,
    /// Like `nth`, but counts only the accesses that can lose a message, as a `lose` fault does.
    /// `None` for any other arrival.
    pub(super) nth_fallible: Option<u32>,
    pub(super) at: Duration,
    /// Whether it sends an access, unlike a `Node::point`.
    pub(super) sends: bool,
    /// Whether the access changed how the data looks.
    pub(super) changed: bool,
    /// Whether it is the last access of its name under a lease.
    pub(super) last: bool,
    /// The ttl of the lease that its client was granted last.
    pub(super) ttl: Duration,
    /// The point that its client reached before this one, unless it was granted a lease since.
    pub(super) previous: Option<Arc<str>>,
}

impl Stop {
    /// The previous point and this one. Together they tell apart most paths through a service's
    /// code, even where the paths make the same accesses.
    pub(super) fn transition(&self) -> (Option<&str>, &str) {
        (self.previous.as_deref(), &self.name)
    }
}

/// A request of a user: when it began, and when it was answered.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ask {
    pub(super) from: Duration,
    pub(super) to: Duration,
}

impl Survey {
    /// The moments of this run before `horizon`, at the points for which `aims_at` is true. All
    /// times count from `beginning`.
    pub(super) fn of<Op, Out>(
        ran: &CaseResult<Op, Out>,
        beginning: Duration,
        horizon: Duration,
        aims_at: impl Fn(&str) -> bool,
    ) -> Self {
        let mut survey = Self::default();
        let time = |at_ns| Duration::from_nanos(at_ns).saturating_sub(beginning);

        for call in &ran.calls {
            let from = time(call.from.at_ns);
            let to = call.to.map_or(from, |to| time(to.at_ns));
            survey.asks.entry(call.client).or_default().push(Ask { from, to });
            survey.length = survey.length.max(to);
        }

        let mut ttls = BTreeMap::new();
        let mut previous = BTreeMap::new();
        let mut last = BTreeMap::new();
        let mut shown = None;
        let mut arrivals = Counts::default();
        let mut fallible = Counts::default();
        let mut sent = Counts::default();
        let mut granted = Counts::default();
        let mut asked = BTreeMap::new();

        let steps = ran.run.trace.steps().map(|(at_ns, step)| (time(at_ns), step));
        for (at, step) in steps.take_while(|(at, _)| *at < horizon) {
            match step {
                Step::Point { client, name, is_fallible } if aims_at(name) => {
                    survey.stops.entry(Arc::clone(name)).or_default().push(Stop {
                        name: Arc::clone(name),
                        client: *client,
                        nth: arrivals.next((*client, name)),
                        nth_fallible: is_fallible.then(|| fallible.next((*client, name))),
                        at,
                        sends: false,
                        changed: false,
                        last: false,
                        ttl: ttls.get(client).copied().unwrap_or_default(),
                        previous: previous.insert(*client, Arc::clone(name)),
                    });
                }
                Step::Access { client, name, lease, shows, .. } => {
                    let changed = shown.replace(shows).is_some_and(|before| before != shows);
                    let Some(stops) = survey.stops.get_mut(name) else { continue };
                    let own = stops.iter().rposition(|stop| stop.client == *client && !stop.sends);
                    let Some(place) = own else { continue };

                    stops[place].sends = true;
                    stops[place].changed = changed;
                    if let Some(lease) = lease {
                        stops[place].last = true;
                        if let Some(before) = last.insert((*lease, name), place) {
                            stops[before].last = false;
                        }
                    }
                }
                Step::Sends { client, operation, about, .. } => {
                    let operation = *operation;
                    let nth = sent.next((*client, operation));
                    survey.requests.push(LineTrigger::Message {
                        operation,
                        nth,
                        client: Some(*client),
                    });
                    if operation == Operation::Acquire {
                        asked.insert(*client, at);
                    }
                    survey.longest_wait = survey.longest_wait.max(about.max_wait);
                }
                Step::Granted { client, keys, ttl, .. } => {
                    ttls.insert(*client, *ttl);
                    previous.remove(client);
                    survey.keys.extend_from_slice(&keys.0);
                }
                Step::Receives { client, outcome: CallOutcome::Granted(_), .. } => {
                    let wait = asked.remove(client).map(|from| (from, at));
                    survey.waits.entry(*client).or_default().extend(wait);

                    let nth = granted.next(*client);
                    survey.grants.push(LineTrigger::Grant { nth, client: Some(*client) });
                }
                _ => {}
            }
        }
        survey
    }

    /// Whether any access can lose its request or response.
    pub(super) fn has_fallible_access(&self) -> bool {
        self.stops.values().flatten().any(|stop| stop.nth_fallible.is_some())
    }

    /// The requests of this kind to the lock server.
    pub(super) fn requests_of(&self, kind: Operation) -> Vec<&LineTrigger> {
        let is_of_kind = |when: &&LineTrigger| match when {
            LineTrigger::Message { operation, .. } => *operation == kind,
            _ => false,
        };
        self.requests.iter().filter(is_of_kind).collect()
    }

    /// The first request to this client that was not answered before `at`, or else its last one,
    /// with its number from 1.
    pub(super) fn ask_at(&self, client: u32, at: Duration) -> Option<(u32, Ask)> {
        let asks = (1..).zip(self.asks.get(&client)?.iter().copied());
        asks.clone().find(|(_, ask)| ask.to >= at).or_else(|| asks.last())
    }

    /// How long the request of this stop had taken until then, without its waits for keys.
    pub(super) fn work_before(&self, stop: &Stop) -> Duration {
        let begun = self.ask_at(stop.client, stop.at).map_or(stop.at, |(_, ask)| ask.from);
        let waits = self.waits.get(&stop.client).into_iter().flatten();
        let within = waits.filter(|(from, to)| begun <= *from && *to <= stop.at);
        let waited = within.map(|(from, to)| *to - *from).sum();
        stop.at.saturating_sub(begun).saturating_sub(waited)
    }

    /// How often this client had come to the point of this name before `at`.
    pub(super) fn stops_before(&self, client: u32, name: &str, at: Duration) -> u32 {
        let mut stops = self.stops.get(name).into_iter().flatten();
        stops.rfind(|stop| stop.client == client && stop.at < at).map_or(0, |stop| stop.nth)
    }
}

/// How often each thing has happened.
struct Counts<K>(BTreeMap<K, u32>);

impl<K> Default for Counts<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord> Counts<K> {
    fn next(&mut self, key: K) -> u32 {
        let count = self.0.entry(key).or_default();
        *count += 1;
        *count
    }
}
