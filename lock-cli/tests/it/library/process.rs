//! Tests forking, `block_on` inside a task, and running out of file descriptors.

use std::{fs::File, panic::AssertUnwindSafe, process, thread, time::Duration};

use futures::{FutureExt as _, executor::block_on};
use leasehold::{Error, ErrorKind, Loss, Runtime};
use leasehold_postgres::PostgresBackend;
use leasehold_redis::RedisBackend;
use leasehold_test_servers::{PostgresServer, RedisServer};
use rustix::process::{
    Pid, Resource, Rlimit, Signal, WaitOptions, getrlimit, kill_process, setrlimit, waitpid,
};

use super::{connect, connect_blocking, in_subprocess, on_each_backend, run_with_deadline};

/// Forks, and asserts that `child` succeeds in the child process. Returns `value` in the parent.
fn assert_passes_in_fork<T>(value: T, child: impl FnOnce(T)) -> T {
    let fork::Fork::Parent(pid) = fork::fork().unwrap() else {
        let passed = std::panic::catch_unwind(AssertUnwindSafe(|| child(value))).is_ok();
        process::exit(i32::from(!passed));
    };

    let pid = Pid::from_raw(pid).unwrap();
    for _ in 0..1_000 {
        if let Some((_, status)) = waitpid(Some(pid), WaitOptions::NOHANG).unwrap() {
            assert_eq!(status.exit_status(), Some(0));
            return value;
        }
        // A timer thread that exits during the next fork could hold a lock that the child needs.
        #[expect(clippy::disallowed_methods, reason = "the child runs in real time")]
        thread::sleep(Duration::from_millis(10));
    }

    kill_process(pid, Signal::KILL).unwrap();
    panic!("the child hangs");
}

#[test]
fn inherited_locker_fails_after_fork_and_parent_keeps_leases() {
    in_subprocess(|| {
        on_each_backend(|url| {
            let parent_locker = connect_blocking(url);
            let guards =
                ["a", "b"].map(|key| block_on(parent_locker.lock(key).keep_alive()).unwrap());

            let (parent_locker, guards) =
                assert_passes_in_fork((parent_locker, guards), |(parent_locker, [a, b])| {
                    let error = block_on(parent_locker.lock("c").wait_forever()).unwrap_err();
                    assert!(error.to_string().contains("connect after the fork"), "{error}");
                    assert_eq!(error.kind(), ErrorKind::Closed);
                    assert_eq!(
                        block_on(parent_locker.inspect("a")).unwrap_err().kind(),
                        ErrorKind::Closed
                    );

                    assert!(!a.is_valid());
                    block_on(a.lost());
                    assert_eq!(block_on(a.finish()).unwrap_err().kind(), ErrorKind::LeaseLost);

                    drop(b);
                    let _nothing_is_confirmed =
                        block_on(parent_locker.shutdown(Duration::from_secs(60)));
                    drop(parent_locker);

                    let child_locker = connect_blocking(url);
                    assert!(block_on(child_locker.try_acquire("a")).unwrap().is_none());
                    block_on(block_on(child_locker.acquire("c")).unwrap().finish()).unwrap();
                });

            for guard in guards {
                block_on(guard.finish()).unwrap();
            }
            assert!(!block_on(parent_locker.is_locked("c")).unwrap());
        });
    });
}

#[test]
fn child_waits_for_no_mutex_that_was_held_at_the_fork() {
    in_subprocess(|| {
        on_each_backend(|url| {
            let locker = connect_blocking(url);
            let guard = block_on(locker.acquire("held")).unwrap();

            // This keeps the background thread busy with the locker's and the lease's state.
            let busy_locker = locker.clone();
            let lease = guard.lease().clone();
            locker.runtime().spawn(Box::pin(async move {
                while !busy_locker.try_acquire("busy").await.is_err_and(|error| is_closed(&error)) {
                    let _may_time_out = lease.extend(Duration::from_secs(30)).await;
                }
            }));

            let mut lost = guard.lost();
            assert!((&mut lost).now_or_never().is_none());
            let mut expiring = guard.expiring();
            assert!((&mut expiring).now_or_never().is_none());
            let mut waiting = Box::pin(locker.lock("held").wait_forever().acquire());
            assert!((&mut waiting).now_or_never().is_none());

            let mut inherited = (locker, guard, lost, expiring, waiting);
            for _ in 0..40 {
                inherited = assert_passes_in_fork(inherited, |inherited| {
                    let (locker, guard, lost, expiring, waiting) = inherited;
                    assert!(is_closed(&block_on(waiting).unwrap_err()));
                    assert_eq!(block_on(lost), Loss::Expired);
                    block_on(expiring);
                    assert!(!guard.is_valid() && guard.lost_token().is_cancelled());
                    assert!(is_closed(&block_on(locker.acquire("other")).unwrap_err()));

                    drop(guard);
                    let _nothing_is_confirmed = block_on(locker.shutdown(Duration::from_secs(60)));
                });
            }

            let (locker, guard, _, _, waiting) = inherited;
            block_on(guard.finish()).unwrap();
            block_on(block_on(waiting).unwrap().finish()).unwrap();
            assert!(block_on(locker.shutdown(Duration::from_secs(10))).taken_away.is_empty());
        });
    });
}

