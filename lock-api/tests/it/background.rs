//! Tests tasks and timers of `Runtime::background`, which don't depend on the caller's executor.

use std::{
    future::{pending, poll_fn},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, atomic::Ordering, mpsc},
    task::Poll,
    thread,
    time::Duration,
};

use futures::{FutureExt as _, executor::block_on, future::join_all};
use leasehold::{Config, Guard, Locker, Runtime};
use leasehold_memory::MemoryBackend;

use crate::support::{FaultyBackend, ms, secs};

#[test]
fn keep_alive_and_wait_work_without_tokio() {
    let locker = Locker::new(MemoryBackend::with_runtime(Runtime::background()));
    let guard = block_on(locker.lock("k").ttl(secs(1)).keep_alive()).unwrap();

    assert!(block_on(locker.lock("k").wait(ms(1_500))).unwrap_err().is_contended());
    block_on(guard.finish()).unwrap();
}

#[tokio::test(start_paused = true)]
async fn clock_ignores_paused_time_of_the_caller() {
    let runtime = Runtime::background();
    tokio::time::advance(secs(3_600)).await;
    assert!(runtime.now() < leasehold::Timestamp::ORIGIN + secs(600));
}

#[test]
fn run_uses_the_background_thread_and_propagates_panics() {
    let runtime = Runtime::background();
    let thread_name = || thread::current().name().map(str::to_owned);

    let failing = || block_on(runtime.run(async { panic!("as the test wants it") }));
    let panic = catch_unwind(AssertUnwindSafe(failing)).unwrap_err();
    assert_eq!(panic.downcast_ref(), Some(&"as the test wants it"));

    assert_eq!(block_on(runtime.run(async move { thread_name() })).unwrap(), "leasehold");
    assert_eq!(block_on(Runtime::tokio().run(async move { thread_name() })), thread_name());
}

#[test]
fn thread_exits_with_the_last_runtime_clone() {
    let runtime = Runtime::background();
    let (alive, exited) = mpsc::channel::<()>();
    runtime.spawn(Box::pin(async move {
        pending::<()>().await;
        drop(alive);
    }));
    let locker = Locker::new(MemoryBackend::with_runtime(runtime));
    drop(block_on(locker.lock("k").keep_alive()).unwrap());

    drop(locker);
    assert_eq!(exited.recv_timeout(secs(30)), Err(mpsc::RecvTimeoutError::Disconnected));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "it needs Linux's /proc")]
fn thread_sleeps_after_a_burst_of_tasks() {
    let runtime = Runtime::background();
    let thread_dir =
        block_on(runtime.run(async { std::fs::canonicalize("/proc/thread-self") })).unwrap();

    for _ in 0..5_000 {
        block_on(runtime.run(async {}));
    }

    let deadline = runtime.now() + secs(10);
    while !std::fs::read_to_string(thread_dir.join("status")).unwrap().contains("(sleeping)") {
        assert!(runtime.now() < deadline, "the thread is still spinning");
        thread::yield_now();
    }
}

#[test]
fn cancelling_run_drops_the_task_synchronously() {
    let runtime = Runtime::background();
    let tracker = Arc::new(());
    let (started, has_started) = mpsc::channel();
    let owned_by_task = Arc::clone(&tracker);
    let mut call = Box::pin(runtime.run(async move {
        started.send(()).unwrap();
        pending::<()>().await;
        drop(owned_by_task);
    }));
    assert!((&mut call).now_or_never().is_none());
    has_started.recv().unwrap();

    drop(call);
    assert_eq!(Arc::strong_count(&tracker), 1);
}

#[test]
fn cancelling_run_drops_the_output_synchronously() {
    let runtime = Runtime::background();
    let tracker = Arc::new(());
    let mut call = Box::pin(runtime.run(std::future::ready(Arc::clone(&tracker))));
    let early_output = (&mut call).now_or_never();
    block_on(runtime.run(async {}));

    drop((early_output, call));
    assert_eq!(Arc::strong_count(&tracker), 1);
}

