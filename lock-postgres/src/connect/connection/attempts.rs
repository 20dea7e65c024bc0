//! Makes the main connection, with staggered attempts while the server does not respond.
//!
//! An attempt on a hung server stays pending. The address may meanwhile lead to another server,
//! which only a new attempt reaches. So until one attempt has logged in, another begins after each
//! [`DIAL_INTERVAL`].

use std::{
    future::pending,
    sync::atomic::{AtomicBool, Ordering::SeqCst},
};

use futures::{FutureExt as _, future::select_all};
use leasehold::Result;
use leasehold_net::DIAL_INTERVAL;

use crate::{
    connect::{InstallPolicy, Link, ValidatedConfig},
    preflight,
};

/// How many attempts may be pending at once.
#[derive(Clone, Copy)]
pub(crate) enum Attempts {
    Single,
    /// Up to five. This is for a process whose leases expire unless it reaches a server soon.
    Staggered,
}

/// Connects, and checks that the database is fit for locks.
pub(super) async fn connect(
    settings: &ValidatedConfig,
    install: InstallPolicy,
    attempts: Attempts,
) -> Result<Link> {
    let max_attempts = match attempts {
        Attempts::Single => 1,
        Attempts::Staggered => 5,
    };
    let has_logged_in = AtomicBool::new(false);
    let attempts =
        (0..max_attempts).map(|index| attempt(index, settings, install, &has_logged_in).boxed());

    let (first_result, _index, _others) = select_all(attempts).await;
    first_result
}

/// One of the attempts, which share `has_logged_in`. It stays pending forever if its result should
/// not count.
async fn attempt(
    index: u32,
    settings: &ValidatedConfig,
    install: InstallPolicy,
    has_logged_in: &AtomicBool,
) -> Result<Link> {
    let is_first = index == 0;
    if !is_first {
        settings.dialer.runtime.sleep(DIAL_INTERVAL * index).await;
    }
    if has_logged_in.load(SeqCst) {
        return pending().await;
    }

    let after_login = |link| {
        has_logged_in.store(true, SeqCst);
        preflight::admit(link, settings, install)
    };
    let result = settings.dialer.dial(after_login).await;

    // Only the error of the first attempt counts, since a full server refuses the further ones.
    if result.is_err() && !is_first {
        return pending().await;
    }
    result
}
