//! Tests how the responses in a history determine the start and end of each lease's bar.

use crate::history::{
    Call, HistoryBuilder, LeaseRequest, Mode, OpId, Outcome, Slack,
    report::html::leases::{End, LeaseBar, lease_bars},
};

/// Returns the bars of one client's history, given as rows of `(invoked, returned, call, outcome)`.
fn bars(rows: Vec<(u64, u64, Call, Outcome)>, slack: Slack) -> Vec<LeaseBar> {
    let mut builder = HistoryBuilder::new();
    for (invoked, returned, call, outcome) in rows {
        let op = builder.invoke(invoked, "c1", call).unwrap();
        builder.returned(returned, op, outcome).unwrap();
    }
    lease_bars(&builder.finish(), slack, &[])
}

fn try_acquire(ttl_ns: u64) -> Call {
    Call::TryAcquire(LeaseRequest::exclusive("c1.1", "k", ttl_ns))
}

fn granted(ttl_ns: u64) -> Outcome {
    Outcome::Granted { token: 7, ttl_ns }
}

fn extend(ttl_ns: u64) -> Call {
    Call::Extend { lease: "c1.1".into(), key: "k".into(), ttl_ns }
}

fn release() -> Call {
    Call::Release { lease: "c1.1".into(), key: "k".into() }
}

fn revoke() -> Call {
    Call::Revoke { key: "k".into() }
}

/// Returns the bar's start, its earliest and latest end, and the cause of that end.
fn extent(bar: &LeaseBar) -> (u64, u64, u64, End) {
    (bar.from_ns, bar.surely_ns, bar.possibly_ns, bar.end)
}

fn expect_one_bar(rows: Vec<(u64, u64, Call, Outcome)>) -> (u64, u64, u64, End) {
    let bars = bars(rows, Slack::EXACT);
    assert_eq!(bars.len(), 1);
    extent(&bars[0])
}

#[test]
fn expired_bar_ends_between_earliest_and_latest_expiry() {
    let rows = || vec![(10, 14, try_acquire(100), granted(100))];
    assert_eq!(expect_one_bar(rows()), (14, 110, 114, End::Expired));

    let coarse = Slack { resolution_ns: 30, ..Slack::EXACT };
    assert_eq!(extent(&bars(rows(), coarse)[0]), (14, 110, 144, End::Expired));
}

#[test]
fn renewal_extends_a_bar_but_never_shortens_it() {
    let grant = || (0, 2, try_acquire(100), granted(100));

    assert_eq!(
        expect_one_bar(vec![grant(), (50, 53, extend(100), Outcome::Extended)]),
        (2, 150, 153, End::Expired)
    );

    assert_eq!(
        expect_one_bar(vec![grant(), (50, 53, extend(10), Outcome::Extended)]),
        (2, 100, 102, End::Expired)
    );

    assert_eq!(
        expect_one_bar(vec![grant(), (50, 53, extend(100), Outcome::Lost)]),
        (2, 100, 102, End::Expired)
    );

    assert_eq!(
        expect_one_bar(vec![grant(), (60, 61, try_acquire(100), granted(100))]),
        (2, 160, 161, End::Expired)
    );
}

#[test]
fn release_ends_a_bar_between_request_and_response() {
    let grant = || (0, 2, try_acquire(100), granted(100));

    assert_eq!(
        expect_one_bar(vec![grant(), (50, 53, release(), Outcome::Released)]),
        (2, 50, 53, End::Released)
    );

    assert_eq!(
        expect_one_bar(vec![grant(), (500, 503, release(), Outcome::NotHeld)]),
        (2, 100, 102, End::Expired)
    );

    assert_eq!(
        expect_one_bar(vec![grant(), (50, 53, release(), Outcome::unknown())]),
        (2, 50, 102, End::Unknown)
    );
}

