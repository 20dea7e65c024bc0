//! Tests jobs on hosts whose clocks differ by more than a mark outlasts its period.

use leasehold_test_servers::Log;

use super::{
    MODES,
    timeline::{DAY, HOUR, SKIP_WARNING, Schedule, Timeline, every},
};

#[tokio::test(start_paused = true)]
async fn slow_host_repeats_no_period_and_warns_of_each_skip() {
    for mode in MODES {
        for lag in [15, 3 * HOUR] {
            let log = Log::start();
            let timeline = Timeline::new(mode);
            let _correct = timeline.start(every(1));
            timeline.wait_until(lag).await;
            let _slow = timeline.start_with_skew(every(1), -lag);

            timeline.wait_until(lag + 59).await;
            assert_eq!(timeline.take_starts(), Vec::from_iter(0..lag + 60));
            let counts = [SKIP_WARNING, "the clocks differ", "WARN"].map(|text| log.count(text));
            assert_eq!(counts, [60; 3]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn slow_host_that_was_alone_repeats_no_period_after_another_joins() {
    for mode in MODES {
        let timeline = Timeline::new(mode);
        let _slow = timeline.start_with_skew(every(1), -15);
        timeline.wait_until(30).await;
        let _correct = timeline.start(every(1));

        timeline.wait_until(2 * HOUR).await;
        let mut starts = timeline.take_starts();
        starts.sort_unstable();
        assert_eq!(starts, Vec::from_iter(-15..=2 * HOUR));
    }
}

#[tokio::test(start_paused = true)]
async fn slow_host_repeats_no_period_between_a_calendars_starts() {
    for mode in MODES {
        let nightly = Schedule::Calendar { starts: &[0], cycle: DAY, window: HOUR };
        let timeline = Timeline::new(mode);
        let _correct = timeline.start(nightly);
        let _slow = timeline.start_with_skew(nightly, -2 * HOUR);

        timeline.wait_until(DAY + 4 * HOUR).await;
        assert_eq!(timeline.take_starts(), [0, DAY]);
    }
}

#[tokio::test(start_paused = true)]
async fn host_that_is_far_ahead_takes_no_run_from_the_others() {
    for mode in MODES {
        for is_first in [false, true] {
            let timeline = Timeline::new(mode);
            let _correct = (!is_first).then(|| timeline.start(every(1)));
            let _fast = timeline.start_with_skew(every(1), DAY);
            timeline.wait_until(0).await;
            let _correct = timeline.start(every(1));

            timeline.wait_until(59).await;
            let mut runs = timeline.take_runs();
            runs.retain(|(start, _)| *start < DAY);
            assert_eq!(runs, Vec::from_iter((0..60).zip(0..)));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn clock_that_was_far_ahead_costs_no_later_run() {
    for mode in MODES {
        let timeline = Timeline::new(mode);
        let _correct = timeline.start(every(1));
        let fast = timeline.start_with_skew(every(1), HOUR);
        timeline.wait_until(30).await;
        fast.correct_clock();
        timeline.take_runs();

        timeline.wait_until(2 * HOUR).await;
        assert_eq!(timeline.take_runs(), Vec::from_iter((31..=2 * HOUR).zip(31..)));
    }
}

/// The others reach the starts that the fast host has run after 15 minutes.
#[tokio::test(start_paused = true)]
async fn fast_host_that_joins_repeats_no_start_and_causes_warnings() {
    for mode in MODES {
        let log = Log::start();
        let timeline = Timeline::new(mode);
        let _correct = timeline.start(every(1));
        timeline.wait_until(5).await;
        let _fast = timeline.start_with_skew(every(1), 15);

        timeline.wait_until(59).await;
        let mut starts = timeline.take_starts();
        starts.sort_unstable();
        assert_eq!(starts, Vec::from_iter(0..60 + 15));
        assert_eq!([log.count(SKIP_WARNING), log.count("WARN")], [40; 2]);
    }
}

/// Either clock could be the right one. The runs go on when the host that is ahead has left.
#[tokio::test(start_paused = true)]
async fn hosts_that_begin_together_run_each_start_once() {
    for mode in MODES {
        let timeline = Timeline::new(mode);
        let _correct = timeline.start(every(1));
        let fast = timeline.start_with_skew(every(1), 15);
        timeline.wait_until(HOUR).await;
        let mut starts = timeline.take_starts();
        starts.sort_unstable();
        assert_eq!(starts, Vec::from_iter(0..=HOUR + 15));

        drop(fast);
        timeline.wait_until(HOUR + 2).await;
        timeline.take_runs();
        timeline.wait_until(2 * HOUR).await;
        assert_eq!(timeline.take_starts(), Vec::from_iter(HOUR + 3..=2 * HOUR));
    }
}

#[tokio::test(start_paused = true)]
async fn lone_host_runs_each_period_of_its_wrong_clock() {
    for mode in MODES {
        for skew in [-365 * DAY, -15, 15, 365 * DAY] {
            let timeline = Timeline::new(mode);
            let _host = timeline.start_with_skew(every(1), skew);

            timeline.wait_until(29).await;
            assert_eq!(timeline.take_starts(), Vec::from_iter(skew..skew + 30));
        }
    }
}
