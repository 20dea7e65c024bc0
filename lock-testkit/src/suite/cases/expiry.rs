//! G1 and G4 at the end of a lease: live in `[t, t + ttl)`, dead at `t + ttl + resolution`.

use std::time::Duration;

use leasehold::{Extension, Release, Ttl};

use crate::suite::trial::{Trial, ttl};

const MICROSECOND: Duration = Duration::from_micros(1);

pub(crate) async fn g1_the_shortest_lease_ends(trial: &Trial) {
    let lease = trial.grant(&trial.request(&trial.key("a"), Ttl::MIN)).await;
    trial.pass(Ttl::MIN.get()).await;
    trial.is_free(&lease.key).await;
}

pub(crate) async fn g1_the_longest_lease_lives_and_is_released(trial: &Trial) {
    let lease = trial.grant(&trial.request(&trial.key("a"), trial.longest())).await;
    trial.pass(trial.short().get()).await;
    trial.is_taken(&lease.key).await;
    assert_eq!(trial.extend(&lease, trial.longest()).await, Extension::Extended);
    assert_eq!(trial.release(&lease).await, Release::Released);
    trial.is_free(&lease.key).await;
}

/// A ttl is rounded neither to whole seconds nor to whole milliseconds.
pub(crate) async fn g1_each_lease_of_a_series_ends_by_itself(trial: &Trial) {
    let lengths = [3_001, 17_500, 50_999].map(|micros| ttl(Duration::from_micros(micros)));
    for (index, ttl) in lengths.into_iter().enumerate() {
        let key = trial.key(&index.to_string());
        trial.grant(&trial.request(&key, ttl)).await;
        if trial.pass_exactly(ttl.get() - MICROSECOND).await {
            trial.is_taken(&key).await;
            trial.pass_exactly(MICROSECOND).await;
        }
        trial.pass(if trial.is_virtual() { Duration::ZERO } else { ttl.get() }).await;
        trial.is_free(&key).await;
    }
}
