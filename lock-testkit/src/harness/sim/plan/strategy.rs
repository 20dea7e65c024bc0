//! Proptest strategies that generate fault plans.

use std::time::Duration;

use proptest::{option, prelude::*};

use super::{Action, Change, Fault, FaultPlan, Leg, Operation, Point, Span, Trigger, Who};

/// The kinds of faults that generated plans contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kinds {
    /// Faults under which every guarantee must hold: network faults, client and server pauses,
    /// client crashes, restarts that keep the data, steps of clients' wall clocks, and client clock
    /// drift within the default allowance. A pause can outlast a lease, so a resource still needs
    /// fencing.
    Survivable,
    /// Also faults that end a lease early: data loss, failover, and steps of the server's clock.
    All,
}

/// Returns a strategy for plans of up to `max_faults` faults on `clients` clients.
///
/// `points` names the [points](crate::harness::Node::point) in the clients' code. Most faults are
/// triggered by an event, such as a grant, rather than by time. Plans shrink to fewer, simpler and
/// shorter faults.
pub fn plans(
    kinds: Kinds,
    clients: u32,
    max_faults: usize,
    points: &'static [&'static str],
) -> impl Strategy<Value = FaultPlan> {
    let points: Vec<_> = points.iter().copied().map(Point::of).collect();
    lines(kinds, clients, max_faults, &points).prop_map(FaultPlan::of)
}

/// Like [`plans`], but generates the lines.
pub(crate) fn lines(
    kinds: Kinds,
    clients: u32,
    max_faults: usize,
    points: &[Point],
) -> impl Strategy<Value = Vec<Fault>> + use<> {
    prop::collection::vec(faults(kinds, clients.max(1), points), 0..=max_faults)
}

fn faults(kinds: Kinds, clients: u32, points: &[Point]) -> impl Strategy<Value = Fault> + use<> {
    let host_faults = (host_actions(kinds, clients), trigger(clients, points));
    let host_faults = host_faults.prop_map(|(what, when)| Fault::new(what, when));
    prop_oneof![2 => message_faults(clients), 3 => host_faults]
}

fn message_faults(clients: u32) -> impl Strategy<Value = Fault> {
    let leg = prop_oneof![Just(Leg::Request), Just(Leg::Reply)];
    let change = prop_oneof![
        Just(Change::Lose),
        spans().prop_map(Change::Delay),
        spans().prop_map(Change::Reorder),
        spans().prop_map(Change::Duplicate),
    ];

    (leg, change, message_trigger(clients))
        .prop_map(|(leg, change, when)| Fault::new(Action::Message { leg, change }, when))
}

fn host_actions(kinds: Kinds, clients: u32) -> BoxedStrategy<Action> {
    let who = client_targets(clients);
    let any_host = prop_oneof![4 => who.clone(), 1 => Just(Who::Server)];
    let survivable = prop_oneof![
        4 => (any_host, spans()).prop_map(|(who, span)| Action::Pause { who, span }),
        2 => (who.clone(), option::of(spans()))
            .prop_map(|(who, down)| Action::Crash { who, down }),
        2 => (who.clone(), spans()).prop_map(|(who, span)| Action::Partition { who, span }),
        1 => spans().prop_map(|down| Action::Restart { data: true, down }),
        1 => (who.clone(), any::<bool>(), spans())
            .prop_map(|(who, back, by)| Action::Step { who, back, by }),
        1 => (who, -9_000..=9_000).prop_map(|(who, ppm)| Action::Skew { who, ppm }),
    ];
    if kinds == Kinds::Survivable {
        return survivable.boxed();
    }

    prop_oneof![
        4 => survivable,
        1 => spans().prop_map(|down| Action::Restart { data: false, down }),
        1 => (1_u32..4, spans()).prop_map(|(lost, down)| Action::Failover { lost, down }),
        1 => (any::<bool>(), spans())
            .prop_map(|(back, by)| Action::Step { who: Who::Server, back, by }),
    ]
    .boxed()
}

fn client_targets(clients: u32) -> impl Strategy<Value = Who> + Clone {
    prop_oneof![
        3 => Just(Who::Holder),
        2 => (1..=clients).prop_map(Who::Client),
        1 => Just(Who::Clients),
    ]
}

/// Mostly fractions and small multiples of the TTL, because bugs show up around a lease's expiry.
fn spans() -> impl Strategy<Value = Span> {
    prop_oneof![
        4 => prop::sample::select(vec![100, 250, 500, 750, 1_000, 1_250, 2_000])
            .prop_map(Span::Ttls),
        1 => (0_u64..2_000).prop_map(|millis| Span::Time(Duration::from_millis(millis))),
    ]
}

fn trigger(clients: u32, points: &[Point]) -> BoxedStrategy<Trigger> {
    let client = move || option::of(1..=clients);
    let general = prop_oneof![
        2 => (1_u32..6, client()).prop_map(|(nth, client)| Trigger::Grant { nth, client }),
        2 => message_trigger(clients),
        1 => (0_u32..6_000).prop_map(|millis| Trigger::At(Span::Ttls(millis))),
    ];
    if points.is_empty() {
        return general.boxed();
    }

    let point = prop::sample::select(points.to_vec());
    let point = (point, 1_u32..6, client()).prop_map(|(point, nth, client)| Trigger::Point {
        point,
        nth,
        client,
    });
    prop_oneof![1 => point, 1 => general].boxed()
}

fn message_trigger(clients: u32) -> impl Strategy<Value = Trigger> {
    let operation = prop_oneof![
        3 => Just(Operation::Acquire),
        3 => Just(Operation::Renewal),
        2 => Just(Operation::Release),
    ];
    (operation, 1_u32..6, option::of(1..=clients))
        .prop_map(|(operation, nth, client)| Trigger::Message { operation, nth, client })
}
