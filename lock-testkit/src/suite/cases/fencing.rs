//! Fencing (G2): a key's tokens are unique, and increase in the order of the grants.

use leasehold::{FencingToken, Release};

use crate::suite::trial::{Lease, Trial};

pub(crate) async fn g2_tokens_grow_over_release(trial: &Trial) {
    let key = trial.key("a");
    let mut tokens = Vec::new();

    // Where calls are cheap, make enough grants to overflow a one-byte counter.
    let grants = if trial.is_virtual() { 300 } else { 50 };
    for _ in 0..grants {
        let lease = trial.expect_lock(&key).await;
        assert_eq!(trial.release(&lease).await, Release::Released);
        tokens.push(lease.grant.token);
    }

    assert_increasing(&tokens);
}

pub(crate) async fn g2_tokens_of_racing_clients_are_unique_and_grow_for_each(trial: &Trial) {
    let key = trial.key("a");
    let clients = (0..4).map(|_| async {
        let mut tokens = Vec::new();
        for _ in 0..8 {
            let request = trial.request(&key, trial.long_ttl());
            let lease = trial.expect_acquired(&request).await;
            tokens.push(lease.grant.token);
            assert_eq!(trial.release(&lease).await, Release::Released);
        }
        assert_increasing(&tokens);
        tokens
    });

    let mut all_tokens = trial.run_clients(clients).await.concat();
    all_tokens.sort_unstable();
    assert_increasing(&all_tokens);
}

/// A backend may grant an id again after its lease has expired, but only with a greater token.
pub(crate) async fn g2_an_id_that_ran_out_never_gets_its_token_again(trial: &Trial) {
    let request = trial.request(&trial.key("a"), trial.short_ttl());
    let first = trial.expect_granted(&request).await;
    trial.wait_out(request.ttl().get()).await;

    if let Ok(outcome) = trial.backend.try_acquire(&request).await {
        let Lease { grant, .. } = trial.unwrap_grant(&request, &outcome);
        assert_increasing(&[first.grant.token, grant.token]);
    }
}

#[track_caller]
fn assert_increasing(tokens: &[FencingToken]) {
    assert!(tokens.is_sorted_by(|token, next| token < next), "they don't grow: {tokens:?}");
}
