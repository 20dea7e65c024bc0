//! Tests that a mock's unmet expectation fails the test, even if a `Locker` makes the call in the
//! background or on another thread.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};

use leasehold::{
    Effect, Error, ErrorKind, Extension, FencingToken, Locker, Release, Runtime, VirtualClock,
    backend::{Grant, TryAcquire},
};
use leasehold_testkit::mock::{Answer, MockLockBackend, ScriptedBackend};

/// Returns a mock that expects and grants `times` calls of `try_acquire`.
fn granting_mock(times: usize) -> (MockLockBackend, VirtualClock) {
    let (runtime, clock) = Runtime::manual(7);
    let mut mock = MockLockBackend::on(runtime.clone());
    mock.expect_try_acquire().times(times).returning(move |request| {
        let token = FencingToken::new(1 + runtime.now().as_nanos()).unwrap();
        Ok(TryAcquire::Granted(Grant { token, ttl: request.ttl(), since: runtime.now() }))
    });
    (mock, clock)
}

/// Runs `body` as a test, and returns its panic message, if any. Asserts that the result is the
/// same on a single-threaded and a multi-threaded executor.
fn panic_message<F: Future<Output = ()>>(body: impl Fn() -> F) -> Option<String> {
    let messages = [1, 4].map(|threads| {
        let mut executor = match threads {
            1 => tokio::runtime::Builder::new_current_thread(),
            _ => tokio::runtime::Builder::new_multi_thread(),
        };
        let executor = executor.enable_all().build().unwrap();
        let result = catch_unwind(AssertUnwindSafe(|| executor.block_on(body())));
        result.err().map(|panic| match panic.downcast_ref::<&str>() {
            Some(literal) => (*literal).to_owned(),
            None => panic.downcast_ref::<String>().cloned().unwrap_or_default(),
        })
    });

    assert_eq!(messages[0], messages[1], "the two executors disagree");
    let [message, _] = messages;
    message
}

#[track_caller]
fn assert_fails_with(message: Option<String>, expected: &str) {
    let Some(message) = message else { panic!("the test passed unexpectedly") };
    assert!(message.contains(expected), "{message}");
}

#[test]
fn missing_expected_call_fails_the_test() {
    let message = panic_message(|| async {
        let (mut mock, _clock) = granting_mock(2);
        mock.expect_release().times(1).returning(|_, _| Ok(Release::Released));
        let locker = Locker::new(mock);
        locker.try_acquire("job").await.unwrap().unwrap().release().await.unwrap();
    });

    assert_fails_with(
        message,
        "MockLockBackend::try_acquire: Expectation(<anything>) called 1 time(s)",
    );
}

#[test]
fn release_by_dropped_guard_counts_towards_expectation() {
    let run = |times: usize| {
        panic_message(move || async move {
            let (mut mock, _clock) = granting_mock(1);
            mock.expect_release().times(times).returning(|_, _| Ok(Release::Released));
            let _guard = Locker::new(mock).try_acquire("job").await.unwrap().unwrap();
        })
    };

    assert_eq!(run(1), None);
    assert_fails_with(run(2), "MockLockBackend::release: Expectation(<anything>) called 1 time(s)");
    assert_fails_with(run(0), "MockLockBackend::release: Expectation(<anything>)");
}

#[test]
fn unexpected_release_fails_the_test() {
    let message = panic_message(|| async {
        let (mock, clock) = granting_mock(1);
        let locker = Locker::new(mock);
        drop(locker.try_acquire("job").await.unwrap().unwrap());
        // Let the background task call `release`. The task survives the mock's panic.
        clock.advance(Duration::from_secs(1)).await;
    });

    assert_fails_with(message, "MockLockBackend::release(");
}

#[test]
fn forbidden_renewal_fails_the_test() {
    let run = |allowed: bool| {
        panic_message(move || async move {
            let (mut mock, clock) = granting_mock(1);
            mock.expect_release().returning(|_, _| Ok(Release::Released));
            if allowed {
                mock.expect_extend().returning(|_, _, _| Ok(Extension::Extended));
            } else {
                mock.expect_extend().never();
            }

            let locker = Locker::new(mock);
            let guard = locker.lock("job").keep_alive().try_acquire().await.unwrap().unwrap();
            clock.advance(Duration::from_secs(15)).await;
            guard.release().await.unwrap();
        })
    };

    assert_eq!(run(true), None);
    assert_fails_with(run(false), "MockLockBackend::extend: Expectation(<anything>)");
}

/// The mock must not wait for the background task that retries the release.
#[test]
fn expectations_are_checked_despite_pending_release_retry() {
    let run = |acquires: usize| {
        panic_message(move || async move {
            let (mut mock, clock) = granting_mock(acquires);
            mock.expect_release()
                .returning(|_, _| Err(Error::new(ErrorKind::Unavailable, Effect::Unknown, "away")));
            let locker = Locker::new(mock);
            drop(locker.try_acquire("job").await.unwrap().unwrap());
            clock.advance(Duration::from_secs(1)).await;
        })
    };

    assert_eq!(run(1), None);
    assert_fails_with(run(2), "MockLockBackend::try_acquire");
}

#[test]
fn unexpected_call_in_spawned_task_fails_the_test() {
    let message = panic_message(|| async {
        let (mut mock, _clock) = granting_mock(0);
        mock.expect_acquire().returning(|_, _| Err(Error::unsupported("not here")));
        let locker = Locker::new(mock);

        let service = locker.clone();
        let panicked = tokio::spawn(async move { service.is_locked("job").await }).await;
        assert!(panicked.unwrap_err().is_panic());
    });

    assert_fails_with(message, "MockLockBackend::inspect(");
}

#[test]
fn strict_script_fails_on_missing_or_unused_responses() {
    let run = |answers: fn() -> Vec<Answer>| {
        panic_message(move || async move {
            let (runtime, clock) = Runtime::manual(7);
            let locker = Locker::new(ScriptedBackend::new(runtime, answers()).strict());
            let _guard = locker.try_acquire("job").await.unwrap();
            clock.advance(Duration::from_secs(1)).await;
        })
    };

    assert_eq!(run(|| vec![Answer::held()]), None);
    assert_eq!(run(|| vec![Answer::Grant, Answer::Release(Ok(Release::Released))]), None);
    assert_fails_with(run(|| vec![Answer::Grant]), "no answer for Release");
    assert_fails_with(
        run(|| vec![Answer::held(), Answer::held()]),
        "no call asked for [TryAcquire",
    );

    // Without `strict`, unused responses are ignored.
    let (runtime, _clock) = Runtime::manual(7);
    drop(ScriptedBackend::new(runtime, [Answer::Grant]));
}

#[test]
fn failed_assertion_in_background_release_fails_the_test() {
    for lets_tasks_run in [false, true] {
        let run = |check: fn(&str)| {
            panic_message(move || async move {
                let (mut mock, clock) = granting_mock(1);
                mock.expect_release().returning(move |key, _| {
                    check(key.as_str());
                    Ok(Release::Released)
                });

                let locker = Locker::new(mock);
                drop(locker.try_acquire("job").await.unwrap().unwrap());
                if lets_tasks_run {
                    clock.advance(Duration::from_secs(1)).await;
                }
            })
        };

        assert_eq!(run(|key| assert_eq!(key, "job")), None);
        assert_fails_with(run(|key| assert_eq!(key, "report")), r#"left: "job""#);
        assert_fails_with(run(|key| assert!(key.is_empty(), "a literal")), "a literal");
        assert!(run(|_| std::panic::panic_any(7)).is_some());
    }
}
