//! Makes fault plans that strike between a check and the work that the check should protect.

use proptest::{collection::vec, option, prelude::*, sample::select};

use crate::harness::sim::{Action, Change, Fault, Kinds, Leg, Point, Span, Trigger, Who, lines};

/// Plans in which users think before they ask, a store is slow or does not answer, and two clients
/// are stopped in turn, so that one works while the other has the lock. The plans have up to `most`
/// faults, not counting the thinking of users.
pub(in crate::harness) fn slow_plans(
    clients: u32,
    operations: usize,
    most: usize,
    points: &[Point],
) -> impl Strategy<Value = Vec<Fault>> + use<> {
    let operations = u32::try_from(operations).unwrap_or(u32::MAX);
    let thinks = vec(thinks(clients, operations), 0..=3);
    let faults = if points.is_empty() {
        Just(Vec::new()).boxed()
    } else {
        prop_oneof![1 => slow(points).prop_map(|fault| vec![fault]), 1 => crossing(points)].boxed()
    };

    (thinks, vec(faults, 1..=most.max(1))).prop_map(move |(mut thinks, faults)| {
        thinks.extend(faults.into_iter().flatten().take(most));
        thinks
    })
}

/// A fault that lets a user think before a request, often until the lease of a slow client has just
/// ended.
fn thinks(clients: u32, operations: u32) -> impl Strategy<Value = Fault> {
    let span = select(vec![250, 500, 1_100, 1_200, 1_500]).prop_map(Span::Ttls);
    (span, 1..=clients, 1..=operations)
        .prop_map(|(span, client, nth)| Fault::new(Action::Think(span), Trigger::ask(nth, client)))
}

/// A pause before an access, or a delay of one of its messages.
fn slowly(span: u32) -> impl Strategy<Value = Action> {
    let span = Span::Ttls(span);
    let message = |leg, change| Action::Message { leg, change };
    let pause = Action::Pause { who: Who::Holder, span };

    // The pause is in here twice, because only a pause stops renewals.
    select(vec![
        pause.clone(),
        pause,
        message(Leg::Request, Change::Delay(span)),
        message(Leg::Reply, Change::Delay(span)),
    ])
}

const fn at(point: Point, nth: u32) -> Trigger {
    Trigger::Point { point, nth, client: None }
}

/// A fault that slows down one access to the store, or loses a message of it.
pub(in crate::harness) fn slow(points: &[Point]) -> impl Strategy<Value = Fault> + use<> {
    let legs = select(vec![Leg::Request, Leg::Reply]);
    let lost = legs.prop_map(|leg| Action::Message { leg, change: Change::Lose });
    let slow = select(vec![250, 500, 1_250, 2_000]).prop_flat_map(slowly);
    let what = prop_oneof![3 => slow, 1 => lost];
    (what, select(points.to_vec()), 1_u32..5)
        .prop_map(|(what, point, nth)| Fault::new(what, at(point, nth)))
}

/// Two faults: one delays a client by more than its ttl, the other slows down the client after it.
fn crossing(points: &[Point]) -> impl Strategy<Value = Vec<Fault>> + use<> {
    let late = slowly(1_250);
    let next = slowly(500);

    (late, next, select(points.to_vec()), select(points.to_vec()), 1_u32..5).prop_map(
        |(late, next, one, other, nth)| {
            vec![Fault::new(late, at(one, nth)), Fault::new(next, at(other, nth + 1))]
        },
    )
}

/// Plans of up to `most` faults. Half of the faults strike the holder right before it accesses the
/// data, or delay a message of that access.
pub(in crate::harness) fn aimed_plans(
    kinds: Kinds,
    clients: u32,
    most: usize,
    points: &[Point],
) -> impl Strategy<Value = Vec<Fault>> + use<> {
    let anything = lines(kinds, clients, 1, points).prop_map(|lines| lines.into_iter().next());
    let faults = prop_oneof![1 => aimed(points).prop_map(Some), 1 => anything];
    vec(faults, 0..=most).prop_map(|faults| faults.into_iter().flatten().collect())
}

fn aimed(points: &[Point]) -> impl Strategy<Value = Fault> + use<> {
    let who = Who::Holder;
    let span = || select(vec![500, 1_000, 1_250, 1_500, 2_000]).prop_map(Span::Ttls);
    let what = prop_oneof![
        6 => span().prop_map(move |span| Action::Pause { who, span }),
        1 => option::of(span()).prop_map(move |down| Action::Crash { who, down }),
        1 => span().prop_map(move |span| Action::Partition { who, span }),
    ];

    let nth = 1_u32..5;
    if points.is_empty() {
        let fault = |(what, nth)| Fault::new(what, Trigger::Grant { nth, client: None });
        return (what, nth).prop_map(fault).boxed();
    }

    let leg = select(vec![Leg::Request, Leg::Reply]);
    let late =
        (leg, span()).prop_map(|(leg, span)| Action::Message { leg, change: Change::Delay(span) });
    let fault = |(what, nth, point)| Fault::new(what, at(point, nth));
    (prop_oneof![8 => what, 2 => late], nth, select(points.to_vec())).prop_map(fault).boxed()
}
