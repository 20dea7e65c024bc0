//! The larger side falls silent, and resets no connection. From the smaller side, processes that
//! stand still look just like that.

use leasehold_redis::Severity;
use leasehold_test_servers::Log;

use super::*;

/// A confirmation from before the partition lasts for this time.
const CONFIRMED_FOR: Duration = Duration::from_secs(3);

impl Zones {
    fn silence_far_side(&self) {
        self.far.pause();
        [1, 2].into_iter().for_each(|number| self.sentinels.pause(number));
    }

    fn heal(&self) {
        self.far.resume();
        [1, 2].into_iter().for_each(|number| self.sentinels.resume(number));
    }

    /// Takes these subcommands of `SENTINEL` from the near side, at its own Sentinel.
    fn forbid(&self, subcommands: &[&str]) {
        let allowed = ["master", "get-master-addr-by-name", "myid", "sentinels", "ckquorum"];
        self.sentinels.command(0, &["ACL", "SETUSER", "near", "-sentinel"]);
        for subcommand in allowed.iter().filter(|it| !subcommands.contains(it)) {
            let permission = format!("+sentinel|{subcommand}");
            self.sentinels.command(0, &["ACL", "SETUSER", "near", &permission]);
        }
    }
}

/// The default settings, on the near side.
fn near(url: &str) -> RedisConfig {
    RedisBackend::builder(url).sentinel_login(Credentials::new("near", "near"))
}

/// Processes with this url get locks, none while the far side is silent, and soon after it again.
/// `noticed`: how long the near Sentinel takes to miss the others.
fn is_safe(zones: &Zones, url: &str, noticed: Duration) {
    let running = block_on(near(url).connect()).unwrap();
    block_on(wait_out_quarantine(&running));
    zones.silence_far_side();
    block_on(sleep(&running, noticed + CONFIRMED_FOR + SECOND / 2));
    for _ in 0..3 {
        let new = block_on(near(url).connect()).unwrap();
        assert!(!try_lock(&new, "job"), "a new process has got a lock");
        assert!(!try_lock(&running, "job"), "a running process has got a lock");
    }
    zones.heal();
    let pause = block_on(wait_out_quarantine(&running));
    assert!(pause < SECOND * 10, "{pause:?}");
}

#[test]
fn a_sentinel_that_is_named_three_times_is_no_majority() {
    let zones = Zones::start();
    is_safe(&zones, &zones.sentinels.url_of([0, 0, 0]), Duration::ZERO);
}

#[test]
fn a_sentinel_that_does_not_list_the_others_confirms_only_while_it_reaches_them() {
    let zones = Zones::start();
    zones.forbid(&["sentinels"]);
    zones.sentinels.command(0, &["SENTINEL", "SET", NAME, "down-after-milliseconds", "3000"]);
    is_safe(&zones, &zones.sentinels.url_of([0]), SECOND * 4);
}

/// It takes the Sentinels in its file for alive.
#[test]
fn a_sentinel_that_restarts_in_a_partition_confirms_nothing() {
    let mut zones = Zones::start();
    let url = zones.sentinels.url_of([0]);
    block_on(wait_out_quarantine(&block_on(near(&url).connect()).unwrap()));
    zones.silence_far_side();
    zones.near.command(&["CLIENT", "KILL", "USER", "far"]);
    zones.sentinels.restart(0);
    let new = block_on(RedisBackend::connect(url)).unwrap();
    assert!(!try_lock(&new, "job"));
}

/// The reports of its replica and the hellos of the far Sentinels have lain unread in its sockets.
#[test]
fn a_primary_that_has_stood_still_with_its_sentinel_takes_old_messages_for_no_confirmation() {
    let zones = Zones::start();
    let (url, clock) = (zones.sentinels.url_of([0]), leasehold::Runtime::background());
    block_on(wait_out_quarantine(&block_on(near(&url).connect()).unwrap()));
    zones.near.pause();
    zones.sentinels.pause(0);
    block_on(clock.sleep(CONFIRMED_FOR));
    zones.silence_far_side();
    block_on(clock.sleep(CONFIRMED_FOR + SECOND / 2));
    zones.near.resume();
    zones.sentinels.resume(0);
    assert!(!try_lock(&block_on(near(&url).connect()).unwrap(), "job"));
}

#[test]
fn replicas_confirm_the_primary_to_a_new_process_while_most_sentinels_are_silent() {
    let zones = Zones::start();
    let url = zones.sentinels.url();
    let running = block_on(near(&url).connect()).unwrap();
    block_on(wait_out_quarantine(&running));
    [1, 2].into_iter().for_each(|number| zones.sentinels.pause(number));
    block_on(sleep(&running, CONFIRMED_FOR * 2));
    assert!(try_lock(&running, "job"));
    let pause = block_on(wait_out_quarantine(&block_on(near(&url).connect()).unwrap()));
    assert!(pause < SECOND * 4 + ALLOWANCE, "{pause:?}");
}

/// No replica can confirm the primary here, and the Sentinels remember one that is dead.
#[test]
fn one_sentinel_in_the_url_is_enough_while_it_hears_most_of_the_others() {
    let mut zones = Zones::start();
    zones.far.kill();
    zones.sentinels.pause(2);
    let locker = Locker::new(block_on(near(&zones.sentinels.url_of([0])).connect()).unwrap());
    let guard = block_on(locker.lock("kept").ttl(SECOND * 6).keep_alive().acquire()).unwrap();
    for _ in 0..8 {
        block_on(locker.runtime().sleep(SECOND));
        block_on(block_on(locker.lock("job").wait(SECOND * 2).acquire()).unwrap().finish())
            .unwrap();
    }
    block_on(guard.finish()).unwrap();
}

#[tokio::test]
async fn a_sentinel_that_may_not_be_asked_about_the_others_is_believed_with_a_warning() {
    let (mut zones, log) = (Zones::start(), Log::start());
    zones.far.kill();
    let connect =
        || near(&zones.sentinels.url_of([0])).runtime(leasehold::Runtime::tokio()).connect();
    let warns = async |backend: &RedisBackend| {
        let found = backend.preflight().await.unwrap();
        let mut warnings = found.findings().iter().filter(|it| it.severity == Severity::Warn);
        warnings.any(|it| it.reason.contains("names 1 of 3 Sentinels"))
    };
    assert!(!warns(&connect().await.unwrap()).await);
    zones.forbid(&["sentinels"]);
    assert!(warns(&connect().await.unwrap()).await);
    assert_eq!(log.count("unsafe url of Sentinels"), 1);
    zones.forbid(&["sentinels", "ckquorum"]);
    let backend = connect().await.unwrap();
    wait_out_quarantine(&backend).await;
    assert!(warns(&backend).await);
    assert_eq!(log.count("unsafe url of Sentinels"), 2, "once for each backend");
}
