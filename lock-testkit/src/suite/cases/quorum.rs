//! `raise`, with which a quorum lifts a lease's token to the one that another node granted.

use leasehold::{FencingToken, Release, backend::Raise};

use crate::suite::trial::{Lease, Trial};

/// The next token must exceed the previous one, even if that was raised.
pub(crate) async fn g2_tokens_grow_over_raised_ones(trial: &Trial) {
    let lease = trial.expect_lock(&trial.key("a")).await;
    let mut token = lease.grant.token;

    if trial.backend.voter().is_some() {
        let granted = token;
        // The token of a node whose clock is an hour ahead.
        token = increased(granted, 3_600_000_000);

        // Raising is idempotent, and never lowers the token.
        for raised in [token, token, granted] {
            assert_eq!(raise(trial, &lease, raised).await, Raise::Raised);
            let state = trial.inspect(&lease.key).await;
            assert_eq!(state.leases[0].token, token, "after {raised}");
        }

        let foreign = Lease { id: trial.new_id(), ..lease.clone() };
        assert_eq!(raise(trial, &foreign, increased(token, 1)).await, Raise::Lost);
    }

    assert_eq!(trial.release(&lease).await, Release::Released);
    if trial.backend.voter().is_some() {
        assert_eq!(raise(trial, &lease, increased(token, 1)).await, Raise::Lost);
    }

    let next = trial.assert_free(&lease.key).await;
    assert!(next.grant.token > token, "{} after {token}", next.grant.token);
}

fn increased(token: FencingToken, by: u64) -> FencingToken {
    FencingToken::new(token.get() + by).unwrap_or(token)
}

async fn raise(trial: &Trial, lease: &Lease, token: FencingToken) -> Raise {
    let Some(voter) = trial.backend.voter() else {
        panic!("the backend can't vote");
    };
    let raised = voter.raise(&lease.key, lease.id, token).await;
    raised.unwrap_or_else(|error| panic!("{error}"))
}
