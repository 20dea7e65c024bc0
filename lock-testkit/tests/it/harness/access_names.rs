//! Tests fault injection into store accesses with unusual names, and replay of the printed plan.

use std::panic::catch_unwind;

use leasehold_testkit::harness::{Case, Failure, Kinds, SimReplay};

use super::log_service::{LogHarness, harness};

const NAMES: [&str; 10] = [
    "s3.put",
    "chargeCard",
    "PUT /object",
    "release",
    "request",
    "",
    "2fa; #1 at 100%",
    "größe",
    "sending mail",
    "<b>\"it's\"\\\n\u{1b}[2J",
];

/// Retries the access `name` when its response is lost, which is a bug unless it is idempotent.
fn retrying(name: &'static str, is_idempotent: bool) -> LogHarness {
    let harness = harness(move |service| async move {
        let _guard = service.locker.acquire("log").await.ok()?;
        while service.log.try_access(name, |_| ()).await.is_err() {
            if !is_idempotent {
                service.node.fail("charged twice");
            }
        }
        Some(())
    });
    harness.clients(1).operations(1)
}

#[track_caller]
fn expect_failure(harness: &LogHarness, name: &str) -> Failure<(), ()> {
    *harness.hunt(0, 200).failure.unwrap_or_else(|| panic!("no fault reached {name:?}"))
}

#[test]
fn faults_reach_any_name_and_replay_from_text() {
    for name in NAMES {
        let harness = retrying(name, false);
        let failure = expect_failure(&harness, name);

        let SimReplay { seed, plan, choices } = failure.ran.run.replay.to_string().parse().unwrap();
        let literal = format!("plan: {:?}.parse()", plan.to_string());
        assert!(failure.to_string().contains(&literal), "{failure}");

        let case = Case { seed, plan, choices: Some(choices), ..failure.case.clone() };
        assert_eq!(case, failure.case);
        assert_eq!(harness.run(&case).run.trace, failure.ran.run.trace);
    }
}

#[test]
fn a_late_access_is_found_under_an_unusual_name() {
    let harness = harness(|service| async move {
        let guard = service.locker.acquire("log").await.ok()?;
        let number = service.read(Some(guard.token().get())).await?;
        guard.is_valid().then_some(())?;
        service.write("PUT /object", number, None).await
    });

    let failure = expect_failure(&harness.kinds(Kinds::Survivable), "PUT /object");
    assert!(failure.case.plan.to_string().contains(" PUT%20%2Fobject "), "{failure}");
}

#[test]
fn points_accepts_any_name() {
    for name in &NAMES {
        let points = std::slice::from_ref(name);
        expect_failure(&retrying(name, false).points(points), name);
        retrying(name, true).points(points).with_shutdowns().check(8);
    }
}

#[test]
fn faults_reach_unlisted_names() {
    for points in [&[][..], &["read"]] {
        expect_failure(&retrying("chargeCard", false).points(points), "chargeCard");
    }
}

#[test]
fn reserved_names_are_not_mistaken_for_faults() {
    for name in &["on command", "on reclaim"] {
        let result = retrying(name, true).points(&[]).hunt(0, 8);
        assert!(result.failure.is_none(), "{name}");
        let gap = format!("no fault can target the point `{name}`");
        assert!(result.gaps.iter().any(|found| found.starts_with(&gap)), "{:?}", result.gaps);

        let listed = catch_unwind(|| retrying(name, true).points(std::slice::from_ref(name)));
        let message = listed.unwrap_err().downcast::<String>().unwrap();
        assert!(message.contains("fault plans reserve this name"), "{message}");
    }
}

/// Plans use this name for a request to the service, unless `points` lists it.
#[test]
fn access_named_ask_is_a_gap_unless_it_is_listed() {
    let gaps = retrying("ask", false).points(&[]).hunt(0, 8).gaps;
    assert!(gaps.iter().any(|gap| gap.contains("target the point `ask`")), "{gaps:?}");

    expect_failure(&retrying("ask", false).points(&["ask"]), "ask");
    retrying("ask", true).points(&["ask"]).check(8);
}

#[cfg(feature = "redis")]
#[test]
fn redis_faults_accept_any_name() {
    let redis = leasehold_testkit::harness::SimRedis::one_server();
    retrying("PUT /a;b", true).points(&["PUT /a;b"]).unfenced().on_redis(redis).check(2);
}
