//! Tests the default settings of a lock on real servers, with work that blocks its thread.
#![expect(clippy::disallowed_methods, reason = "the work takes real time")]

use std::{thread::sleep, time::Duration};

use futures::executor::block_on;
use leasehold::{Config, Locker, Loss};

use super::{connect_blocking, connect_with, on_each_backend};

/// Short enough for work to outlast it, and long enough for a busy machine to renew it.
const TTL: Duration = Duration::from_secs(3);

fn holder(url: &str) -> Locker {
    block_on(connect_with(url, Config::builder().ttl(TTL).label("holder").build().unwrap()))
        .unwrap()
}

#[test]
fn default_lease_outlasts_its_ttl_and_a_shutdown() {
    on_each_backend(|url| {
        let holder = holder(url);
        let rival = connect_blocking(url);
        let guards = [holder.lock("lock"), holder.read("read")].map(|lock| block_on(lock).unwrap());
        let fixed = block_on(holder.lock("fixed").ttl(TTL / 3)).unwrap();

        sleep(TTL / 2);
        assert!(!fixed.is_valid());
        assert_eq!(block_on(holder.shutdown(Duration::ZERO)).taken_away, ["lock", "read"]);
        assert_eq!(guards[0].loss(), Some(Loss::Shutdown));

        sleep(TTL);
        for key in ["lock", "read"] {
            let error = block_on(rival.lock(key).wait(Duration::from_millis(100))).unwrap_err();
            let held = error.held().unwrap();
            assert_eq!(held.holders[0].label(), Some("holder"), "{error}");
            assert!(held.held_for.is_some_and(|age| age > TTL && age < TTL * 20), "{error}");
        }

        for guard in guards {
            block_on(guard.finish()).unwrap();
        }
        assert!(
            block_on(rival.lock_all(["fixed", "lock", "read"]).try_acquire()).unwrap().is_some()
        );
    });
}

#[test]
fn with_fails_if_its_key_was_retaken_while_it_blocked() {
    on_each_backend(|url| {
        let rival = connect_blocking(url);
        let retake = || {
            block_on(rival.revoke("k")).unwrap();
            block_on(rival.acquire("k")).unwrap()
        };
        let body = async |_| std::thread::scope(|scope| scope.spawn(retake).join().unwrap());

        assert!(block_on(holder(url).with("k", body)).unwrap_err().is_lease_lost());
    });
}

#[test]
fn claim_on_a_temporary_elects_one_process() {
    on_each_backend(|url| {
        let owner = connect_blocking(url);
        let rival = connect_blocking(url);
        let claim = |locker: &Locker| block_on(locker.election("k").claim()).unwrap();

        for _ in 0..3 {
            assert_eq!([claim(&owner), claim(&rival)], [true, false]);
        }

        assert!(block_on(owner.election("k").resign_ownership()).unwrap());
        assert!(claim(&rival));
    });
}
