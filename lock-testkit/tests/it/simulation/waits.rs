//! A wait outlasts an outage, as on a real server. Replay lines from before that do what they did.

use std::time::Duration;

use leasehold_testkit::sim::{Choices, Sim, SimReplay};

/// Asks for a lock while the server is away. Returns whether it got one, and the replay line.
fn ask(sim: Sim) -> (bool, SimReplay) {
    let run = sim.clients(1).run(async |node| {
        node.runtime().sleep(Duration::from_millis(1_100)).await;
        let guard = node.locker().acquire("k").await;
        node.say(format!("granted: {}", guard.is_ok()));
    });
    assert_eq!(run.findings, []);
    (run.trace.to_string().contains("granted: true"), run.replay)
}

#[test]
fn a_wait_outlasts_a_restart_except_in_a_replay_line_without_the_mark() {
    let plan = "restart server with data for 1s at 1s".parse().unwrap();
    let (granted, replay) = ask(Sim::new(7).plan(plan));
    assert!(granted);
    let as_text = replay.to_string().parse().unwrap();
    assert!(ask(Sim::new(0).again(as_text)).0, "{replay}");

    let choices = Choices::from(replay.choices.numbers());
    assert!(!ask(Sim::new(0).again(SimReplay { choices, ..replay })).0);
}
