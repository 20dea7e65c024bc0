//! G2: tokens of a key are unique and grow in grant order.

use leasehold::{FencingToken, Release};

use crate::suite::trial::{Lease, Trial};

pub(crate) async fn g2_tokens_grow_over_release(trial: &Trial) {
    let key = trial.key("a");
    let mut tokens = Vec::new();
    // More than a byte can count, where calls cost nothing.
    for _ in 0..if trial.is_virtual() { 300 } else { 50 } {
        let lease = trial.hold(&key).await;
        assert_eq!(trial.release(&lease).await, Release::Released);
        tokens.push(lease.grant.token);
    }
    grow(&tokens);
}

pub(crate) async fn g2_tokens_of_racing_clients_are_unique_and_grow_for_each(trial: &Trial) {
    let key = trial.key("a");
    let clients = (0..4).map(|_| async {
        let mut tokens = Vec::new();
        for _ in 0..8 {
            let request = trial.request(&key, trial.long());
            let lease = trial.acquire(&request).await;
            tokens.push(lease.grant.token);
            assert_eq!(trial.release(&lease).await, Release::Released);
        }
        grow(&tokens);
        tokens
    });
    let mut all = trial.finish(clients).await.concat();
    all.sort_unstable();
    grow(&all);
}

/// A backend may grant an id again after its lease ran out, but not under the old token.
pub(crate) async fn g2_an_id_that_ran_out_never_gets_its_token_again(trial: &Trial) {
    let request = trial.request(&trial.key("a"), trial.short());
    let first = trial.grant(&request).await;
    trial.pass(request.ttl().get()).await;
    if let Ok(outcome) = trial.backend.try_acquire(&request).await {
        let Lease { grant, .. } = trial.granted(&request, &outcome);
        grow(&[first.grant.token, grant.token]);
    }
}

#[track_caller]
fn grow(tokens: &[FencingToken]) {
    assert!(tokens.is_sorted_by(|one, next| one < next), "they don't grow: {tokens:?}");
}
