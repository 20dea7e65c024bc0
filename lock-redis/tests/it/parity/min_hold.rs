//! Tests `min_hold`, which makes a job run only once.

use leasehold::ErrorKind;

use super::{Processes, ms, on_both};

#[tokio::test]
async fn job_with_min_hold_runs_on_one_host() {
    on_both(async |Processes { one, other, .. }| {
        let job = async |_lease| {};
        one.lock("job").min_hold(ms(300)).with(job).await.unwrap();

        let error = other.lock("job").min_hold(ms(300)).with(job).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Contended, "{error}");

        // With an explicit `wait`, the request waits for the minimum hold to end.
        other.lock("job").min_hold(ms(1)).wait(ms(20_000)).with(job).await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn min_hold_can_exceed_the_ttl() {
    on_both(async |Processes { one, other, .. }| {
        let hour = ms(60 * 60 * 1_000);
        one.lock("job").min_hold(hour).with(async |_lease| {}).await.unwrap();
        let state = other.inspect("job").await.unwrap();
        assert!(state.leases[0].released && state.leases[0].remaining > hour / 2, "{state:?}");

        // A lease that is never released expires after its TTL, and leaves its minimum hold.
        let crashed = one.lock("crashed").ttl(ms(300)).min_hold(hour).await.unwrap();
        crashed.lost().await;
        std::mem::forget(crashed);
        let error = other.lock("crashed").wait(ms(500)).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Contended, "{error}");
        let state = other.inspect("crashed").await.unwrap();
        assert!(state.leases[0].released && state.leases[0].remaining > hour / 2, "{state:?}");

        assert_eq!(other.revoke("crashed").await.unwrap().leases, 1);
        other.lock("crashed").fail_fast().await.unwrap().release().await.unwrap();
    })
    .await;
}
