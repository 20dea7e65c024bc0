//! Listing the keys in use.

use std::{iter, ops::Bound};

use leasehold::{Clock, Cursor, KeyPage, ListRequest, ListedKey};

use crate::{keys::Keys, waiters::Wakers};

/// One page, sorted by key. Its cursor is the last key on it.
pub(crate) fn list(keys: &Keys, clock: &dyn Clock, request: &ListRequest) -> KeyPage {
    let prefix = request.prefix();
    let after = request.cursor().map(Cursor::as_str).filter(|after| *after >= prefix);
    let first = keys.first_from(after.map_or(Bound::Included(prefix), Bound::Excluded));
    let mut names = iter::successors(first, |key| keys.first_from(Bound::Excluded(key.as_str())))
        .take_while(|key| key.as_str().starts_with(prefix));

    let mut page = KeyPage::default();
    while page.keys.len() < request.page() {
        let Some(key) = names.next() else {
            return page;
        };
        let state = keys
            .with_existing(clock, &key, |entry, now| (entry.state.inspect(now), Wakers::default()));
        if let Some(state) = state.filter(leasehold::KeyState::is_in_use) {
            page.keys.push(ListedKey { key, state });
        }
    }

    if names.next().is_some() {
        let last = page.keys.last().map(|listed: &ListedKey| listed.key.as_str());
        page.next = last.map(Cursor::new);
    }
    page
}
