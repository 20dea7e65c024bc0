//! Tests that `VirtualClock` fires every timer in order, on any executor.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::{executor::LocalPool, task::LocalSpawnExt as _};
use leasehold::{Clock, Timestamp, VirtualClock, sleep, timeout_at};

use crate::support::{self, spawn};

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

const fn at(seconds: u64) -> Timestamp {
    Timestamp::from_nanos(seconds * 1_000_000_000)
}

type Log = Arc<Mutex<Vec<String>>>;

/// Spawns a task that sleeps until `deadline`, and then logs its name and the time.
fn spawn_sleeper(clock: &VirtualClock, log: &Log, name: &'static str, deadline: Timestamp) {
    let clock = clock.clone();
    let log = Arc::clone(log);
    spawn(async move {
        clock.sleep_until(deadline).await;
        log.lock().unwrap().push(format!("{name}@{}", clock.now()));
    });
}

fn take_log(log: &Log) -> Vec<String> {
    std::mem::take(&mut *log.lock().unwrap())
}

#[tokio::test]
async fn clock_stays_at_the_origin_until_advanced() {
    let clock = VirtualClock::new();
    assert_eq!(clock.now(), Timestamp::ORIGIN);

    clock.settle().await;
    assert_eq!((clock.now(), clock.next_deadline(), clock.timers()), (Timestamp::ORIGIN, None, 0));
}

#[tokio::test]
async fn clones_share_the_same_time() {
    let clock = VirtualClock::new();
    clock.clone().advance(secs(3)).await;
    assert_eq!(clock.now(), at(3));
}

#[tokio::test]
async fn advance_stops_at_every_deadline_in_order() {
    let clock = VirtualClock::new();
    let log = Log::default();
    spawn_sleeper(&clock, &log, "late", at(5));
    spawn_sleeper(&clock, &log, "early", at(1));
    spawn_sleeper(&clock, &log, "middle", at(3));

    clock.advance(secs(4)).await;
    assert_eq!(take_log(&log), ["early@1s", "middle@3s"]);
    assert_eq!((clock.now(), clock.next_deadline()), (at(4), Some(at(5))));

    clock.advance(secs(1)).await;
    assert_eq!(take_log(&log), ["late@5s"]);
}

#[tokio::test]
async fn equal_deadlines_fire_in_fifo_order() {
    let clock = VirtualClock::new();
    let log = Log::default();
    for name in ["first", "second", "third", "fourth"] {
        spawn_sleeper(&clock, &log, name, at(1));
    }

    clock.advance(secs(1)).await;
    assert_eq!(take_log(&log), ["first@1s", "second@1s", "third@1s", "fourth@1s"]);
}

#[tokio::test]
async fn advance_fires_timers_that_are_created_meanwhile() {
    let clock = VirtualClock::new();
    let log = Log::default();
    let task_clock = clock.clone();
    let ticks = Arc::clone(&log);
    spawn(async move {
        for _ in 0..3 {
            sleep(&task_clock, secs(5)).await;
            ticks.lock().unwrap().push(task_clock.now().to_string());
        }
    });

    clock.advance(secs(60)).await;
    assert_eq!(take_log(&log), ["5s", "10s", "15s"]);
    assert_eq!((clock.now(), clock.timers()), (at(60), 0));
}

#[tokio::test]
async fn sleep_is_pending_one_nanosecond_before_its_deadline() {
    let clock = VirtualClock::new();
    let log = Log::default();
    spawn_sleeper(&clock, &log, "exact", at(1));

    clock.advance(secs(1) - Duration::from_nanos(1)).await;
    assert_eq!(take_log(&log), [""; 0]);

    clock.advance(Duration::from_nanos(1)).await;
    assert_eq!(take_log(&log), ["exact@1s"]);
}