#[test]
fn child_cannot_release_the_parents_lease_on_a_tokio_runtime() {
    in_subprocess(|| {
        run_with_deadline(RedisServer::start().url(), |url| {
            let executor =
                tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            let connecting = RedisBackend::builder(url).runtime(Runtime::tokio()).connect();
            let locker = leasehold::Locker::new(executor.block_on(connecting).unwrap());
            let guard = executor.block_on(locker.acquire("a")).unwrap();

            let guard = assert_passes_in_fork(guard, |guard| {
                assert!(is_closed(&executor.block_on(guard.release()).unwrap_err()));
            });
            executor.block_on(guard.finish()).unwrap();
        });
    });
}

fn is_closed(error: &Error) -> bool {
    error.kind() == ErrorKind::Closed
}

#[test]
fn unused_runtime_works_after_fork_with_distinct_lease_ids() {
    in_subprocess(|| {
        let runtime = Runtime::background();
        let (reader, mut writer) = std::io::pipe().unwrap();

        let runtime = assert_passes_in_fork(runtime, move |runtime| {
            block_on(runtime.sleep(Duration::from_millis(1)));
            runtime.ready().unwrap();
            let id = runtime.lease_id().expose_hex();
            std::io::Write::write_all(&mut writer, id.as_bytes()).unwrap();
        });

        let child_id = std::io::read_to_string(reader).unwrap();
        let parent_id = runtime.lease_id();
        assert!(child_id.len() == 32 && child_id.as_bytes() != parent_id.expose_hex().as_bytes());
    });
}

#[test]
fn block_on_works_in_a_task_without_coop_budget() {
    fn make_blocking_calls(url: &str) {
        let lazy = match url.starts_with("redis") {
            true => leasehold::Locker::new(RedisBackend::builder(url).connect_lazy().unwrap()),
            false => leasehold::Locker::new(PostgresBackend::builder(url).connect_lazy().unwrap()),
        };
        drop(block_on(lazy.acquire("lazy")).unwrap());

        let locker = connect_blocking(url);
        let short = Duration::from_millis(50);
        let election = locker.election("leader");
        for _ in 0..200 {
            assert!(block_on(election.claim()).unwrap());
        }

        assert!(block_on(locker.lock("leader").wait(short)).unwrap_err().is_contended());
        assert!(block_on(locker.lock_all(["a", "leader"]).wait(short)).unwrap_err().is_contended());
        assert!(block_on(election.resign_ownership()).unwrap());

        drop(block_on(locker.reentrant().acquire("b")).unwrap());
        block_on(block_on(locker.lock("c").ttl(short * 10)).unwrap().lost());
        assert!(block_on(locker.shutdown(Duration::from_secs(1))).taken_away.is_empty());
    }

    on_each_backend(|url| {
        let url = url.to_owned();
        let task = async move {
            while tokio::task::coop::has_budget_remaining() {
                tokio::task::coop::consume_budget().await;
            }
            make_blocking_calls(&url);
        };

        let executor = tokio::runtime::Builder::new_current_thread().build().unwrap();
        executor.block_on(executor.spawn(task)).unwrap();
    });
}

fn assert_connect_reports_fd_exhaustion(url: &str) {
    let original = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: Some(128), ..original }).unwrap();
    let mut files: Vec<_> = std::iter::from_fn(|| File::open("/dev/null").ok()).collect();

    let mut errors = Vec::new();
    while let Err(error) = block_on(connect(url)) {
        files.pop().unwrap_or_else(|| panic!("{error}"));
        errors.push(error);
    }

    setrlimit(Resource::Nofile, original).unwrap();
    assert!(errors[0].to_string().contains("Too many open files"), "{}", errors[0]);
    assert!(errors.iter().all(|error| error.kind() == ErrorKind::Unavailable), "{errors:?}");
}

// Each backend gets its own process, since a dropped one closes its descriptors with a delay.
#[test]
fn redis_connect_fails_without_file_descriptors() {
    in_subprocess(|| {
        run_with_deadline(RedisServer::start().url(), assert_connect_reports_fd_exhaustion);
    });
}

#[test]
fn postgres_connect_fails_without_file_descriptors() {
    in_subprocess(|| {
        run_with_deadline(PostgresServer::start().url(), assert_connect_reports_fd_exhaustion);
    });
}
