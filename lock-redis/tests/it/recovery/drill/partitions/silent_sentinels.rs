//! Tests partitions in which the majority of Sentinels falls silent without resetting connections.
//! The tests simulate that by pausing the far side's processes.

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

    /// Denies these `SENTINEL` subcommands to the near side, on its own Sentinel.
    fn forbid(&self, subcommands: &[&str]) {
        let allowed = ["master", "get-master-addr-by-name", "myid", "sentinels", "ckquorum"];
        self.sentinels.command(0, &["ACL", "SETUSER", "near", "-sentinel"]);
        for subcommand in allowed.iter().filter(|name| !subcommands.contains(name)) {
            let permission = format!("+sentinel|{subcommand}");
            self.sentinels.command(0, &["ACL", "SETUSER", "near", &permission]);
        }
    }
}

/// Returns the default settings for a process on the near side.
fn near_config(url: &str) -> RedisConfig {
    RedisBackend::builder(url).sentinel_login(Credentials::new("near", "near"))
}

/// Asserts that processes with this URL get no lock while the far side is silent, and get locks
/// again soon afterwards. The near Sentinel takes `detection_time` to notice the partition.
fn assert_safe_in_partition(zones: &Zones, url: &str, detection_time: Duration) {
    let running = block_on(near_config(url).connect()).unwrap();
    block_on(wait_out_quarantine(&running));

    zones.silence_far_side();
    block_on(sleep(&running, detection_time + CONFIRMED_FOR + SECOND / 2));
    for _ in 0..3 {
        let new = block_on(near_config(url).connect()).unwrap();
        assert!(!try_lock(&new, "job"), "a new process has got a lock");
        assert!(!try_lock(&running, "job"), "a running process has got a lock");
    }

    zones.heal();
    let pause = block_on(wait_out_quarantine(&running));
    assert!(pause < SECOND * 10, "{pause:?}");
}

#[test]
fn sentinel_listed_three_times_is_not_a_majority() {
    let zones = Zones::start();
    assert_safe_in_partition(&zones, &zones.sentinels.url_of([0, 0, 0]), Duration::ZERO);
}

#[test]
fn sentinel_that_hides_its_peers_confirms_only_with_a_quorum() {
    let zones = Zones::start();
    zones.forbid(&["sentinels"]);
    zones.sentinels.command(0, &["SENTINEL", "SET", NAME, "down-after-milliseconds", "3000"]);

    assert_safe_in_partition(&zones, &zones.sentinels.url_of([0]), SECOND * 4);
}

/// A restarted Sentinel assumes that the peers in its configuration file are alive.
#[test]
fn a_sentinel_that_restarts_in_a_partition_confirms_nothing() {
    let mut zones = Zones::start();
    let url = zones.sentinels.url_of([0]);
    block_on(wait_out_quarantine(&block_on(near_config(&url).connect()).unwrap()));

    zones.silence_far_side();
    zones.near.command(&["CLIENT", "KILL", "USER", "far"]);
    zones.sentinels.restart(0);

    let new = block_on(RedisBackend::connect(url)).unwrap();
    assert!(!try_lock(&new, "job"));
}

/// The replica's acknowledgements and the far Sentinels' hellos stay unread in the sockets while
/// the near side is paused.
#[test]
fn resumed_primary_is_not_confirmed_by_stale_messages() {
    let zones = Zones::start();
    let url = zones.sentinels.url_of([0]);
    let clock = leasehold::Runtime::background();
    block_on(wait_out_quarantine(&block_on(near_config(&url).connect()).unwrap()));

    zones.near.pause();
    zones.sentinels.pause(0);
    block_on(clock.sleep(CONFIRMED_FOR));

    zones.silence_far_side();
    block_on(clock.sleep(CONFIRMED_FOR + SECOND / 2));

    zones.near.resume();
    zones.sentinels.resume(0);
    assert!(!try_lock(&block_on(near_config(&url).connect()).unwrap(), "job"));
}

#[test]
fn replicas_confirm_the_primary_while_most_sentinels_are_silent() {
    let zones = Zones::start();
    let url = zones.sentinels.url();
    let running = block_on(near_config(&url).connect()).unwrap();
    block_on(wait_out_quarantine(&running));

    [1, 2].into_iter().for_each(|number| zones.sentinels.pause(number));
    block_on(sleep(&running, CONFIRMED_FOR * 2));
    assert!(try_lock(&running, "job"));

    let pause = block_on(wait_out_quarantine(&block_on(near_config(&url).connect()).unwrap()));
    assert!(pause < SECOND * 4 + ALLOWANCE, "{pause:?}");
}

/// No replica can confirm the primary here, and one of the known Sentinels is down.
#[test]
fn one_sentinel_in_the_url_suffices_while_it_reaches_a_majority() {
    let mut zones = Zones::start();
    zones.far.kill();
    zones.sentinels.pause(2);

    let locker =
        Locker::new(block_on(near_config(&zones.sentinels.url_of([0])).connect()).unwrap());
    let guard = block_on(locker.lock("kept").ttl(SECOND * 6).keep_alive().acquire()).unwrap();

    for _ in 0..8 {
        block_on(locker.runtime().sleep(SECOND));
        block_on(block_on(locker.lock("job").wait(SECOND * 2).acquire()).unwrap().finish())
            .unwrap();
    }
    block_on(guard.finish()).unwrap();
}

#[tokio::test]
async fn sentinel_that_denies_peer_queries_is_trusted_with_a_warning() {
    let mut zones = Zones::start();
    let log = Log::start();
    zones.far.kill();
    let connect =
        || near_config(&zones.sentinels.url_of([0])).runtime(leasehold::Runtime::tokio()).connect();
    let warns = async |backend: &RedisBackend| {
        let report = backend.preflight().await.unwrap();
        let mut warnings =
            report.findings().iter().filter(|finding| finding.severity == Severity::Warn);
        warnings.any(|finding| finding.reason.contains("names 1 of 3 Sentinels"))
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