#[tokio::test]
async fn past_deadline_is_ready_immediately() {
    let clock = VirtualClock::new();
    clock.advance(secs(2)).await;

    for deadline in [Timestamp::ORIGIN, at(1), at(2)] {
        assert!(futures::poll!(clock.sleep_until(deadline)).is_ready(), "{deadline}");
    }
    assert!(futures::poll!(clock.sleep_until(at(3))).is_pending());
}

#[tokio::test]
async fn dropped_timer_is_removed() {
    let clock = VirtualClock::new();
    let mut near = clock.sleep_until(at(1));
    let mut far = clock.sleep_until(at(2));
    assert!(futures::poll!(&mut near).is_pending() && futures::poll!(&mut far).is_pending());
    assert_eq!((clock.timers(), clock.next_deadline()), (2, Some(at(1))));

    drop(near);
    assert_eq!((clock.timers(), clock.next_deadline()), (1, Some(at(2))));

    drop(far);
    assert_eq!((clock.timers(), clock.next_deadline()), (0, None));
}

#[tokio::test]
async fn repeated_polls_register_one_timer() {
    let clock = VirtualClock::new();
    let mut timer = clock.sleep_until(at(1));
    for _ in 0..5 {
        assert!(futures::poll!(&mut timer).is_pending());
    }
    assert_eq!(clock.timers(), 1);
}

#[tokio::test]
async fn jump_to_never_moves_backwards() {
    let clock = VirtualClock::new();
    clock.jump_to(at(5));
    clock.jump_to(at(3));
    assert_eq!(clock.now(), at(5));
}

#[tokio::test]
async fn cancelled_advance_stays_at_the_last_deadline() {
    let clock = VirtualClock::new();
    let mut timer = clock.sleep_until(at(2));
    assert!(futures::poll!(&mut timer).is_pending());

    {
        let mut advance = Box::pin(clock.advance(secs(10)));
        while clock.timers() > 0 {
            assert!(futures::poll!(&mut advance).is_pending());
            tokio::task::yield_now().await;
        }
    }
    assert_eq!(clock.now(), at(2));
}

/// Runs a chain of tasks in which a timer wakes the first, and each wakes the next. Returns the
/// time at which the last one ran.
async fn run_task_chain(clock: &VirtualClock) -> Timestamp {
    let (first, mut last) = tokio::sync::oneshot::channel();
    let task_clock = clock.clone();
    spawn(async move {
        task_clock.sleep_until(at(1)).await;
        let _sent = first.send(());
    });

    for _ in 0..20 {
        let (next, after) = tokio::sync::oneshot::channel();
        let before = std::mem::replace(&mut last, after);
        spawn(async move {
            before.await.unwrap();
            // CPU work that does not read the clock.
            std::hint::black_box((0..40_000_u64).map(std::hint::black_box).sum::<u64>());
            let _sent = next.send(());
        });
    }

    let (time_sender, time_receiver) = tokio::sync::oneshot::channel();
    let clock = clock.clone();
    spawn(async move {
        last.await.unwrap();
        let _sent = time_sender.send(clock.now());
    });
    time_receiver.await.unwrap()
}

