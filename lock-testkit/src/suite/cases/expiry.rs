//! Expiry (G1): a lease from `t` is live before `t + ttl`, and gone at `t + ttl + resolution`.

use std::time::Duration;

use leasehold::{Extension, Release, Ttl};

use crate::suite::trial::{Trial, ttl};

const MICROSECOND: Duration = Duration::from_micros(1);

pub(crate) async fn g1_the_shortest_lease_ends(trial: &Trial) {
    let lease = trial.expect_granted(&trial.request(&trial.key("a"), Ttl::MIN)).await;
    trial.wait_out(Ttl::MIN.get()).await;
    trial.assert_free(&lease.key).await;
}

pub(crate) async fn g1_the_longest_lease_lives_and_is_released(trial: &Trial) {
    let lease = trial.expect_granted(&trial.request(&trial.key("a"), trial.max_ttl())).await;
    trial.wait_out(trial.short_ttl().get()).await;
    trial.assert_taken(&lease.key).await;

    assert_eq!(trial.extend(&lease, trial.max_ttl()).await, Extension::Extended);
    assert_eq!(trial.release(&lease).await, Release::Released);
    trial.assert_free(&lease.key).await;
}

/// A TTL must not be rounded to whole seconds or milliseconds.
pub(crate) async fn g1_each_lease_of_a_series_ends_by_itself(trial: &Trial) {
    let ttls = [3_001, 17_500, 50_999].map(|micros| ttl(Duration::from_micros(micros)));
    for (index, ttl) in ttls.into_iter().enumerate() {
        let key = trial.key(&index.to_string());
        trial.expect_granted(&trial.request(&key, ttl)).await;

        // Only a virtual clock can check the last microsecond of the lease.
        if trial.advance_clock(ttl.get() - MICROSECOND).await {
            trial.assert_taken(&key).await;
            trial.advance_clock(MICROSECOND).await;
        }

        trial.wait_out(if trial.is_virtual() { Duration::ZERO } else { ttl.get() }).await;
        trial.assert_free(&key).await;
    }
}
