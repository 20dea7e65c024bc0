//! Compares how many commands the same locks cost with each version.

use super::*;
use crate::support::commands;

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
    // The first locks connect, and load the scripts.
    fleet.call(&format!("load {processes} 3000 0 1"));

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
        assert!(today <= released, "{load:?}: {today} commands instead of {released}");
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
fn fleets_cost_no_more_than_with_the_last_release() {
    assert_costs_no_more(&[
        Load { processes: 8, interval_ms: 1_000, hold_ms: 500, count: 20 },
        Load { processes: 8, interval_ms: 3_000, hold_ms: 12_000, count: 4 },
    ]);
    assert_costs_no_more(&[Load { processes: 300, interval_ms: 10_000, hold_ms: 500, count: 2 }]);
    assert_costs_no_more(&[Load {
        processes: 300,
        interval_ms: 10_000,
        hold_ms: 15_000,
        count: 1,
    }]);
}
