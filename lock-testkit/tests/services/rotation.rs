//! Tests a client of a provider that accepts each refresh token only once.
//!
//! The bug: a cancelled request drops the new token before it is saved. A crash at that moment does
//! the same, but no code can prevent that, so the invariant excuses it.

use std::sync::Arc;

use leasehold::{Config, Locker};
use leasehold_testkit::{
    harness::{Harness, Node, Scenario, SimStore, Subject},
    proptest::strategy::Just,
};

use crate::{TTL, assert_caught, seeds};

#[derive(Debug, Default)]
struct Tokens {
    saved: u32,
    /// The token that the provider accepts next.
    valid: u32,
    was_reused: bool,
}

async fn refresh(locker: Locker, tokens: SimStore<Tokens>) -> Option<()> {
    let _guard = locker.lock("grant").keep_alive().await.ok()?;
    let old = tokens.access("read", |tokens| tokens.saved).await;

    let exchange = move |tokens: &mut Tokens| {
        tokens.was_reused |= old != tokens.valid;
        tokens.valid += 1;
        tokens.valid
    };
    let new = tokens.access("exchange", exchange).await;
    tokens.access("write", move |tokens| tokens.saved = new).await;
    Some(())
}

pub(crate) fn harness(buggy: bool, excuses_crashes: bool) -> Harness<impl Subject<Op = ()>> {
    let start = |node: Node, tokens| async move { (node.locker_with(Config::default()), tokens) };
    let request = move |service: Arc<(Locker, SimStore<Tokens>)>, ()| async move {
        let refresh = refresh(service.0.clone(), service.1.clone());
        if buggy { refresh.await } else { tokio::spawn(refresh).await.ok()? }
    };

    let scenario = Scenario::new(Tokens::default, start, Just(()), request).holds(move |end| {
        let is_excused = excuses_crashes && end.had_crashes();
        if end.store.was_reused && !is_excused { Err("token reused".to_owned()) } else { Ok(()) }
    });
    Harness::new(scenario).ttl(TTL).unfenced()
}

#[test]
fn had_crashes_does_not_excuse_a_cancellation() {
    assert_caught(&harness(true, true), &["token reused", "cancel ask"]);
}

#[test]
fn spawned_refresh_passes_only_if_crashes_are_excused() {
    harness(false, true).check(seeds());

    assert_caught(&harness(false, false), &["token reused", "crash "]);
}
