//! Tasks and timers on the background thread, whatever the caller's executor does.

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

use crate::support::{Faulty, ms, secs};

#[test]
fn a_lease_is_renewed_and_waited_for_without_tokio() {
    let locker = Locker::new(MemoryBackend::with_runtime(Runtime::background()));
    let guard = block_on(locker.lock("k").ttl(secs(1)).keep_alive()).unwrap();
    assert!(block_on(locker.lock("k").wait(ms(1_500))).unwrap_err().is_contended());
    block_on(guard.finish()).unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_clock_ignores_the_paused_time_of_its_caller() {
    let runtime = Runtime::background();
    tokio::time::advance(secs(3_600)).await;
    assert!(runtime.now() < leasehold::Timestamp::ORIGIN + secs(600));
}

#[test]
fn a_task_runs_on_the_thread_and_its_panic_reaches_the_caller() {
    let (runtime, name) = (Runtime::background(), || thread::current().name().map(str::to_owned));
    let failing = || block_on(runtime.run(async { panic!("as the test wants it") }));
    let panic = catch_unwind(AssertUnwindSafe(failing)).unwrap_err();
    assert_eq!(panic.downcast_ref(), Some(&"as the test wants it"));
    assert_eq!(block_on(runtime.run(async move { name() })).unwrap(), "leasehold");
    assert_eq!(block_on(Runtime::tokio().run(async move { name() })), name());
}

#[test]
fn the_thread_ends_with_the_last_clone_of_its_runtime() {
    let (runtime, (alive, ended)) = (Runtime::background(), mpsc::channel::<()>());
    runtime.spawn(Box::pin(async move {
        pending::<()>().await;
        drop(alive);
    }));
    let locker = Locker::new(MemoryBackend::with_runtime(runtime));
    drop(block_on(locker.lock("k").keep_alive()).unwrap());
    drop(locker);
    assert_eq!(ended.recv_timeout(secs(30)), Err(mpsc::RecvTimeoutError::Disconnected));
}

#[cfg(target_os = "linux")]
#[test]
fn the_thread_sleeps_again_after_work_in_quick_succession() {
    let runtime = Runtime::background();
    let own = block_on(runtime.run(async { std::fs::canonicalize("/proc/thread-self") })).unwrap();
    for _ in 0..5_000 {
        block_on(runtime.run(async {}));
    }
    let deadline = runtime.now() + secs(10);
    while !std::fs::read_to_string(own.join("status")).unwrap().contains("(sleeping)") {
        assert!(runtime.now() < deadline, "it still polls");
        thread::yield_now();
    }
}

#[test]
fn a_task_is_dropped_when_the_drop_of_its_caller_returns() {
    let (runtime, held, (started, has_started)) =
        (Runtime::background(), Arc::new(()), mpsc::channel());
    let own = Arc::clone(&held);
    let mut call = Box::pin(runtime.run(async move {
        started.send(()).unwrap();
        pending::<()>().await;
        drop(own);
    }));
    assert!((&mut call).now_or_never().is_none());
    has_started.recv().unwrap();
    drop(call);
    assert_eq!(Arc::strong_count(&held), 1);
}

#[test]
fn an_output_is_dropped_when_the_drop_of_its_caller_returns() {
    let (runtime, held) = (Runtime::background(), Arc::new(()));
    let mut call = Box::pin(runtime.run(std::future::ready(Arc::clone(&held))));
    let at_once = (&mut call).now_or_never();
    block_on(runtime.run(async {}));
    drop((at_once, call));
    assert_eq!(Arc::strong_count(&held), 1);
}

/// Far more than tokio lets one task do before it has to yield.
#[test]
fn tasks_get_to_their_first_wait_in_the_order_of_their_start() {
    let (runtime, (order, seen)) = (Runtime::background(), mpsc::channel());
    let task = |number: u32| {
        let order = order.clone();
        async move {
            for _ in 0..number % 50 {
                tokio::task::consume_budget().await;
            }
            order.send(number).unwrap();
        }
    };
    // The thread finds them all at once.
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
fn a_task_that_is_always_ready_to_go_on_does_not_stop_the_timers() {
    let runtime = Runtime::background();
    let mut sleep = runtime.sleep(ms(20));
    block_on(runtime.run(poll_fn(move |context| {
        context.waker().wake_by_ref();
        sleep.poll_unpin(context)
    })));
}

#[test]
fn a_waker_that_is_left_on_the_thread_does_not_keep_it_running() {
    let (runtime, (alive, ended)) = (Runtime::background(), mpsc::channel::<()>());
    let waker = block_on(runtime.run(poll_fn(|context| Poll::Ready(context.waker().clone()))));
    runtime.spawn(Box::pin(async move {
        pending::<()>().await;
        drop((alive, waker));
    }));
    drop(runtime);
    assert_eq!(ended.recv_timeout(secs(30)), Err(mpsc::RecvTimeoutError::Disconnected));
}

#[test]
fn the_end_of_a_thread_or_of_the_locker_waits_for_the_guards_that_were_dropped() {
    let memory = MemoryBackend::with_runtime(Runtime::background());
    let is_locked = || block_on(Locker::new(memory.clone()).is_locked("k")).unwrap();
    let backend = Faulty::new(memory.clone());
    // Each operation takes a while.
    backend.faults.rounds.store(500, Ordering::SeqCst);
    let locker = Locker::new(backend);

    let guard = block_on(locker.acquire("k")).unwrap();
    thread::spawn(move || drop(guard)).join().unwrap();
    assert!(!is_locked());

    drop(block_on(locker.acquire("k")).unwrap());
    drop(locker);
    assert!(!is_locked());
}

/// How long a thread takes to end after `last_steps`, if its server falls silent while it holds a
/// lock. The backend awaits answers for long, as those with a server do.
fn time_to_end(last_steps: fn(&Locker, Guard) -> Option<Guard>) -> Duration {
    let runtime = Runtime::background();
    let backend = Faulty::new(MemoryBackend::with_runtime(runtime.clone()));
    let faults = Arc::clone(&backend.faults);
    faults.detects_silence.store(true, Ordering::SeqCst);
    let main = thread::spawn(move || {
        let config = Config::builder().op_timeout(ms(100)).build().unwrap();
        let locker = Locker::with_config(backend, config);
        let guard = block_on(locker.acquire("held")).unwrap();
        faults.freeze(true);
        let _left = last_steps(&locker, guard);
        locker.runtime().now()
    });
    let done = main.join().unwrap();
    runtime.now().since(done)
}

#[test]
fn a_finished_shutdown_leaves_nothing_to_wait_for() {
    let time = time_to_end(|locker, guard| {
        block_on(locker.try_acquire("tried")).unwrap_err();
        assert!(block_on(locker.shutdown(Duration::ZERO)).unconfirmed > 0);
        Some(guard)
    });
    assert!(time < secs(1), "{time:?}");
}

#[test]
fn without_a_shutdown_a_silent_server_is_awaited_for_one_second() {
    let time = time_to_end(|_, _| None);
    assert!((secs(1)..secs(2)).contains(&time), "{time:?}");
}

#[tokio::test]
async fn a_dropped_guard_is_released_while_its_executor_is_blocked() {
    let memory = MemoryBackend::with_runtime(Runtime::background());
    let backend = Faulty::new(memory.clone());
    // The release yields, and tokio wakes it only when the task that has polled it yields too.
    backend.faults.rounds.store(1, Ordering::SeqCst);
    let (locker, other) = (Locker::new(backend), Locker::new(memory));
    drop(locker.acquire("k").await.unwrap());
    let waiting = thread::spawn(move || block_on(other.lock("k").wait(secs(10))).map(drop));
    waiting.join().unwrap().unwrap();
}
