//! Tests deployments that change a job's schedule.

use leasehold::Job;
use leasehold_test_servers::Log;

use super::{
    MODES,
    timeline::{DAY, HOUR, SKIP_WARNING, Schedule, Timeline, daily_at, every, unix_time},
};

/// Runs `old` until `old_end` and two hosts with `new` from `deployment`. Returns the starts that
/// ran from the deployment until `end`.
async fn starts_after_change(
    mode: fn(Job) -> Job,
    [old, new]: [Schedule; 2],
    [deployment, old_end, end]: [i64; 3],
) -> Vec<i64> {
    let timeline = Timeline::new(mode);
    let old_host = timeline.start(old);
    timeline.wait_until(deployment).await;
    timeline.take_runs();

    let _new_hosts = [timeline.start(new), timeline.start(new)];
    timeline.wait_until(old_end).await;
    drop(old_host);
    timeline.wait_until(end).await;
    timeline.take_starts()
}

#[tokio::test(start_paused = true)]
async fn moved_start_does_not_run_again_at_the_deployment() {
    for mode in MODES {
        let log = Log::start();
        let change = [daily_at(3 * HOUR), daily_at(4 * HOUR)];
        let starts = starts_after_change(mode, change, [10 * HOUR, 10 * HOUR, 3 * DAY]).await;

        assert_eq!(starts, [DAY + 4 * HOUR, 2 * DAY + 4 * HOUR]);
        let cause = format!("has had a run for the start {}", unix_time(3 * HOUR));
        assert_eq!([log.count(SKIP_WARNING), log.count(&cause), log.count("WARN")], [1; 3]);
    }
}

