//! Tests deployments that change a job's schedule.

use std::sync::atomic::Ordering::SeqCst;

use leasehold::{Job, JobOutcome, Locker};
use leasehold_test_servers::Log;

use super::{
    MODES,
    timeline::{
        DAY, HOUR, Host, SKIP_WARNING, Schedule, Timeline, daily_at, every, minutes, unix_time,
    },
};

const fn nightly(starts: &'static [i64]) -> Schedule {
    Schedule::Calendar { starts, cycle: DAY, window: HOUR }
}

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
        assert_eq!([log.count(SKIP_WARNING), log.count(&cause), log.count("WARN")], [2; 3]);
    }
}

/// Minute 0 is 25 January. The start moves to the 5th, and that is deployed on the 28th.
#[tokio::test(start_paused = true)]
async fn monthly_job_that_moves_to_an_earlier_day_loses_no_month() {
    let change = [&[0], &[11 * DAY]].map(|starts| Schedule::Calendar {
        starts,
        cycle: 31 * DAY,
        window: DAY,
    });
    for mode in MODES {
        let log = Log::start();
        let starts = starts_after_change(mode, change, [3 * DAY, 3 * DAY, 11 * DAY]).await;
        assert_eq!((starts, log.count("WARN")), (vec![11 * DAY], 0));
    }
}

#[tokio::test(start_paused = true)]
async fn start_that_is_set_two_minutes_ahead_runs_each_time() {
    for mode in MODES {
        let timeline = Timeline::new(mode);
        for minute in [0, 5, 10] {
            let _host = timeline.start(daily_at(minute + 2));
            timeline.wait_until(minute + 5).await;
        }

        // As a new job, the first try also runs its current period.
        assert_eq!(timeline.take_starts(), [2 - DAY, 2, 7, 12]);
    }
}