/// Together, the tasks far exceed tokio's cooperative budget for one poll.
#[test]
fn tasks_reach_their_first_wait_in_submission_order() {
    let runtime = Runtime::background();
    let (order, seen) = mpsc::channel();
    let task = |number: u32| {
        let order = order.clone();
        async move {
            for _ in 0..number % 50 {
                tokio::task::consume_budget().await;
            }
            order.send(number).unwrap();
        }
    };

    // Block the thread, so that it finds all tasks queued at once.
    let (go, gate) = mpsc::channel();
    runtime.spawn(Box::pin(async move { gate.recv().unwrap() }));
    let mut calls = Vec::new();
    for number in 0..1_000 {
        if number % 100 == 0 {
            runtime.spawn(Box::pin(task(number)));
        } else {
            let mut call = Box::pin(runtime.run(task(number)));
            assert!((&mut call).now_or_never().is_none());
            calls.push(call);
        }
    }

    go.send(()).unwrap();
    block_on(join_all(calls));
    assert!(seen.try_iter().eq(0..1_000));
}

#[test]
fn always_ready_task_does_not_starve_timers() {
    let runtime = Runtime::background();
    let mut sleep = runtime.sleep(ms(20));
    block_on(runtime.run(poll_fn(move |context| {
        context.waker().wake_by_ref();
        sleep.poll_unpin(context)
    })));
}

#[test]
fn waker_held_by_a_task_does_not_keep_the_thread_alive() {
    let runtime = Runtime::background();
    let (alive, exited) = mpsc::channel::<()>();
    let waker = block_on(runtime.run(poll_fn(|context| Poll::Ready(context.waker().clone()))));
    runtime.spawn(Box::pin(async move {
        pending::<()>().await;
        drop((alive, waker));
    }));

    drop(runtime);
    assert_eq!(exited.recv_timeout(secs(30)), Err(mpsc::RecvTimeoutError::Disconnected));
}

#[test]
fn thread_exit_and_locker_drop_wait_for_pending_releases() {
    let memory = MemoryBackend::with_runtime(Runtime::background());
    let is_locked = || block_on(Locker::new(memory.clone()).is_locked("k")).unwrap();
    let backend = FaultyBackend::new(memory.clone());
    // Each operation takes a while.
    backend.faults.yields.store(500, Ordering::SeqCst);
    let locker = Locker::new(backend);

    let guard = block_on(locker.acquire("k")).unwrap();
    thread::spawn(move || drop(guard)).join().unwrap();
    assert!(!is_locked());

    drop(block_on(locker.acquire("k")).unwrap());
    drop(locker);
    assert!(!is_locked());
}

/// Measures how long a thread takes to exit after `last_steps`, if the server stops responding
/// while it holds a lock. The backend declares silence detection, as networked backends do, so
/// responses are awaited for a long time.
fn time_to_exit(last_steps: fn(&Locker, Guard) -> Option<Guard>) -> Duration {
    let runtime = Runtime::background();
    let backend = FaultyBackend::new(MemoryBackend::with_runtime(runtime.clone()));
    let faults = Arc::clone(&backend.faults);
    faults.detects_silence.store(true, Ordering::SeqCst);

    let main = thread::spawn(move || {
        let config = Config::builder().op_timeout(ms(100)).build().unwrap();
        let locker = Locker::with_config(backend, config);
        let guard = block_on(locker.acquire("held")).unwrap();
        faults.drop_requests(true);
        let _left = last_steps(&locker, guard);
        locker.runtime().now()
    });

    let done = main.join().unwrap();
    runtime.now().since(done)
}

#[test]
fn thread_exits_promptly_after_shutdown() {
    let time = time_to_exit(|locker, guard| {
        block_on(locker.try_acquire("tried")).unwrap_err();
        assert!(block_on(locker.shutdown(Duration::ZERO)).unconfirmed > 0);
        Some(guard)
    });
    assert!(time < secs(1), "{time:?}");
}

#[test]
fn thread_exit_waits_one_second_for_an_unresponsive_server() {
    let time = time_to_exit(|_, _| None);
    assert!((secs(1)..secs(2)).contains(&time), "{time:?}");
}

#[tokio::test]
async fn dropped_guard_is_released_while_its_executor_is_blocked() {
    let memory = MemoryBackend::with_runtime(Runtime::background());
    let backend = FaultyBackend::new(memory.clone());
    // The release yields, and tokio wakes it only when the task that has polled it yields too.
    backend.faults.yields.store(1, Ordering::SeqCst);
    let locker = Locker::new(backend);
    let other = Locker::new(memory);

    drop(locker.acquire("k").await.unwrap());
    let waiting = thread::spawn(move || block_on(other.lock("k").wait(secs(10))).map(drop));
    waiting.join().unwrap().unwrap();
}
