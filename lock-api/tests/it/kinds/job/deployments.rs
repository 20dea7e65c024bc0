//! Tests the rules for schedule changes on generated sequences of deployments.
//!
//! Hosts with two schedules come and go, which includes restarts, downtime, rolling deployments and
//! rollbacks. A host begins exactly on the minute, as starts do, and ends just after one.

use leasehold::Job;
use proptest::{collection::vec, prelude::*, sample::select, test_runner::RngSeed};

use super::{
    MODES,
    timeline::{Schedule, Timeline},
};

#[derive(Clone, Copy, Debug)]
struct Host {
    /// An index into the pair of schedules.
    version: usize,
    begin: i64,
    end: i64,
}

/// What has happened in a sequence of deployments.
#[derive(Debug)]
struct History {
    schedules: [Schedule; 2],
    hosts: Vec<Host>,
    /// The start of each run's period, and when the run began.
    runs: Vec<(i64, i64)>,
}

fn schedule() -> impl Strategy<Value = Schedule> {
    const STARTS: [&[i64]; 6] = [&[0], &[6], &[14], &[40], &[0, 10], &[4, 8]];

    let regular = (select(&[6, 16, 48]), 0..24_i64)
        .prop_map(|(period, offset)| Schedule::Every { period, offset: offset * 2 % period });
    let calendar = (select(&STARTS), select(&[4, 12, 48]))
        .prop_map(|(starts, window)| Schedule::Calendar { starts, cycle: 48, window });
    prop_oneof![regular, calendar]
}

/// Each host ends up to 8 minutes before or after the next one begins.
fn hosts() -> impl Strategy<Value = Vec<Host>> {
    vec((0..2_usize, 1..24_i64, -8..=8_i64), 2..10).prop_map(|steps| {
        let mut next_begin = 1;
        let host = |(version, turn, overlap): (usize, i64, i64)| {
            let begin = next_begin;
            next_begin += turn;
            Host { version, begin, end: begin + (turn + overlap).max(0) }
        };
        steps.into_iter().map(host).collect()
    })
}

fn has_start(schedule: Schedule, minute: i64) -> bool {
    schedule.start_after(minute - 1) == minute
}

fn interval(schedule: Schedule, start: i64) -> i64 {
    schedule.start_after(start) - start
}

impl History {
    #[tokio::main(flavor = "current_thread", start_paused = true)]
    async fn record(mode: fn(Job) -> Job, schedules: [Schedule; 2], hosts: Vec<Host>) -> Self {
        let timeline = Timeline::new(mode);
        let mut running = Vec::new();
        for minute in 0..=hosts.iter().map(|host| host.end).max().unwrap() {
            timeline.wait_for_start_of(minute).await;
            if let Some(host) = hosts.iter().find(|host| host.begin == minute) {
                running.push((host.end, timeline.start(schedules[host.version])));
            }

            timeline.wait_until(minute).await;
            running.retain(|(end, _)| *end > minute);
        }
        Self { schedules, hosts, runs: timeline.take_runs() }
    }

    fn assert_future_starts_run_once(&self, host: Host) {
        let schedule = self.schedules[host.version];
        for start in (host.begin..=host.end).filter(|minute| has_start(schedule, *minute)) {
            let on_time = self.runs.iter().filter(|run| **run == (start, start));
            assert_eq!(on_time.count(), 1, "{host:?} at {start}: {self:?}");
        }
    }

    /// Checks the period in which the host begins, unless that starts at the same instant.
    fn assert_current_period_is_neither_repeated_nor_lost(&self, host: Host) {
        let [own, other] = [host.version, 1 - host.version].map(|index| self.schedules[index]);
        let mut window = host.begin + 1 - own.window()..=host.begin;
        let start = window.rfind(|minute| has_start(own, *minute));
        let Some(start) = start.filter(|start| *start < host.begin) else { return };

        // An earlier host of this schedule has run the period, or has skipped it.
        let is_settled = (self.hosts.iter()).any(|peer| {
            peer.version == host.version && peer.begin < host.begin && peer.end >= start
        });

        // These runs had the same start, or one of the other schedule that is later, or at most
        // half a period earlier.
        let is_close = |run| start <= run + interval(other, run).min(interval(own, start)) / 2;
        let stands_for_period = |run| run == start || (!has_start(own, run) && is_close(run));
        let mut covers = self.runs.iter().filter(|&&(run, began)| {
            stands_for_period(run) && began <= host.begin && (run, began) != (start, host.begin)
        });

        // The record keeps a run until one interval after its next start.
        let is_recorded =
            |run| !has_start(other, run) || host.begin < run + 2 * interval(other, run);
        let is_due = covers.clone().next().is_none();
        let would_repeat = covers.any(|&(run, began)| began < host.begin && is_recorded(run));

        let runs_now = self.runs.contains(&(start, host.begin));
        if is_settled || would_repeat {
            assert!(!runs_now, "{host:?} repeats a run with {start}: {self:?}");
        } else if is_due {
            assert!(runs_now, "{host:?} loses {start}: {self:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 300,
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn no_future_start_is_skipped_and_no_deployment_repeats_a_run(
        mode in select(&MODES),
        schedules in [schedule(), schedule()],
        hosts in hosts(),
    ) {
        let history = History::record(mode, schedules, hosts);
        for &host in &history.hosts {
            history.assert_future_starts_run_once(host);
            history.assert_current_period_is_neither_repeated_nor_lost(host);
        }
    }
}