#[test]
fn advance_waits_for_woken_tasks_on_all_threads() {
    for threads in [1, 2, 4] {
        let executor =
            tokio::runtime::Builder::new_multi_thread().worker_threads(threads).build().unwrap();
        for spawned in [false, true] {
            let clock = VirtualClock::new();
            let advancing = async move {
                let chain = spawn({
                    let clock = clock.clone();
                    async move { run_task_chain(&clock).await }
                });
                clock.settle().await;
                clock.advance(secs(60)).await;
                chain.await.unwrap()
            };

            let woke = if spawned {
                executor.block_on(executor.spawn(advancing)).unwrap()
            } else {
                executor.block_on(advancing)
            };
            assert_eq!(woke, at(1), "on {threads} threads");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn renewals_run_on_schedule_on_a_multi_thread_runtime() {
    for _ in 0..20 {
        let (locker, faults, clock) = support::manual_locker();
        let guard = locker.lock("k").keep_alive().await.unwrap();

        clock.advance(secs(60)).await;
        assert!(guard.is_valid());
        let renewals = support::Faults::count(&faults.extends);
        assert!((5..=7).contains(&renewals), "expected one per third of the TTL, got {renewals}");
    }
}

/// Such a task delays `advance`, but only for a bounded time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn always_ready_task_does_not_block_advance() {
    let clock = VirtualClock::new();
    let busy = spawn(async {
        loop {
            tokio::task::yield_now().await;
        }
    });

    clock.advance(secs(1)).await;
    assert_eq!(clock.now(), at(1));
    busy.abort();
}

/// The task that advances the clock also polls the timer.
#[tokio::test]
async fn advance_completes_when_joined_with_a_sleep() {
    let clock = VirtualClock::new();
    let (woke, ()) = tokio::join!(
        async {
            clock.sleep_until(at(1)).await;
            clock.now()
        },
        clock.advance(secs(3)),
    );
    assert_eq!((woke, clock.now()), (at(1), at(3)));
}

/// A backend's waiters read the clock whenever they are polled.
#[tokio::test]
async fn advance_completes_when_joined_with_a_future_that_calls_now() {
    let clock = VirtualClock::new();
    let mut timer = clock.sleep_until(at(1));
    let reading = std::future::poll_fn(|context| {
        let _now = clock.now();
        timer.as_mut().poll(context)
    });

    let ((), ()) = tokio::join!(reading, clock.advance(secs(3)));
    assert_eq!(clock.now(), at(3));
}

#[tokio::test]
async fn timeout_at_prefers_a_result_that_is_ready_at_the_deadline() {
    let clock = VirtualClock::new();
    let in_time = spawn({
        let clock = clock.clone();
        async move { timeout_at(&clock, at(1), clock.sleep_until(at(1))).await }
    });
    let too_late = spawn({
        let clock = clock.clone();
        async move { timeout_at(&clock, at(1), clock.sleep_until(at(2))).await }
    });

    clock.advance(secs(1)).await;
    assert_eq!(in_time.await.unwrap(), Some(()));
    assert_eq!(too_late.await.unwrap(), None);
    assert_eq!(clock.timers(), 0, "the cancelled timer is removed");
}

#[test]
fn advance_works_without_tokio() {
    let clock = VirtualClock::new();
    let mut pool = LocalPool::new();
    let log = Log::default();
    for (name, seconds) in [("b", 2), ("a", 1)] {
        let clock = clock.clone();
        let log = Arc::clone(&log);
        let task = async move {
            clock.sleep_until(at(seconds)).await;
            log.lock().unwrap().push(format!("{name}@{}", clock.now()));
        };
        pool.spawner().spawn_local(task).unwrap();
    }

    pool.run_until(clock.advance(secs(3)));
    assert_eq!(take_log(&log), ["a@1s", "b@2s"]);
}

#[test]
fn custom_executor_can_step_with_next_deadline_and_jump_to() {
    let clock = VirtualClock::new();
    let mut pool = LocalPool::new();
    let task_clock = clock.clone();
    let task = async move {
        sleep(&task_clock, secs(1)).await;
        sleep(&task_clock, secs(1)).await;
    };
    pool.spawner().spawn_local(task).unwrap();
    pool.run_until_stalled();

    let mut stops = Vec::new();
    while let Some(deadline) = clock.next_deadline() {
        clock.jump_to(deadline);
        pool.run_until_stalled();
        stops.push(clock.now());
    }
    assert_eq!(stops, [at(1), at(2)]);
}

#[tokio::test]
async fn advance_reaches_a_timer_at_timestamp_max() {
    let clock = VirtualClock::new();
    let waiting = spawn(clock.sleep_until(Timestamp::MAX));

    let advanced = support::poll_times(clock.advance(Duration::MAX), 1_000).await;
    assert!(advanced.is_some() && waiting.is_finished());
}
