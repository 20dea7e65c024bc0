//! `list` returns exactly the keys that are in use under a prefix.

use std::collections::BTreeSet;

use leasehold::{ListRequest, ListedKey, LockBackend, LockKey, Release};

use crate::suite::trial::{Trial, expect_ok};

/// Names that a server could mistake for a pattern or an escape, or could encode incorrectly.
const SPECIAL_NAMES: [&str; 16] = [
    "plain",
    "{tag}",
    "{",
    "}",
    "a*",
    "a?b",
    "a_b",
    "A_b",
    "[ab]",
    "\\",
    "\\*",
    "100%",
    "100%25",
    "with space",
    "ключ",
    "日本",
];

async fn fetch_page(trial: &Trial, request: &ListRequest) -> leasehold::KeyPage {
    let Some(admin) = trial.backend.admin() else {
        panic!("the backend declares `revoke` but has no admin()");
    };
    expect_ok(admin.list(request).await)
}

/// Fetches and concatenates all pages.
async fn list_all(trial: &Trial, prefix: &str, page_size: usize) -> Vec<ListedKey> {
    let first =
        expect_ok(ListRequest::new(prefix).and_then(|request| request.page_size(page_size)));
    let mut request = first.clone();
    let mut listed = Vec::new();
    let mut cursors = BTreeSet::new();

    loop {
        let page = fetch_page(trial, &request).await;
        listed.extend(page.keys);
        match page.next {
            Some(next) => {
                assert!(cursors.insert(next.to_string()), "`list` returned the same cursor twice");
                request = first.clone().after(next);
            }
            None => return listed,
        }
    }
}

pub(super) async fn listed_keys(
    trial: &Trial,
    prefix: &str,
    page_size: usize,
) -> BTreeSet<LockKey> {
    list_all(trial, prefix, page_size).await.into_iter().map(|listed| listed.key).collect()
}

pub(crate) async fn g8_a_listing_has_exactly_the_held_keys_of_its_prefix(trial: &Trial) {
    let mut held = BTreeSet::new();
    for name in ["a:1", "a:2", "a", "ab", "b:1"] {
        held.insert(trial.expect_lock(&trial.key(name)).await.key);
    }

    for prefix in ["", "a", "a:", "a:1", "a:12", "b", "c"] {
        let prefix = trial.key_text(prefix);
        let expected: BTreeSet<_> =
            held.iter().filter(|key| key.as_str().starts_with(&prefix)).cloned().collect();
        assert_eq!(listed_keys(trial, &prefix, 100).await, expected, "under {prefix:?}");
    }
}

/// No character in a prefix or key acts as a wildcard.
pub(crate) async fn g8_a_prefix_is_taken_literally(trial: &Trial) {
    let mut held = BTreeSet::new();
    for name in SPECIAL_NAMES {
        held.insert(trial.expect_lock(&trial.key(name)).await.key);
    }

    for prefix in SPECIAL_NAMES.iter().chain(&["*", "?", "[a-z]", "a", "1", "日"]) {
        let prefix = trial.key_text(prefix);
        let expected: BTreeSet<_> =
            held.iter().filter(|key| key.as_str().starts_with(&prefix)).cloned().collect();
        assert_eq!(listed_keys(trial, &prefix, 100).await, expected, "under {prefix:?}");
    }
}

pub(crate) async fn g8_pages_together_have_every_held_key(trial: &Trial) {
    let mut held = BTreeSet::new();
    for number in 0..25 {
        held.insert(trial.expect_lock(&trial.key(&format!("page:{number}"))).await.key);
    }

    for page_size in [1, 2, 7, 25, 1_000] {
        assert_eq!(
            listed_keys(trial, &trial.key_text("page:"), page_size).await,
            held,
            "by {page_size}"
        );
    }
}

pub(crate) async fn g8_a_key_that_is_free_again_is_not_listed(trial: &Trial) {
    let released = trial.expect_lock(&trial.key("released")).await;
    assert_eq!(trial.release(&released).await, Release::Released);

    trial.expect_granted(&trial.request(&trial.key("over"), trial.short_ttl())).await;
    trial.wait_out(trial.short_ttl().get()).await;

    let live = trial.expect_lock(&trial.key("kept")).await;
    assert_eq!(listed_keys(trial, &trial.key_text(""), 100).await, BTreeSet::from([live.key]));
}

pub(crate) async fn g8_a_listed_key_says_who_holds_it_and_who_waits(trial: &Trial) {
    let lease = trial.expect_lock(&trial.key("a")).await;
    let waiting = trial.expect_queued(&trial.request(&lease.key, trial.long_ttl()), 1).await;

    let listed = list_all(trial, lease.key.as_str(), 100).await.remove(0);
    let inspected = trial.inspect(&lease.key).await;
    assert_eq!(listed.key, lease.key);

    let holders_and_waiters = |state: &leasehold::KeyState| {
        let leases: Vec<_> =
            state.leases.iter().map(|info| (info.holder.clone(), info.token)).collect();
        let waiters: Vec<_> = state.waiters.iter().map(|waiter| waiter.holder.clone()).collect();
        (leases, waiters)
    };
    assert_eq!(holders_and_waiters(&listed.state), holders_and_waiters(&inspected));
    assert_eq!((listed.state.leases.len(), listed.state.waiters.len()), (1, 1));

    trial.expect_cancelled(waiting).await;
}

pub(crate) async fn g8_a_listing_changes_nothing(trial: &Trial) {
    let lease = trial.expect_lock(&trial.key("a")).await;
    for _ in 0..3 {
        assert_eq!(list_all(trial, lease.key.as_str(), 1).await.len(), 1);
    }
    assert_eq!(trial.release(&lease).await, Release::Released);
}
