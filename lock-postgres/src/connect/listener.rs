//! The connection to the `listen_url`, which receives handoffs and revocations behind a pooler.
//!
//! After each `LISTEN`, it asks the worker to send a test message on the main connection, and
//! counts as working only once a message has arrived. It is pinged while it is quiet, and
//! reconnects with backoff. Waiters poll whenever it does not work.

use std::time::Duration;

use leasehold::{
    Effect, Error, ErrorKind, Result,
    observe::{self, backend::Link as Purpose},
    timeout_at,
};
use tokio::sync::{Notify, watch};

use super::{Dialer, Link, backoff::ReconnectBackoff, latest_primary};
use crate::inbox::Inbox;

/// How often a test notification is sent until one arrives.
const TEST_NOTIFY_INTERVAL: Duration = Duration::from_secs(5);

/// After so long without a message the server is pinged, and has as long to respond.
const PING_INTERVAL: Duration = Duration::from_secs(5);

/// Listens whenever the process `is_active`. While it receives nothing, waiters poll.
pub(crate) async fn listen(
    dialer: &Dialer,
    inbox: &Inbox,
    test_wanted: &Notify,
    mut is_active: watch::Receiver<bool>,
) {
    while is_active.wait_for(|is_active| *is_active).await.is_ok() {
        tokio::select! {
            () = stay_subscribed(dialer, inbox, test_wanted) => {}
            _ = is_active.wait_for(|is_active| !is_active) => {}
        }
        inbox.set_receiving(false);
    }
}

async fn stay_subscribed(dialer: &Dialer, inbox: &Inbox, test_wanted: &Notify) {
    let mut backoff = ReconnectBackoff::new(dialer, Purpose::Subscription);
    loop {
        backoff.wait().await;
        let link = subscribe(dialer, &inbox.listening_name).await;
        backoff.record_attempt(link.as_ref().err());
        inbox.listen_result.send_replace(Some(link.as_ref().map(drop).map_err(Error::clone)));
        let Ok(mut link) = link else { continue };

        backoff.record_success();
        inbox.revocations.notify_may_have_missed();

        let mut next = first_message(&mut link, dialer, test_wanted).await;
        inbox.set_receiving(true);
        while let Some(message) = next {
            inbox.deliver_notification(&message);
            next = next_message(&mut link, dialer).await;
        }

        inbox.set_receiving(false);
        let ended = Error::new(ErrorKind::Unavailable, Effect::None, "connection closed or silent");
        backoff.record_failure(&ended);
        inbox.listen_result.send_replace(Some(Err(ended)));
        inbox.revocations.notify_may_have_missed();
    }
}

/// Asks for test messages until any message arrives. A pooler in transaction mode accepts `LISTEN`,
/// and so does another database. Only a message shows that listening works. `None` if the
/// connection has ended.
async fn first_message(link: &mut Link, dialer: &Dialer, test_wanted: &Notify) -> Option<String> {
    let runtime = &dialer.runtime;
    let mut warned = false;

    loop {
        test_wanted.notify_one();
        let deadline = runtime.now() + TEST_NOTIFY_INTERVAL;
        if let Some(message) = timeout_at(runtime.clock(), deadline, link.notification()).await {
            return message;
        }

        let message = ping(link, dialer).await?;
        if !message.is_empty() {
            return Some(message);
        }

        if !std::mem::replace(&mut warned, true) {
            observe::warn!(
                server = dialer.display_name,
                "no test message has arrived, so waiters poll: listen_url must point at the same \
                 database, bypassing any pooler in transaction mode"
            );
        }
    }
}

/// `None` if the connection has ended or is silent.
async fn next_message(link: &mut Link, dialer: &Dialer) -> Option<String> {
    let deadline = dialer.runtime.now() + PING_INTERVAL;
    match timeout_at(dialer.runtime.clock(), deadline, link.notification()).await {
        Some(message) => message,
        None => ping(link, dialer).await,
    }
}

async fn ping(link: &mut Link, dialer: &Dialer) -> Option<String> {
    timeout_at(dialer.runtime.clock(), dialer.runtime.now() + PING_INTERVAL, link.ping()).await?
}

/// Connects, and listens on the channel of this client.
pub(crate) async fn subscribe(dialer: &Dialer, client: &str) -> Result<Link> {
    let listen = format!("LISTEN {client}");
    let subscribe = |link| async move {
        let mut link = latest_primary(link, dialer).await;
        link.script(&listen).await.map(|()| link)
    };
    dialer.dial(subscribe).await
}

/// Sends a message that means nothing, on another connection than the one that listens.
pub(crate) async fn send_test(link: &mut Link, client: &str) -> Result<()> {
    link.query("SELECT 'null' FROM pg_catalog.pg_notify($1, 'test')", &[client]).await
}
