//! What an extension preserves. The test vectors cover how it changes the expiry.

use leasehold::Extension;

use crate::suite::trial::Trial;

pub(crate) async fn g2_extend_keeps_token_and_age(trial: &Trial) {
    let lease = trial.expect_lock(&trial.key("a")).await;
    trial.wait_out(trial.short_ttl().get()).await;
    assert_eq!(trial.extend(&lease, trial.long_ttl()).await, Extension::Extended);

    let state = trial.inspect(&lease.key).await;
    assert_eq!(state.leases[0].token, lease.grant.token);
    assert!(state.leases[0].age >= trial.short_ttl().get() * 19 / 20, "counted from the extension");
}