/// The start moves from 15:00 to 03:00, with a calendar that begins tomorrow, as the manual's does.
#[tokio::test(start_paused = true)]
async fn named_first_start_runs_unless_it_precedes_the_deployment() {
    const FIRST: i64 = DAY + 3 * HOUR;
    let change = [daily_at(15 * HOUR), Schedule::DailyFrom { first: FIRST }];
    let cases = [
        (FIRST - 11 * HOUR, vec![FIRST, FIRST + DAY]),
        (FIRST - 1, vec![FIRST, FIRST + DAY]),
        (FIRST + 7 * HOUR, vec![FIRST + DAY]),
    ];
    for mode in MODES {
        for (deployment, expected) in &cases {
            let times = [*deployment, *deployment, FIRST + DAY];
            assert_eq!(starts_after_change(mode, change, times).await, *expected);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn two_schedules_side_by_side_both_run_every_start() {
    for mode in MODES {
        let log = Log::start();
        let timeline = Timeline::new(mode);
        let _hosts = [every(HOUR), nightly(&[3 * HOUR + 45])].map(|both| timeline.start(both));
        timeline.wait_until(2 * DAY).await;

        let mut expected = Vec::from_iter((0..=48).map(|hour| hour * HOUR));
        expected.extend([3 * HOUR + 45, DAY + 3 * HOUR + 45]);
        expected.sort_unstable();
        assert_eq!((timeline.take_starts(), log.count("WARN")), (expected, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn rolling_deployment_runs_old_starts_until_the_old_hosts_stop() {
    let change = [daily_at(3 * HOUR), nightly(&[2 * HOUR])];
    let cases = [(150, vec![DAY + 120]), (190, vec![DAY + 120, DAY + 180])];
    for mode in MODES {
        for (old_end, expected) in &cases {
            let times = [DAY + HOUR, DAY + old_end, 2 * DAY];
            assert_eq!(starts_after_change(mode, change, times).await, *expected);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn rollback_repeats_no_run_and_skips_no_future_start() {
    let cases = [(150, vec![DAY + 180, 2 * DAY + 180]), (190, vec![2 * DAY + 180])];
    for mode in MODES {
        for (rollback, expected) in &cases {
            let timeline = Timeline::new(mode);

            // The second host waits for tomorrow's 03:00, but is replaced before that.
            for (start, end) in [(20 * HOUR, 21 * HOUR), (180, 22 * HOUR), (120, DAY + rollback)] {
                let _host = timeline.start(daily_at(start));
                timeline.wait_until(end).await;
            }
            assert_eq!(timeline.take_starts().last(), Some(&(DAY + 120)));

            let _restored = timeline.start(daily_at(180));
            timeline.wait_until(2 * DAY + 180).await;
            assert_eq!(timeline.take_starts(), *expected);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn second_deployment_after_a_rollback_repeats_no_run() {
    for mode in MODES {
        let timeline = Timeline::new(mode);
        timeline.wait_until(3 * HOUR).await;

        // The first deployment is at 03:30, the rollback at 03:35, and the second one at 10:00.
        for (start, end) in [(180, 210), (240, 215), (180, 10 * HOUR), (240, DAY + 240)] {
            let _host = timeline.start(daily_at(start));
            timeline.wait_until(end).await;
        }
        assert_eq!(timeline.take_starts(), [180, DAY + 240]);
    }
}

/// Runs a job at midnight, and moves its start to 02:00 an hour later. Returns the new host.
async fn move_to_two_o_clock(timeline: &Timeline) -> Host {
    let old_host = timeline.start(daily_at(0));
    timeline.wait_until(HOUR).await;
    drop(old_host);
    assert_eq!(timeline.take_starts(), [0]);
    timeline.start(daily_at(2 * HOUR))
}

#[tokio::test(start_paused = true)]
async fn restart_across_the_first_new_start_counts_as_the_deployment() {
    for mode in MODES {
        let timeline = Timeline::new(mode);
        let host = move_to_two_o_clock(&timeline).await;
        timeline.wait_until(2 * HOUR - 1).await;
        drop(host);

        let log = Log::start();
        timeline.wait_until(2 * HOUR + 1).await;
        let restarted = timeline.start(daily_at(2 * HOUR));
        timeline.wait_until(3 * HOUR).await;
        assert_eq!((timeline.take_runs(), log.count(SKIP_WARNING)), (vec![], 1));

        // This is the manual's remedy.
        Locker::new(timeline.server.clone()).revoke("report:job-record").await.unwrap();
        drop(restarted);
        let _restarted = timeline.start(daily_at(2 * HOUR));
        timeline.wait_until(4 * HOUR).await;
        assert_eq!(timeline.take_runs(), [(2 * HOUR, 3 * HOUR)]);
    }
}

#[tokio::test(start_paused = true)]
async fn until_done_retries_the_first_new_start_after_a_restart() {
    let timeline = Timeline::new(Job::until_done);
    let failing = move_to_two_o_clock(&timeline).await;
    failing.break_work();
    timeline.wait_until(2 * HOUR + 1).await;
    drop(failing);
    assert_eq!(timeline.take_starts().last(), Some(&(2 * HOUR)));

    let _restarted = timeline.start(daily_at(2 * HOUR));
    timeline.wait_until(3 * HOUR).await;
    assert_eq!(timeline.take_starts(), [2 * HOUR]);
}

#[tokio::test(start_paused = true)]
async fn revoked_mark_lets_the_first_new_start_run_again() {
    for mode in MODES {
        let timeline = Timeline::new(mode);
        let host = move_to_two_o_clock(&timeline).await;
        timeline.wait_until(3 * HOUR).await;
        drop(host);

        let mark = format!("report:{}", unix_time(2 * HOUR));
        Locker::new(timeline.server.clone()).revoke(mark).await.unwrap();
        let _restarted = timeline.start(daily_at(2 * HOUR));
        timeline.wait_until(4 * HOUR).await;
        assert_eq!(timeline.take_starts(), [2 * HOUR; 2]);
    }
}

/// The host that has waited for the start is delayed until another one has begun, and skipped it.
#[tokio::test(start_paused = true)]
async fn skip_by_a_new_host_does_not_stop_one_that_has_waited() {
    for mode in MODES {
        let log = Log::start();
        let timeline = Timeline::new(mode);
        let _old_host = timeline.start(nightly(&[10]));
        let waiting = timeline.start(nightly(&[20]));
        timeline.wait_until(19).await;
        waiting.faults.inspect_hangs.store(true, SeqCst);

        timeline.wait_until(21).await;
        let _late = timeline.start(nightly(&[20]));
        timeline.wait_until(25).await;
        assert_eq!((timeline.take_starts(), log.count(SKIP_WARNING)), (vec![10], 1));

        waiting.faults.inspect_hangs.store(false, SeqCst);
        timeline.wait_until(30).await;
        assert_eq!(timeline.take_starts(), [20]);
    }
}

#[tokio::test(start_paused = true)]
async fn once_depends_only_on_its_id_after_a_schedule_change() {
    for mode in MODES {
        let timeline = Timeline::new(mode);
        for start in [0, HOUR] {
            let _host = timeline.start(daily_at(start));
            timeline.wait_until(start + 2 * HOUR).await;
        }
        assert_eq!(timeline.take_starts(), [0]);

        // The first start has run, and the second was skipped.
        let job = mode(Locker::new(timeline.server.clone()).job("report", minutes(DAY)));
        for (start, expected) in [(0, JobOutcome::DoneElsewhere), (HOUR, JobOutcome::Ran(Ok(())))] {
            let outcome = job.once(&unix_time(start).to_string(), async |_| Ok::<_, u8>(())).await;
            assert_eq!(outcome.unwrap(), expected);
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
            let change = [daily_at(180), nightly(starts)];
            assert_eq!(starts_after_change(mode, change, [310, 310, 2 * DAY]).await, expected);
        }
    }
}

/// As on a Friday, a long interval follows the moved start. Yesterday's run does not stand for it.
#[tokio::test(start_paused = true)]
async fn start_before_a_long_gap_runs_after_a_move() {
    let [old, new] =
        [&[3, 27], &[2, 26]].map(|starts| Schedule::Calendar { starts, cycle: 96, window: 6 });
    assert_eq!(starts_after_change(MODES[0], [old, new], [26, 26, 100]).await, [26, 98]);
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

/// An old host that outlasts the outage has waited for its start, so it runs that in any case.
#[tokio::test(start_paused = true)]
async fn run_that_an_outage_has_delayed_is_not_lost_by_a_deployment() {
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
            if has_old_host {
                assert!(matches!(runs[..], [(27, 34)] | [(28, 34), (27, 34)]), "{runs:?}");
            } else {
                assert_eq!(runs, [(28, 34)]);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn long_period_yields_to_a_run_from_before_the_deployment() {
    // Periods are counted from the Unix epoch, and this offset makes one begin at minute 0.
    let period = 29 * DAY;
    let offset = i64::try_from(unix_time(0) / 60).unwrap() % period;
    let change =
        [offset, (offset + 10 * DAY) % period].map(|offset| Schedule::Every { period, offset });

    for mode in MODES {
        assert_eq!(
            starts_after_change(mode, change, [11 * DAY, 11 * DAY, 40 * DAY]).await,
            [39 * DAY]
        );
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
