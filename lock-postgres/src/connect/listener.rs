//! The connection to the `listen_url`, which receives notifications for a process behind a pooler.
//!
//! The worker's task runs [`listen`]. After each `LISTEN`, the listener asks the worker to send a
//! test message on the main connection, and counts as working only once a message has arrived. It
//! pings the server while no messages come, and reconnects with backoff. Whenever it does not work,
//! lock waiters poll instead. The preflight also uses [`subscribe`] and [`send_test`].

use std::time::Duration;

use leasehold::{Effect, Error, ErrorKind, Result, observe, timeout_at};
use tokio::sync::{Notify, watch};

use super::{Dialer, Link, backoff::ReconnectBackoff, latest_primary, link::PingResponse};
use crate::inbox::Inbox;

/// How often a test notification is sent until one arrives.
const TEST_NOTIFY_INTERVAL: Duration = Duration::from_secs(5);

/// After so long without a message the server is pinged, and has as long to respond.
const PING_INTERVAL: Duration = Duration::from_secs(5);

/// Listens whenever the process `is_active`, and disconnects while it is idle. `test_wanted` asks
/// the worker for a test message.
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
        inbox.record_not_receiving();
    }
}

/// Connects and delivers messages, again after each failure. This never ends.
async fn stay_subscribed(dialer: &Dialer, inbox: &Inbox, test_wanted: &Notify) {
    let mut backoff = ReconnectBackoff::for_listener(dialer);
    loop {
        backoff.wait().await;
        let attempt = subscribe(dialer, &inbox.listening_name).await;
        backoff.record_attempt(&attempt);
        let mut link = match attempt {
            Ok(link) => link,
            Err(error) => {
                inbox.listen_result.send_replace(Some(Err(error)));
                continue;
            }
        };

        inbox.listen_result.send_replace(Some(Ok(())));
        backoff.end_outage();
        inbox.lockers.notify_may_have_missed();

        let mut next = first_message(&mut link, dialer, test_wanted).await;
        // If the link has failed instead, the loop is skipped and this is withdrawn at once.
        inbox.record_receiving();
        while let Some(message) = next {
            inbox.deliver_notification(&message);
            next = next_message(&mut link, dialer).await;
        }

        inbox.record_not_receiving();
        let ended = Error::new(ErrorKind::Unavailable, Effect::None, "connection closed or silent");
        backoff.record_failure(&ended);
        inbox.listen_result.send_replace(Some(Err(ended)));
        inbox.lockers.notify_may_have_missed();
    }
}

/// Asks for test messages until any message arrives. `None` if the connection has ended or is
/// silent.
///
/// Only a message shows that listening works, since `LISTEN` also succeeds on another database, or
/// through a pooler in transaction mode.
async fn first_message(link: &mut Link, dialer: &Dialer, test_wanted: &Notify) -> Option<String> {
    let runtime = &dialer.runtime;
    let mut has_warned = false;

    loop {
        test_wanted.notify_one();
        let deadline = runtime.now() + TEST_NOTIFY_INTERVAL;
        if let Some(message) = timeout_at(runtime.clock(), deadline, link.notification()).await {
            return message;
        }

        // The test may still arrive during the ping. Leasehold sends no empty messages, so such a
        // one does not count.
        if let PingResponse::Notification(message) = ping(link, dialer).await?
            && !message.is_empty()
        {
            return Some(message);
        }

        if !has_warned {
            has_warned = true;
            observe::warn!(
                server = dialer.display_name,
                "no test message has arrived, so waiters poll: listen_url must point at the same \
                 database, bypassing any pooler in transaction mode"
            );
        }
    }
}

/// Waits for a message, and pings the server meanwhile. `None` if the connection has ended or is
/// silent.
async fn next_message(link: &mut Link, dialer: &Dialer) -> Option<String> {
    let runtime = &dialer.runtime;

    loop {
        let deadline = runtime.now() + PING_INTERVAL;
        if let Some(message) = timeout_at(runtime.clock(), deadline, link.notification()).await {
            return message;
        }
        if let PingResponse::Notification(message) = ping(link, dialer).await? {
            return Some(message);
        }
    }
}

/// `None` if the connection has ended or is silent.
async fn ping(link: &mut Link, dialer: &Dialer) -> Option<PingResponse> {
    let deadline = dialer.runtime.now() + PING_INTERVAL;
    timeout_at(dialer.runtime.clock(), deadline, link.ping()).await.flatten()
}

/// Connects, and listens on `channel`.
pub(crate) async fn subscribe(dialer: &Dialer, channel: &str) -> Result<Link> {
    let sql = format!("LISTEN {channel}");
    dialer.dial(|link| listen_on_primary(link, dialer, &sql)).await
}

async fn listen_on_primary(link: Link, dialer: &Dialer, listen_sql: &str) -> Result<Link> {
    let mut link = latest_primary(link, dialer).await;
    link.execute_script(listen_sql).await?;
    Ok(link)
}

/// Sends a test message to `channel`. `link` must be another connection than the one that listens.
pub(crate) async fn send_test(link: &mut Link, channel: &str) -> Result<()> {
    // The JSON text `null` is read as `()`.
    link.query("SELECT 'null' FROM pg_catalog.pg_notify($1, 'test')", &[channel]).await
}
