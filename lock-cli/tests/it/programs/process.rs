//! A fork, a `block_on` within a task, and no file descriptors.

use std::{fs::File, panic::AssertUnwindSafe, process, time::Duration};

use futures::executor::block_on;
use leasehold::{ErrorKind, Runtime};
use leasehold_postgres::PostgresBackend;
use leasehold_redis::RedisBackend;
use leasehold_test_servers::{PostgresServer, RedisServer};
use rustix::process::{
    Pid, Resource, Rlimit, Signal, WaitOptions, getrlimit, kill_process, setrlimit, waitpid,
};

use super::{alone, connect, locker, on, on_both};

/// Forks, and calls `child` in the child. The parent gets `value` back.
fn in_a_fork<T>(value: T, child: impl FnOnce(T)) -> T {
    let fork::Fork::Parent(pid) = fork::fork().unwrap() else {
        let passed = std::panic::catch_unwind(AssertUnwindSafe(|| child(value))).is_ok();
        process::exit(i32::from(!passed));
    };
    let (pid, clock) = (Pid::from_raw(pid).unwrap(), Runtime::background());
    for _ in 0..1_000 {
        if let Some((_, status)) = waitpid(Some(pid), WaitOptions::NOHANG).unwrap() {
            assert_eq!(status.exit_status(), Some(0));
            return value;
        }
        block_on(clock.sleep(Duration::from_millis(10)));
    }
    kill_process(pid, Signal::KILL).unwrap();
    panic!("the child hangs");
}

#[test]
fn after_a_fork_the_child_gets_errors_and_the_parent_keeps_its_leases() {
    alone(|| {
        on_both(|url| {
            let parents = locker(url);
            let guards = ["a", "b"].map(|key| block_on(parents.lock(key).keep_alive()).unwrap());
            let (parents, guards) = in_a_fork((parents, guards), |(parents, [a, b])| {
                let error = block_on(parents.lock("c").wait_forever()).unwrap_err();
                assert!(error.to_string().contains("connect after the fork"), "{error}");
                assert_eq!(error.kind(), ErrorKind::Closed);
                assert_eq!(block_on(parents.inspect("a")).unwrap_err().kind(), ErrorKind::Closed);
                assert!(!a.is_valid());
                block_on(a.lost());
                assert_eq!(block_on(a.finish()).unwrap_err().kind(), ErrorKind::LeaseLost);
                drop(b);
                let _nothing_is_confirmed = block_on(parents.shutdown(Duration::from_secs(60)));
                drop(parents);
                let own = locker(url);
                assert!(block_on(own.try_acquire("a")).unwrap().is_none());
                block_on(block_on(own.acquire("c")).unwrap().finish()).unwrap();
            });
            for guard in guards {
                block_on(guard.finish()).unwrap();
            }
            assert!(!block_on(parents.is_locked("c")).unwrap());
        });
    });
}

#[test]
fn a_runtime_that_was_not_used_before_a_fork_works_after_it_with_other_ids() {
    alone(|| {
        let runtime = Runtime::background();
        let (reader, mut writer) = std::io::pipe().unwrap();
        let runtime = in_a_fork(runtime, move |runtime| {
            block_on(runtime.sleep(Duration::from_millis(1)));
            runtime.ready().unwrap();
            let id = runtime.lease_id().expose_hex();
            std::io::Write::write_all(&mut writer, id.as_bytes()).unwrap();
        });
        let (childs, own) = (std::io::read_to_string(reader).unwrap(), runtime.lease_id());
        assert!(childs.len() == 32 && childs.as_bytes() != own.expose_hex().as_bytes());
    });
}

#[test]
fn any_block_on_works_within_a_task_whose_budget_is_used_up() {
    fn synchronous(url: &str) {
        let lazy = match url.starts_with("redis") {
            true => leasehold::Locker::new(RedisBackend::builder(url).connect_lazy().unwrap()),
            false => leasehold::Locker::new(PostgresBackend::builder(url).connect_lazy().unwrap()),
        };
        drop(block_on(lazy.acquire("lazy")).unwrap());
        let (locker, short) = (locker(url), Duration::from_millis(50));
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
    on_both(|url| {
        let url = url.to_owned();
        let task = async move {
            while tokio::task::coop::has_budget_remaining() {
                tokio::task::coop::consume_budget().await;
            }
            synchronous(&url);
        };
        let executor = tokio::runtime::Builder::new_current_thread().build().unwrap();
        executor.block_on(executor.spawn(task)).unwrap();
    });
}

fn too_few_file_descriptors_are_an_error(url: &str) {
    let usual = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: Some(128), ..usual }).unwrap();
    let mut files: Vec<_> = std::iter::from_fn(|| File::open("/dev/null").ok()).collect();
    let mut errors = Vec::new();
    while let Err(error) = block_on(connect(url)) {
        files.pop().unwrap_or_else(|| panic!("{error}"));
        errors.push(error);
    }
    setrlimit(Resource::Nofile, usual).unwrap();
    assert!(errors[0].to_string().contains("Too many open files"), "{}", errors[0]);
    assert!(errors.iter().all(|it| it.kind() == ErrorKind::Unavailable), "{errors:?}");
}

// Each in its own process, since a dropped backend closes its descriptors a moment later.
#[test]
fn connecting_to_redis_with_too_few_file_descriptors_is_an_error() {
    alone(|| on(RedisServer::start().url(), too_few_file_descriptors_are_an_error));
}

#[test]
fn connecting_to_postgres_with_too_few_file_descriptors_is_an_error() {
    alone(|| on(PostgresServer::start().url(), too_few_file_descriptors_are_an_error));
}