/// The period has 24 minutes, which stand for the hours of a day.
#[tokio::test(start_paused = true)]
async fn any_move_leaves_between_half_a_period_and_one_and_a_half() {
    for mode in MODES {
        for offset in [1, 6, 11, 12, 13, 18, 23] {
            for (deployment, side_by_side) in [0, 5, 12, 23].map(|at| [(at, 0), (at, 60)]).concat()
            {
                let timeline = Timeline::new(mode);
                let old_host = timeline.start(every(24));
                timeline.wait_until(deployment).await;
                let _new_host = timeline.start(Schedule::Every { period: 24, offset });
                timeline.wait_until(deployment + side_by_side).await;
                drop(old_host);
                timeline.wait_until(143).await;

                let starts = timeline.take_starts();
                let case = format!("{offset} at {deployment} for {side_by_side}: {starts:?}");
                assert!(
                    starts.array_windows().all(|[a, b]| (13..=36).contains(&(b - a))),
                    "{case}"
                );
                assert_eq!(starts.last(), Some(&(120 + offset)), "{case}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn other_period_continues_with_its_next_start() {
    let deployment = 10 * HOUR + 20;
    let cases = [
        ([every(HOUR), every(DAY)], 2 * DAY, vec![DAY, 2 * DAY]),
        ([every(HOUR), daily_at(3 * HOUR)], 2 * DAY, vec![DAY + 3 * HOUR]),
        ([daily_at(10 * HOUR + 10), every(HOUR)], 12 * HOUR, vec![11 * HOUR, 12 * HOUR]),
        // The hourly job is overdue, since the last run was seven hours ago.
        ([daily_at(3 * HOUR), every(HOUR)], 11 * HOUR, vec![10 * HOUR, 11 * HOUR]),
    ];
    for mode in MODES {
        for (change, end, expected) in &cases {
            let starts = starts_after_change(mode, *change, [deployment, deployment, *end]).await;
            assert_eq!(starts, *expected, "{change:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn calendar_skips_a_moved_start_but_not_an_added_one() {
    let cases: [(&[i64], &[i64]); 3] = [
        (&[180], &[DAY + 180]),
        (&[300], &[DAY + 300]),
        (&[180, 300], &[300, DAY + 180, DAY + 300]),
    ];
    for mode in MODES {
        for (starts, expected) in cases {
            let change = [daily_at(180), Schedule::Calendar { starts, cycle: DAY, window: HOUR }];
            assert_eq!(starts_after_change(mode, change, [200, 200, 2 * DAY]).await, expected);
        }
    }
}

/// As on a Friday, a long interval follows the moved start. Yesterday's run does not stand for it.
#[tokio::test(start_paused = true)]
async fn start_before_a_long_gap_runs_after_a_move() {
    let [old, new] =
        [&[3, 27], &[2, 26]].map(|starts| Schedule::Calendar { starts, cycle: 96, window: 6 });
    assert_eq!(starts_after_change(MODES[0], [old, new], [10, 10, 100]).await, [26, 98]);
}

#[tokio::test(start_paused = true)]
async fn close_starts_of_one_calendar_all_run_despite_restarts() {
    for mode in MODES {
        let timeline = Timeline::new(mode);
        for minute in 0..200 {
            let _host =
                timeline.start(Schedule::Calendar { starts: &[0, 1, 3], cycle: 100, window: 90 });
            timeline.wait_until(minute).await;
        }
        assert_eq!(timeline.take_starts(), [0, 1, 3, 100, 101, 103]);
    }
}

#[tokio::test(start_paused = true)]
async fn skipped_period_stays_skipped_for_a_later_host() {
    for mode in MODES {
        let timeline = Timeline::new(mode);
        let old_host = timeline.start(every(HOUR));
        timeline.wait_until(10 * HOUR).await;
        drop(old_host);
        timeline.take_runs();

        for arrival in [10 * HOUR, 20 * HOUR] {
            timeline.wait_until(arrival).await;
            let _new_host = timeline.start(every(DAY));
            timeline.wait_until(arrival + 1).await;
        }
        assert_eq!(timeline.take_starts(), [0; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn run_that_an_outage_has_delayed_happens_once() {
    for mode in MODES {
        for has_old_host in [false, true] {
            let timeline = Timeline::new(mode);
            let old_host = timeline.start(Schedule::Every { period: 24, offset: 3 });
            timeline.wait_until(25).await;
            timeline.server.set_down(true);
            timeline.take_runs();

            timeline.wait_until(30).await;
            let _old_host = has_old_host.then_some(old_host);
            let _new_host = timeline.start(Schedule::Every { period: 24, offset: 4 });
            timeline.wait_until(34).await;
            timeline.server.set_down(false);

            timeline.wait_until(48).await;
            let runs = timeline.take_runs();
            assert!(matches!(runs[..], [(27 | 28, 34)]), "{runs:?}");
        }
    }
}

/// The second host restarts daily, so it can't know by itself for how long it has yielded.
#[tokio::test(start_paused = true)]
async fn two_schedules_both_run_after_a_week_side_by_side() {
    for mode in MODES {
        let log = Log::start();
        let timeline = Timeline::new(mode);
        let _first = timeline.start(daily_at(3 * HOUR));
        timeline.wait_until(10 * HOUR).await;
        timeline.take_runs();

        let mut runs_per_day = Vec::new();
        for day in 1..=10 {
            let _second = timeline.start(daily_at(4 * HOUR));
            timeline.wait_until(day * DAY + 10 * HOUR).await;
            runs_per_day.push(timeline.take_runs().len());
        }
        assert_eq!(runs_per_day, [1, 1, 1, 1, 1, 1, 1, 2, 2, 2]);
        assert_eq!(log.count("WARN job runs despite another run"), 3);
    }
}

/// The second skip comes more than a week after the first, but the old hosts are gone by then.
#[tokio::test(start_paused = true)]
async fn long_period_yields_to_a_run_from_before_the_deployment() {
    // Periods are counted from the Unix epoch, and this offset makes one begin at minute 0.
    let period = 29 * DAY;
    let offset = i64::try_from(unix_time(0) / 60).unwrap() % period;
    let change =
        [offset, (offset + 10 * DAY) % period].map(|offset| Schedule::Every { period, offset });

    for mode in MODES {
        assert_eq!(starts_after_change(mode, change, [DAY, DAY, 40 * DAY]).await, [39 * DAY]);
    }
}

/// The old hosts stop before their next start, and the new ones arrive after the mark has expired.
#[tokio::test(start_paused = true)]
async fn longer_period_does_not_repeat_a_start_that_both_share() {
    for mode in MODES {
        let timeline = Timeline::new(mode);
        let old_host = timeline.start(every(HOUR));
        timeline.wait_until(HOUR - 1).await;
        drop(old_host);

        timeline.wait_until(HOUR + 15).await;
        let _new_host = timeline.start(every(DAY));
        timeline.wait_until(DAY).await;
        assert_eq!(timeline.take_starts(), [0, DAY]);
    }
}