#[test]
fn revoke_ends_all_bars_of_its_key_and_no_others() {
    let read_lock = |key: &str, lease: &str| {
        let mode = Mode::Shared { limit: None };
        Call::TryAcquire(LeaseRequest { mode, ..LeaseRequest::exclusive(lease, key, 100) })
    };
    let rows = vec![
        (0, 0, read_lock("k", "c1.1"), granted(100)),
        (0, 0, read_lock("k", "c1.2"), granted(100)),
        (0, 0, read_lock("kk", "c1.3"), granted(100)),
        (0, 0, read_lock("j", "c1.4"), granted(100)),
        (20, 30, revoke(), Outcome::Revoked { leases: 2 }),
    ];

    let ends: Vec<End> = bars(rows, Slack::EXACT).iter().map(|bar| bar.end).collect();
    assert_eq!(ends, [End::Revoked, End::Revoked, End::Expired, End::Expired]);
}

#[test]
fn revoke_lease_ends_only_the_bar_that_it_removed() {
    let read_lock = |lease: &str, token| {
        let mode = Mode::Shared { limit: None };
        let request = LeaseRequest { mode, ..LeaseRequest::exclusive(lease, "k", 100) };
        (0, 0, Call::TryAcquire(request), Outcome::Granted { token, ttl_ns: 100 })
    };
    let revoke_lease = |at, token, leases| {
        (at, at, Call::RevokeLease { key: "k".into(), token }, Outcome::Revoked { leases })
    };
    let rows = vec![
        read_lock("c1.1", 1),
        read_lock("c1.2", 2),
        revoke_lease(20, 2, 1),
        revoke_lease(100, 1, 0),
    ];

    let ends: Vec<End> = bars(rows, Slack::EXACT).iter().map(|bar| bar.end).collect();
    assert_eq!(ends, [End::Expired, End::Revoked]);
}

#[test]
fn min_hold_keeps_the_key_after_release() {
    let with_min_hold = |min_hold_ns| {
        let request = LeaseRequest { min_hold_ns, ..LeaseRequest::exclusive("c1.1", "k", 100) };
        let grant = (10, 12, Call::TryAcquire(request), granted(100));
        expect_one_bar(vec![grant, (20, 21, release(), Outcome::Released)])
    };

    assert_eq!(with_min_hold(60), (12, 70, 72, End::Held));
    assert_eq!(with_min_hold(5), (12, 20, 21, End::Released));
}

#[test]
fn min_hold_keeps_the_key_after_expiry() {
    let with_min_hold = |min_hold_ns| {
        let request = LeaseRequest { min_hold_ns, ..LeaseRequest::exclusive("c1.1", "k", 100) };
        expect_one_bar(vec![(10, 12, Call::TryAcquire(request), granted(100))])
    };

    assert_eq!(with_min_hold(300), (12, 310, 312, End::Held));
    assert_eq!(with_min_hold(60), (12, 110, 112, End::Expired));
}

#[test]
fn extend_with_unknown_effect_moves_only_the_latest_end() {
    let grant = (0, 2, try_acquire(100), granted(100));

    assert_eq!(
        expect_one_bar(vec![grant, (50, 60, extend(200), Outcome::unknown())]),
        (2, 100, 302, End::Expired)
    );
}

#[test]
fn multi_key_lease_has_a_bar_with_operations_per_key() {
    let request = LeaseRequest {
        keys: vec!["j".into(), "k".into()],
        ..LeaseRequest::exclusive("c1.1", "k", 100)
    };
    let rows = vec![
        (0, 1, Call::TryAcquire(request), granted(100)),
        (5, 6, extend(100), Outcome::Extended),
        (7, 8, release(), Outcome::Released),
        (9, 9, release(), Outcome::NotHeld),
    ];

    let bars = bars(rows, Slack::EXACT);
    let later_ops: Vec<(&str, &[usize])> = bars.iter().map(|bar| (&*bar.key, &*bar.more)).collect();
    assert_eq!(later_ops, [("j", &[][..]), ("k", &[1, 2][..])]);
    assert_eq!(OpId(bars[0].op), OpId(0));
}

#[test]
fn acquire_with_unknown_effect_has_no_bar() {
    assert_eq!(bars(vec![(0, 1, try_acquire(100), Outcome::unknown())], Slack::EXACT), []);
}
