//! Tests the plan syntax for Redis faults, which also parses without the feature `redis`.

use std::time::Duration;

use leasehold_testkit::harness::{FaultPlan, Run, Sim, SimReplay};

use crate::simulation::workloads::{plan, work};

/// One line for each keyword. All but the last are valid on a setup with Sentinels.
pub(crate) const LINES: [&str; 28] = [
    "stop server at 2s",
    "stop server 1 silently for 2s keeping nothing at 2s",
    "stop replica 2 for 1 ttl keeping all but 100ms after grant 2",
    "freeze sentinel 3 for 1s",
    "starve server by 20ms for 1s before write",
    "throttle server for 3s at 2s",
    "hold writes of server for 3s at 2s",
    "refuse logins of server for 1s at 2s",
    "refuse script 2 of client 1 at 2s",
    "flush server while sending write 1 of client 1",
    "flush scripts of server at release 2",
    "promote replica of server for 1s at 2s",
    "isolate server + client 1 + sentinel 1 for 1s at 2s",
    "cut between all clients and servers for 1s at 2s",
    "cut from old server to holder for 1s after grant 1",
    "slow client 2 by 50ms for 1s",
    "disconnect holder at renewal 1",
    "mute client 1 at 2s",
    "unsubscribe all clients at 2s",
    "block holder for 2 ttl before write",
    "crash holder for 1s on connection 2 of client 1",
    "disconnect holder on command 9 from 1s",
    "pause holder for 1s on heartbeat plus 10ms",
    "stop server on reclaim",
    "pause holder for 1s on handoff 1 from 1s plus 1ms",
    "flush server on opening 2",
    "freeze old server for 1s on promotion",
    "move slot 16383 to server 3 for 1s at 2s",
];

/// Expects `sim` to panic instead of running, and returns the message.
pub(crate) fn expect_rejection(sim: &Sim) -> String {
    let run = std::panic::AssertUnwindSafe(|| sim.run(async |_| {}).replay);
    *std::panic::catch_unwind(run).expect_err("the run is rejected").downcast().unwrap()
}

#[test]
fn each_line_round_trips_through_plan_and_replay_text() {
    for line in LINES {
        assert_eq!(plan(&plan(line).to_string()), plan(line), "{line}");
    }

    assert_eq!(plan("  flush   server at 2s # why").to_string(), "flush server at 2s");
    assert_eq!(plan("crash client 1 on opening").to_string(), "crash client 1 on opening 1");

    assert_eq!(plan("stop server for 2000ms").to_string(), "stop server for 2s at 0s");

    let replay = SimReplay { seed: 7, plan: plan(&LINES.join("\n")), ..SimReplay::default() };
    assert_eq!(replay.plan.faults.len(), LINES.len());
    assert_eq!(replay.to_string().parse(), Ok(replay));
}

#[test]
fn parse_error_names_column_and_expected_word() {
    for (line, column, expected) in [
        ("stop client 1", 6, "`server`, `old server`, `replica` or `sentinel` is expected"),
        ("stop server keeping some", 21, "`nothing` or `all but` is expected, not `some`"),
        ("freeze replica 0 for 1s", 16, "a number (1 to 9) is expected, not `0`"),
        ("freeze server", 14, "`for` is expected, not the end"),
        ("move slot 16384 to server 2 for 1s", 11, "a slot (0 to 16383) is expected"),
        ("cut between server to client 1 for 1s", 20, "`and` is expected, not `to`"),
        ("block server for 1s", 7, "`holder`, `client` or `all clients` is expected"),
        ("flush server on monday", 17, "`opening`, `promotion` is expected, not `monday`"),
        ("flush server at 1s from 2s", 20, "the end of the line is expected, not `from`"),
        ("lose reply of release plus 1s", 23, "the end of the line is expected, not `plus`"),
        ("only 2 clients plus 1s", 16, "the end of the line is expected, not `plus`"),
        ("block holder for 1s", 20, "when there is a holder, is expected"),
        ("isolate server + holder for 1s", 31, "when there is a holder, is expected"),
    ] {
        let error = line.parse::<FaultPlan>().expect_err(line);
        assert!(error.column == column && error.to_string().contains(expected), "{line}: {error}");
    }
}

#[test]
fn redis_faults_are_rejected_without_on_redis() {
    for line in LINES {
        let expected = format!(
            "invalid fault plan: this fault needs a simulated Redis, so turn on the feature \
             `redis` of leasehold-testkit and call `on_redis`, fault=`{}`",
            plan(line)
        );
        assert_eq!(
            expect_rejection(&Sim::new(1).plan(plan(&format!("crash client 2; {line}")))),
            expected
        );
    }
}

fn run_in_memory(line: &str) -> Run {
    Sim::new(1).plan(plan(line)).run(work)
}

#[test]
fn from_skips_earlier_events_and_plus_delays_the_fault() {
    let injected_at = |when| {
        let run = run_in_memory(&format!("pause holder for 1ms after grant 1 {when}"));
        Duration::from_nanos(run.faults[0].from_ns)
    };

    assert_eq!(injected_at("plus 70ms"), injected_at("") + Duration::from_millis(70));
    assert!(injected_at("") < Duration::from_millis(100));
    assert!(
        (1_000..1_600).contains(&injected_at("from 1s").as_millis()),
        "{:?}",
        injected_at("from 1s")
    );
}

#[test]
fn failover_delayed_by_plus_loses_the_same_operations() {
    let kept_leases = |when: &str| {
        let sim = Sim::new(1).clients(1);
        let sim = sim.plan(plan(&format!("failover server losing 1 operations {when}")));
        let run = sim.run(async |node| {
            let locker = node.locker();
            let old = locker.acquire("old").await;
            let new = locker.acquire("new").await;

            node.runtime().sleep(Duration::from_millis(200)).await;
            let kept = (old.unwrap().finish().await.is_ok(), new.unwrap().finish().await.is_ok());
            // The finding carries the result out of the simulation.
            node.fail(format!("{kept:?}"));
        });
        run.finding().unwrap().to_string()
    };

    assert_eq!(kept_leases("at 100ms"), "(true, false)");
    assert_eq!(kept_leases("after grant 2 plus 50ms"), "(true, false)");
}
