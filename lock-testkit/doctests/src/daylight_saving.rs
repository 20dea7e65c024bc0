//! Runs jobs through daylight saving changes, with calendar functions that misbehave around them.
#![allow(clippy::disallowed_methods, reason = "the tests run on tokio's paused time")]

use std::{
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};

use chrono::{DateTime, TimeDelta, Utc};
use chrono_tz::{America, Australia, Europe, Tz};
use leasehold::Locker;
use leasehold_memory::MemoryBackend;
use tokio::{task::JoinSet, time::sleep};

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);

/// Santiago changes at midnight, and Lord Howe by half an hour.
const CHANGES: [(Tz, &str); 8] = [
    (Europe::Berlin, "2027-03-28T01:00:00Z"),
    (Europe::Berlin, "2027-10-31T01:00:00Z"),
    (America::New_York, "2027-03-14T07:00:00Z"),
    (America::New_York, "2027-11-07T06:00:00Z"),
    (America::Santiago, "2027-04-04T03:00:00Z"),
    (America::Santiago, "2027-09-05T04:00:00Z"),
    (Australia::Lord_Howe, "2027-04-03T15:00:00Z"),
    (Australia::Lord_Howe, "2027-10-02T15:30:00Z"),
];

type Local = DateTime<Tz>;

/// Runs a job from `margin` before each change until `margin` after it. Each start that the
/// function returns one second ahead must run exactly once, whether hosts stay or are replaced.
async fn runs_each_start_once(
    changes: &[(Tz, &str)],
    margin: Duration,
    next_start: impl Fn(Local) -> Option<Local> + Clone + Send + Sync + 'static,
) {
    for &(zone, change) in changes {
        let local = move |time: SystemTime| DateTime::<Utc>::from(time).with_timezone(&zone);
        let from = SystemTime::from(change.parse::<DateTime<Utc>>().unwrap()) - margin + MINUTE / 2;
        let until = from + margin * 2;

        let expected: Vec<_> = (0..)
            .map(|step| local(from - MINUTE / 2 + MINUTE * 5 * step))
            .skip(1)
            .take_while(|time| *time < local(until))
            .filter(|time| next_start(*time - TimeDelta::seconds(1)) == Some(*time))
            .collect();
        assert!(expected.len() >= 2, "{zone}, {change}");

        for deployments in [1, 40] {
            let server = MemoryBackend::paused_at(from);
            let runs = Arc::new(Mutex::new(Vec::new()));
            for _ in 0..deployments {
                let mut hosts = JoinSet::new();
                for _ in 0..2 {
                    let next_start = next_start.clone();
                    let runs = Arc::clone(&runs);
                    let job = Locker::new(server.clone())
                        .job("report", HOUR * 6)
                        .calendar(move |after| next_start(local(after)).map(Into::into));
                    hosts.spawn(job.run(move |_lease, start| {
                        runs.lock().unwrap().extend((start > from).then(|| local(start)));
                        async { anyhow::Ok(()) }
                    }));
                }

                tokio::select! {
                    ended = hosts.join_next() => panic!("{zone}, {change}: {ended:?}"),
                    () = sleep(margin * 2 / deployments) => {}
                }
            }
            assert_eq!(*runs.lock().unwrap(), expected, "{zone}, {deployments} deployments");
        }
    }
}

fn cron(expression: &str) -> impl Fn(Local) -> Option<Local> + Clone + use<> {
    let schedule: Arc<cron::Schedule> = Arc::new(expression.parse().unwrap());
    move |after| schedule.after(&after).next()
}

#[tokio::test(start_paused = true)]
async fn a_frequent_job_of_the_cron_crate_survives_both_changes() {
    runs_each_start_once(&CHANGES, HOUR * 2, cron("0 */15 * * * *")).await;
}

#[cfg(feature = "__slow_tests")]
#[tokio::test(start_paused = true)]
async fn a_nightly_job_of_the_cron_crate_survives_both_changes() {
    runs_each_start_once(&CHANGES[..2], HOUR * 27, cron("0 30 2 * * *")).await;
}

/// This function is an hour off for most of a day, or returns `None` for all of it.
#[cfg(feature = "__slow_tests")]
#[tokio::test(start_paused = true)]
async fn a_function_that_adds_24_hours_survives_both_changes() {
    runs_each_start_once(&CHANGES[..2], HOUR * 27, |after| {
        let today = after.with_time(chrono::NaiveTime::from_hms_opt(2, 30, 0)?).single()?;
        Some(if today > after { today } else { today + TimeDelta::hours(24) })
    })
    .await;
}
