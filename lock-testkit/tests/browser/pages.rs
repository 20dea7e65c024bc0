//! The pages that the browser opens.

use std::path::PathBuf;

use leasehold_selftest::differential::{Shape, busy_history};
use leasehold_testkit::history::{
    Call, ContentionReason, FaultBand, History, HistoryBuilder, LeaseRequest, Options, Outcome,
    Replay, Report, check, html,
};
use tempfile::TempDir;

/// Above 2^53, so that a page which stored it as a double would round it.
pub(crate) const TOKEN: u64 = 1_763_689_440_123_456_789;

/// Writes the report of this history to a temporary file.
pub(crate) fn page(history: &History, faults: &[FaultBand]) -> (TempDir, PathBuf) {
    write(&html(history, &report(history), faults))
}

pub(crate) fn report(history: &History) -> Report {
    let options = Options::default();
    Report::new(history, &options, &check(history, &options), Replay::default())
}

/// Writes a page to a temporary file.
pub(crate) fn write(page: &str) -> (TempDir, PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("report.html");
    std::fs::write(&file, page).unwrap();
    (folder, file)
}

/// Returns ten operations of three clients. `c1` is granted the key while `c3` still holds it.
pub(crate) fn ten_operations() -> (History, Vec<FaultBand>) {
    const MS: u64 = 1_000_000;
    let mut builder = HistoryBuilder::new();
    let request = |lease: &str| LeaseRequest::exclusive(lease, "orders/42", 30 * MS);
    let granted = |offset| Outcome::Granted { token: TOKEN + offset, ttl_ns: 30 * MS };
    let try_acquire = |lease: &str| Call::TryAcquire(request(lease));
    let extend = |lease: &str| Call::Extend {
        lease: lease.into(),
        key: "orders/42".into(),
        ttl_ns: 30 * MS,
    };
    let release = |lease: &str| Call::Release { lease: lease.into(), key: "orders/42".into() };
    let mut record = |client: &str, from: u64, to: u64, call, outcome| {
        let op = builder.invoke(from * MS, client, call).unwrap();
        builder.returned(to * MS, op, outcome).unwrap();
    };
    let held = || Outcome::Held { reason: ContentionReason::Lease };

    record("c1", 0, 1, try_acquire("c1.1"), granted(0));
    record("c2", 2, 3, try_acquire("c2.1"), held());
    record("c1", 8, 9, release("c1.1"), Outcome::Released);
    record("c2", 10, 12, try_acquire("c2.2"), granted(1));
    record("c3", 50, 52, try_acquire("c3.1"), granted(2));
    record("c1", 60, 61, try_acquire("c1.2"), held());
    record("c3", 70, 72, extend("c3.1"), Outcome::Extended);
    record("c2", 75, 76, extend("c2.2"), Outcome::Lost);
    record("c1", 80, 81, try_acquire("c1.3"), granted(3));
    record("c2", 95, 96, release("c2.2"), Outcome::NotHeld);

    let faults = vec![
        FaultBand::new(45 * MS, 70 * MS, "paused").on("c2"),
        FaultBand::new(78 * MS, 84 * MS, "reply lost"),
    ];
    (builder.finish(), faults)
}

/// Returns a linearizable history on one contended key.
pub(crate) fn busy(operations: usize, clients: usize) -> History {
    let shape = Shape { operations, clients, ttl_ns: 2_000, lost: 10, waits: true };
    busy_history(shape, 1).unwrap()
}

/// Returns a history of twelve clients, with one wrong grant in its second half.
pub(crate) fn busy_with_violation(operations: usize) -> (History, Vec<FaultBand>) {
    let history = busy(operations, 12);
    let midpoint = history.len() / 2;
    let mut changed = false;

    let history = history.map(|op| {
        let wrong = Outcome::Granted { token: u64::MAX / 2, ttl_ns: 2_000 };
        match &mut op.returned {
            Some((_, outcome @ Outcome::TimedOut)) if !changed && op.id.0 > midpoint => {
                *outcome = wrong;
                changed = true;
            }
            _ => {}
        }
    });
    assert!(changed, "no timeout to turn into a grant");

    let end = history.operations().last().map_or(0, |op| op.invoked.at_ns);
    let faults = (0..5)
        .map(|number| FaultBand::new(end * number / 5, end * number / 5 + end / 40, "partition"))
        .collect();
    (history, faults)
}

/// Returns a history that uses `text` in the names of its clients, key, leases and fault.
pub(crate) fn with_label(text: &str) -> (History, Vec<FaultBand>) {
    let mut builder = HistoryBuilder::new();
    for token in 1..=2 {
        let call = Call::TryAcquire(LeaseRequest::exclusive(format!("{text}{token}"), text, 1_000));
        let op = builder.invoke(token, format!("{text}{token}"), call).unwrap();
        builder.returned(token, op, Outcome::Granted { token, ttl_ns: 1_000 }).unwrap();
    }
    (builder.finish(), vec![FaultBand::new(0, 5, text).on(text)])
}
