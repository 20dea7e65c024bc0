//! Tests the events that terminate or delay a job or a candidacy, and how they are logged.

use std::{
    future::{Ready, ready},
    sync::Arc,
    time::SystemTime,
};

use leasehold::{
    __internal::{with_clock, with_refused_relogin},
    Clock, Effect, Error, ErrorKind, Locker, Result, Runtime, Sleep, Timestamp, VirtualClock,
};
use leasehold_memory::MemoryBackend;
use leasehold_test_servers::Log;

use super::{Fleet, MODES, PERIOD, at_most_once};
use crate::support::{secs, spawn};

fn panicking_work() -> Result<()> {
    panic!("bad row")
}

fn denied() -> Error {
    Error::new(ErrorKind::Denied, Effect::None, "refused")
}

#[tokio::test(start_paused = true)]
async fn panic_is_propagated_and_logged_as_an_error() {
    let log = Log::start();
    let locker = Locker::new(MemoryBackend::new());

    let job = spawn(locker.job("report", PERIOD).run(async |_, _| panicking_work()));
    assert_eq!(job.await.unwrap_err().into_panic().downcast_ref(), Some(&"bad row"));
    assert_eq!(log.count("ERROR job ended"), 1);

    let candidate = spawn(locker.election("relay").lead(async |_| panicking_work()));
    assert!(candidate.await.unwrap_err().is_panic());
    assert_eq!(log.count("ERROR candidacy ended"), 1);
}

#[tokio::test]
async fn catch_panics_turns_a_panic_into_a_failed_run() {
    for (mode, completed) in MODES.into_iter().zip([1, 2]) {
        let log = Log::start();
        let (server, clock) = MemoryBackend::manual(1);
        let job = mode(Locker::new(server).job("report", PERIOD)).catch_panics();

        // The first call panics before it returns its future.
        let mut calls = 0;
        spawn(job.run(move |_, _| -> Ready<Result<()>> {
            calls += 1;
            assert!(calls > 1, "bad row {calls}");
            ready(Ok(()))
        }));

        clock.advance(PERIOD + secs(1)).await;
        assert_eq!(log.count("the work has panicked: bad row 1"), 1);
        assert_eq!(log.count("job completed"), completed);
        assert_eq!(log.count("ERROR"), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn once_returns_a_caught_panic_as_an_error() {
    let job = Locker::new(MemoryBackend::new()).job("report", PERIOD).catch_panics();
    let error = job.once("1", async |_| panicking_work()).await.unwrap_err();
    assert!(error.to_string().starts_with("the work has panicked: bad row"), "{error}");
}

#[tokio::test]
async fn failed_reauthentication_is_retried_but_denied_is_fatal() {
    let log = Log::start();
    let fleet = Fleet::with_work_of(secs(0));

    fleet.server.fail_next(with_refused_relogin(denied(), true));
    let host = fleet.start(at_most_once).await;
    fleet.clock.advance(secs(1)).await;
    assert_eq!(fleet.completed(), [0]);
    assert_eq!(log.count("WARN job can't log in"), 1);

    fleet.server.fail_next(denied());
    fleet.clock.advance(PERIOD).await;
    assert_eq!(log.count("ERROR job ended"), 1);

    fleet.server.fail_next(denied());
    host.locker.election("relay").run(async |_| ()).await.unwrap_err();
    assert_eq!(log.count("ERROR candidacy ended"), 1);
}

#[tokio::test(start_paused = true)]
async fn candidate_survives_failed_reauthentication_on_all_nodes() {
    let nodes = [(); 3].map(|()| MemoryBackend::new());
    let locker = Locker::new(leasehold::wrap::QuorumBackend::new(nodes.clone()).unwrap());
    for node in &nodes {
        node.fail_next(with_refused_relogin(denied(), true));
    }

    locker.election("relay").run(async |_| ()).await.unwrap();
}

/// A clock whose system time is two periods ahead for the first 10 s.
#[derive(Debug)]
struct CorrectedClock(VirtualClock);

impl Clock for CorrectedClock {
    fn now(&self) -> Timestamp {
        self.0.now()
    }

    fn sleep_until(&self, deadline: Timestamp) -> Sleep {
        self.0.sleep_until(deadline)
    }

    fn system_time(&self) -> SystemTime {
        let is_ahead = self.now() < Timestamp::ORIGIN + secs(10);
        self.0.system_time() + if is_ahead { PERIOD * 2 } else { secs(0) }
    }
}

#[tokio::test]
async fn clock_correction_that_delays_a_period_warns_once() {
    let log = Log::start();
    let (runtime, clock) = Runtime::manual(1);
    let runtime = with_clock(runtime, Arc::new(CorrectedClock(clock.clone())));
    let fleet = Fleet { server: MemoryBackend::with_runtime(runtime), clock, work: Arc::default() };
    fleet.start(at_most_once).await;

    fleet.clock.advance(PERIOD * 4).await;
    assert_eq!(fleet.started(), [(600, 0), (900, 900), (1_200, 1_200)]);
    assert_eq!(log.count("WARN job is put off"), 1);
}
