//! A minimum hold begins when somebody hears of the grant: every checker says so, on a virtual
//! clock and on a server.

use leasehold_testkit::{
    check::{
        invariants::{Bounds, Guarantee, broken},
        lock::Options,
    },
    history::{
        Call, ContentionReason, History, HistoryBuilder, LeaseRequest, LeaseView, OpId, Outcome,
    },
    model::lock::Slack,
    selftest::differential::{Case, Compared, compare},
};

const TTL: u64 = 9;
const HOLD: u64 = 7;

fn request(lease: &str) -> LeaseRequest {
    LeaseRequest { min_hold_ns: HOLD, ..LeaseRequest::exclusive(lease, "k", TTL) }
}

const fn granted(token: u64) -> Outcome {
    Outcome::Granted { token, ttl_ns: TTL }
}

/// A history on one key, written event by event.
#[derive(Default)]
struct Story(HistoryBuilder);

impl Story {
    fn wait(&mut self, at: u64) -> OpId {
        let call = Call::Acquire { request: request("w"), deadline_ns: at + 3 };
        self.0.invoke(at, "w", call).unwrap()
    }

    /// A call that is over at once.
    fn told(&mut self, at: u64, client: &str, call: Call, outcome: Outcome) {
        let op = self.0.invoke(at, client, call).unwrap();
        self.0.returned(at, op, outcome).unwrap();
    }

    /// A reading shows the waiter's lease, of which it has not heard.
    fn shown(&mut self, at: u64) {
        let view = LeaseView { token: 1, mode: None, remaining_ns: None };
        let state = Outcome::State { leases: vec![view], waiters: None };
        self.told(at, "looker", Call::Inspect { key: "k".into() }, state);
    }

    fn timed_out(&mut self, at: u64, op: OpId) {
        self.0.returned(at, op, Outcome::TimedOut).unwrap();
    }

    fn released(&mut self, at: u64) {
        let call = Call::Release { lease: "w".into(), key: "k".into() };
        self.told(at, "w", call, Outcome::Released);
    }

    fn tries(&mut self, at: u64, outcome: Outcome) {
        self.told(at, "o", Call::TryAcquire(request("o")), outcome);
    }
}

/// What all checkers say of it, on each clock. The guarantees never refuse what they allow.
fn is_allowed(story: Story) -> bool {
    let history = story.0.finish();
    let allowed = verdict(&history, Slack::EXACT);
    assert_eq!(verdict(&history, Slack { jitter_ns: 1, ..Slack::EXACT }), allowed);
    allowed
}

fn verdict(history: &History, slack: Slack) -> bool {
    let options = Options { slack, ..Options::default() };
    let case = Case { history: history.clone(), options, corrupted: true };
    let compared = compare(&case, true);
    let allowed = compared.brute == Some(true);
    let said = Some(allowed);
    assert_eq!(compared, Compared { brute: said, lock: said, linear: said });
    let found = broken(history, &options, Bounds::default());
    assert!(!allowed || found.is_empty(), "{found:?}");
    allowed
}

#[test]
fn what_a_wait_was_granted_unheard_ends_with_it_without_its_hold() {
    let mut story = Story::default();
    let wait = story.wait(0);
    story.shown(1);
    story.timed_out(3, wait);
    story.tries(4, granted(2));
    assert!(is_allowed(story));
}

#[test]
fn the_grant_of_a_dropped_wait_may_end_without_its_hold() {
    let mut story = Story::default();
    let wait = story.wait(0);
    story.shown(1);
    story.0.returned(2, wait, Outcome::unknown()).unwrap();
    story.tries(4, granted(2));
    assert!(is_allowed(story));
}

#[test]
fn nothing_stays_in_the_way_for_a_hold_that_never_began() {
    let mut story = Story::default();
    let wait = story.wait(0);
    story.shown(1);
    story.timed_out(3, wait);
    story.tries(5, Outcome::Held { reason: ContentionReason::Lease });
    assert!(!is_allowed(story));
}

#[test]
fn a_lease_that_was_heard_of_keeps_its_hold() {
    let end = |at, outcome| {
        let mut story = Story::default();
        let wait = story.wait(0);
        story.0.returned(1, wait, granted(1)).unwrap();
        story.released(2);
        story.tries(at, outcome);
        story
    };
    assert!(!is_allowed(end(4, granted(2))));
    assert!(is_allowed(end(4, Outcome::Held { reason: ContentionReason::Lease })));
    assert!(is_allowed(end(9, granted(2))));
    let found = broken(&end(4, granted(2)).0.finish(), &Options::default(), Bounds::default());
    let guarantees: Vec<_> = found.iter().map(|broken| broken.guarantee).collect();
    assert_eq!(guarantees, [Guarantee::G1]);
}

#[test]
fn what_is_released_before_its_waiter_hears_keeps_its_hold_too() {
    let end = |outcome| {
        let mut story = Story::default();
        let wait = story.wait(0);
        story.released(1);
        story.timed_out(3, wait);
        story.tries(4, outcome);
        story
    };
    assert!(is_allowed(end(Outcome::Held { reason: ContentionReason::Lease })));
    assert!(!is_allowed(end(granted(2))));
}

#[test]
fn what_a_dropped_call_was_granted_may_be_released_without_its_hold() {
    let end = |waits, shown, outcome| {
        let mut story = Story::default();
        let call = if waits {
            Call::Acquire { request: request("w"), deadline_ns: 3 }
        } else {
            Call::TryAcquire(request("w"))
        };
        let asked = story.0.invoke(0, "w", call).unwrap();
        story.0.returned(1, asked, Outcome::unknown()).unwrap();
        if shown {
            story.shown(1);
        }
        story.released(2);
        story.tries(4, outcome);
        story
    };
    for (waits, shown) in [(false, false), (false, true), (true, false), (true, true)] {
        assert!(is_allowed(end(waits, shown, granted(2))), "{waits} {shown}");
        let held = Outcome::Held { reason: ContentionReason::Lease };
        assert!(is_allowed(end(waits, shown, held)), "{waits} {shown}");
    }
}

#[test]
fn a_caller_that_asked_again_and_got_the_grant_keeps_its_hold() {
    let mut story = Story::default();
    let tries = story.0.invoke(0, "w", Call::TryAcquire(request("w"))).unwrap();
    story.0.returned(0, tries, Outcome::unknown()).unwrap();
    story.0.settled(0, tries).unwrap();
    story.told(1, "w", Call::TryAcquire(request("w")), granted(1));
    story.released(2);
    story.tries(4, granted(2));
    assert!(!is_allowed(story));
}
