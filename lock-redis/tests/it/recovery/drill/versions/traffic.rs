//! Compares how many commands the same locks cost with each version.

use super::*;
use crate::support::commands;

/// Heartbeats have jitter, so equal loads can differ by two of them, and by a few percent.
const TWO_HEARTBEATS: u64 = 60;
const NOISE_PERCENT: u64 = 3;

/// Every process takes `count` locks at this interval.
#[derive(Clone, Copy, Debug)]
struct Load {
    processes: u32,
    interval_ms: u32,
    hold_ms: u32,
    count: u32,
}

/// Counts the commands of a load, including those in scripts and the background traffic.
fn count_commands(version: Version, Load { processes, interval_ms, hold_ms, count }: Load) -> u64 {
    let server = RedisServer::start();
    let mut fleet = Remote::start(version, &server.url());
    // The first lock loads the scripts, and the load without locks connects the other processes.
    fleet.call("load 1 0 0 1");
    fleet.call(&format!("load {processes} 0 0 0"));

    let before = commands(&server);
    fleet.call(&format!("load {processes} {interval_ms} {hold_ms} {count}"));
    commands(&server) - before
}

fn assert_costs_no_more(loads: &[Load]) {
    let start =
        |load| Version::BOTH.map(|version| thread::spawn(move || count_commands(version, load)));
    let runs: Vec<_> = loads.iter().copied().map(start).collect();

    for (load, run) in loads.iter().zip(runs) {
        let [released, today] = run.map(|count| count.join().unwrap());
        let limit = released + released * NOISE_PERCENT / 100 + TWO_HEARTBEATS;
        assert!(today <= limit, "{load:?}: {today} commands instead of {released}");
    }
}

#[test]
#[ignore = "in `./test versions`: it needs the last release"]
fn longer_holds_cost_no_more_than_with_the_last_release() {
    assert_costs_no_more(&[
        Load { processes: 1, interval_ms: 100, hold_ms: 5_000, count: 200 },
        Load { processes: 1, interval_ms: 100, hold_ms: 12_000, count: 200 },
        Load { processes: 1, interval_ms: 1_000, hold_ms: 12_000, count: 20 },
        Load { processes: 1, interval_ms: 1_000, hold_ms: 35_000, count: 1 },
    ]);
}

#[test]
#[ignore = "in `./test versions`: it needs the last release"]
fn small_fleets_cost_no_more_than_with_the_last_release() {
    assert_costs_no_more(&[
        Load { processes: 8, interval_ms: 1_000, hold_ms: 500, count: 20 },
        Load { processes: 8, interval_ms: 3_000, hold_ms: 12_000, count: 4 },
        Load { processes: 40, interval_ms: 10_000, hold_ms: 500, count: 2 },
    ]);
}

#[test]
#[ignore = "in `./test load versions`: it needs the last release, and an idle machine"]
fn large_fleet_costs_no_more_than_with_the_last_release() {
    for hold_ms in [500, 12_000] {
        assert_costs_no_more(&[Load { processes: 300, interval_ms: 30_000, hold_ms, count: 1 }]);
    }
}
