//! A minimum hold means that the work is done once.

use leasehold::ErrorKind;

use super::{Processes, ms, on_both};

#[tokio::test]
async fn a_job_with_a_minimum_hold_runs_on_one_host() {
    on_both(async |Processes { one, other, .. }| {
        let job = async |_lease| {};
        one.lock("job").min_hold(ms(300)).with(job).await.unwrap();
        let error = other.lock("job").min_hold(ms(300)).with(job).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Contended, "{error}");
        // Who says how long to wait does wait.
        other.lock("job").min_hold(ms(1)).wait(ms(20_000)).with(job).await.unwrap();
    })
    .await;
}

/// An hour, though a lease lasts for a minute at the most.
#[tokio::test]
async fn a_minimum_hold_needs_no_longer_lease() {
    on_both(async |Processes { one, other, .. }| {
        let hour = ms(60 * 60 * 1_000);
        one.lock("job").min_hold(hour).with(async |_lease| {}).await.unwrap();
        let state = other.inspect("job").await.unwrap();
        assert!(state.leases[0].released && state.leases[0].remaining > hour / 2, "{state:?}");
        let crashed = one.lock("crashed").ttl(ms(300)).min_hold(hour).await.unwrap();
        std::mem::forget(crashed);
        other.lock("crashed").wait(ms(20_000)).await.unwrap().release().await.unwrap();
    })
    .await;
}
