//! Tests a job's record of its recent periods: its stored format, and failures to read or write it.

use std::sync::atomic::Ordering::SeqCst;

use leasehold::{__internal::describe_job_label, Holder, Job, Locker};
use leasehold_test_servers::Log;

use super::{
    MODES, at_most_once,
    timeline::{DAY, HOUR, Schedule, Timeline, daily_at, every, minutes, unix_time},
};

const KEY: &str = "report:job-record";

async fn leave_hold(timeline: &Timeline, key: &str, label: &str) {
    let request = Locker::new(timeline.server.clone()).read(key).label(label);
    request.min_hold(minutes(DAY)).await.unwrap().finish().await.unwrap();
}

fn entry(event: &str, [start, next_start, since]: [i64; 3]) -> String {
    format!(
        "job-record {event} {} {} {}",
        unix_time(start),
        unix_time(next_start),
        unix_time(since)
    )
}

/// Processes of different releases must read each other's entries.
#[tokio::test(start_paused = true)]
async fn stored_format_is_stable_and_old_entries_expire() {
    let timeline = Timeline::new(at_most_once);
    let locker = Locker::new(timeline.server.clone());
    let _host = timeline.start(every(10));
    timeline.wait_until(52).await;
    let _moved = timeline.start(Schedule::Every { period: 10, offset: 4 });
    timeline.wait_until(53).await;

    let leases = locker.inspect(KEY).await.unwrap().leases;
    let labels: Vec<_> = leases.iter().filter_map(|lease| lease.holder.label()).collect();
    let expected = [
        entry("begun", [40, 50, 0]),
        entry("succeeded", [40, 50, 0]),
        entry("begun", [50, 60, 0]),
        entry("succeeded", [50, 60, 0]),
        // The new host keeps the run that stands for its period, which began at 44.
        entry("succeeded", [50, 60, 0]),
    ];
    assert_eq!(labels, expected);
}

#[test]
fn labels_of_marks_and_entries_are_described_in_words() {
    let cases = [
        ("job-mark", Some("job mark")),
        ("job-mark 5 100-200ms", Some("job mark")),
        (&entry("begun", [HOUR, DAY, 0]), Some("run of 2027-01-01T01:00:00Z begun")),
        (&entry("succeeded", [0, DAY, 0]), Some("run of 2027-01-01T00:00:00Z succeeded")),
        (&entry("unknown", [0, DAY, 0]), Some("job record")),
        (&format!("job-record begun {} 0 0", u64::MAX), Some("job record")),
        ("job-marketing", None),
    ];
    for (label, words) in cases {
        assert_eq!(describe_job_label(&Holder::new(label).unwrap()).as_deref(), words, "{label}");
    }
}

#[tokio::test(start_paused = true)]
async fn until_done_yields_only_to_a_success() {
    let cases = [("succeeded", 0), ("begun", 1), ("unknown", 1)];
    for (event, runs) in cases {
        let timeline = Timeline::new(Job::until_done);
        leave_hold(&timeline, KEY, &entry(event, [-HOUR, DAY - HOUR, -HOUR])).await;
        timeline.wait_until(0).await;
        let _host = timeline.start(every(DAY));

        timeline.wait_until(1).await;
        assert_eq!(timeline.take_runs().len(), runs, "{event}");
    }
}

#[tokio::test(start_paused = true)]
async fn until_done_records_one_beginning_for_a_schedule_change() {
    let timeline = Timeline::new(Job::until_done);
    let old_host = timeline.start(every(10));
    timeline.wait_until(1).await;
    drop(old_host);

    // The periods from minutes 2 and 12 both fail many times.
    let failing = timeline.start(Schedule::Every { period: 10, offset: 2 });
    failing.break_work();
    timeline.wait_until(15).await;

    let leases = Locker::new(timeline.server.clone()).inspect(KEY).await.unwrap().leases;
    let labels = leases.iter().filter_map(|lease| lease.holder.label());
    let beginnings: Vec<_> = labels.filter(|label| label.contains("begun")).collect();
    assert_eq!(beginnings, [entry("begun", [2, 12, 2])]);
}

/// Earlier releases set marks, but keep no record.
#[tokio::test(start_paused = true)]
async fn mark_without_a_record_prevents_only_its_own_run() {
    for mode in MODES {
        let timeline = Timeline::new(mode);
        let _host = timeline.start(every(10));
        leave_hold(&timeline, &format!("report:{}", unix_time(10)), "job-mark 5").await;

        timeline.wait_until(30).await;
        assert_eq!(timeline.take_starts(), [0, 20, 30]);
    }
}

#[tokio::test(start_paused = true)]
async fn revoked_mark_lets_a_restarted_host_run_again() {
    for mode in MODES {
        let timeline = Timeline::new(mode);
        let host = timeline.start(every(HOUR));
        timeline.wait_until(2 * HOUR + 5).await;
        drop(host);

        let mark = format!("report:{}", unix_time(2 * HOUR));
        Locker::new(timeline.server.clone()).revoke(mark).await.unwrap();
        let _restarted = timeline.start(every(HOUR));
        timeline.wait_until(3 * HOUR).await;
        assert_eq!(timeline.take_starts(), [0, HOUR, 2 * HOUR, 2 * HOUR, 3 * HOUR]);
    }
}

#[tokio::test(start_paused = true)]
async fn failed_read_is_retried_and_never_counts_as_no_record() {
    for mode in MODES {
        let timeline = Timeline::new(mode);
        let old_host = timeline.start(daily_at(0));
        timeline.wait_until(2 * HOUR).await;
        drop(old_host);

        // The first failure delays a skip, and the second one a run.
        let host = timeline.start(daily_at(HOUR));
        for recovery in [2 * HOUR + 5, DAY + HOUR + 5] {
            host.faults.inspect_hangs.store(true, SeqCst);
            timeline.wait_until(recovery).await;
            host.faults.inspect_hangs.store(false, SeqCst);
            timeline.wait_until(recovery + 1).await;
        }
        assert_eq!(timeline.take_runs(), [(0, 0), (DAY + HOUR, DAY + HOUR + 5)]);
    }
}

#[tokio::test(start_paused = true)]
async fn ordinary_lock_on_the_key_of_the_record_is_reported() {
    let warnings =
        ["blocked by an ordinary lock on its key `report:job-record`", "may be repeated"];
    for ((mode, warning), runs) in MODES.into_iter().zip(warnings).zip([0, 2]) {
        let log = Log::start();
        let timeline = Timeline::new(mode);
        let _lock = Locker::new(timeline.server.clone()).lock(KEY).keep_alive().await.unwrap();
        let _host = timeline.start(every(2));

        timeline.wait_until(3).await;
        assert_eq!((timeline.take_runs().len(), log.count(warning)), (runs, runs.max(1)));
    }
}
