//! Receives notifications of freed keys, if the server publishes keyspace events. Without them,
//! waiters only poll.
//!
//! Each waiter holds an [`Interest`] in the channel of its key. One task subscribes to exactly the
//! channels that have waiters, and wakes a waiter when its key is deleted or expires.

use std::{
    collections::{BTreeSet, HashMap},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use futures::{
    FutureExt as _,
    future::{Either, select},
};
use leasehold::{ErrorKind, LockKey, Result, Runtime, observe};
use redis::Msg;
use tokio::sync::Notify;

use crate::{backend::RedisBackend, error, node::Connector, ops::Core, watch};

/// The delay before reconnecting.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// The delay before reconnecting if this user may not subscribe.
const DENIED_RETRY_DELAY: Duration = Duration::from_secs(60);

/// The events that free a key.
const FREEING_EVENTS: [&[u8]; 4] = [b"del", b"expired", b"evicted", b"rename_from"];

/// The channels of the keys that have waiters.
type WaitersByChannel = HashMap<String, KeyWaiters>;

/// The notification for a key, and the number of its waiters.
#[derive(Clone, Default)]
struct KeyWaiters {
    freed: Arc<Notify>,
    count: usize,
}

/// One subscription to keyspace notifications for all waiters. The first waiter starts it.
#[derive(Clone)]
pub(super) struct KeyspaceListener {
    waiters: Arc<watch::Sender<WaitersByChannel>>,
    database: i64,
}

/// A waiter's interest in a key, which ends when this is dropped.
pub(super) struct Interest {
    waiters: Arc<watch::Sender<WaitersByChannel>>,
    channel: String,
    freed: Arc<Notify>,
}

impl KeyspaceListener {
    pub(super) fn new(database: i64) -> Self {
        Self { waiters: Arc::default(), database }
    }

    /// Registers a waiter for this key. One that begins before the backend is connected may get no
    /// notification.
    pub(super) fn add_waiter(&self, key: &LockKey, redis: &RedisBackend) -> Interest {
        let channel = format!("__keyspace@{}__:{key}", self.database);
        let waiters = Arc::clone(&self.waiters);
        let mut freed = Arc::default();
        waiters.send_if_modified(|by_channel| {
            let entry = by_channel.entry(channel.clone()).or_default();
            entry.count += 1;
            freed = Arc::clone(&entry.freed);
            entry.count == 1
        });

        let receiver = self.waiters.subscribe();
        // The listening task has the only other receiver. If there is none, the task was not
        // started yet, or has ended with its executor.
        if self.waiters.receiver_count() == 1
            && let Some(connected) = redis.startup.connected()
            && let Core { nodes, runtime, .. } = &*connected.core
            && let Some(server) = nodes.all().first().filter(|_| runtime.can_spawn())
        {
            runtime.spawn(Box::pin(listen(receiver, server.connector().clone(), runtime.clone())));
        }
        Interest { waiters, channel, freed }
    }
}

impl Interest {
    /// Waits until the key is freed. Of several waiters in this process only one is notified, since
    /// only one can get the key.
    pub(super) async fn until_freed(&self) {
        self.freed.notified().await;
    }
}

impl Drop for Interest {
    fn drop(&mut self) {
        self.waiters.send_if_modified(|by_channel| {
            let Some(entry) = by_channel.get_mut(&self.channel) else { return false };
            entry.count -= 1;
            let last = entry.count == 0;
            if last {
                by_channel.remove(&self.channel);
            }
            last
        });
    }
}

/// Listens until the backend is gone.
async fn listen(
    mut waiters: watch::Receiver<WaitersByChannel>,
    connector: Connector,
    runtime: Runtime,
) {
    let mut is_reconnect = false;
    loop {
        if waiters.wait_for(|by_channel| !by_channel.is_empty()).await.is_err() {
            return;
        }

        let channels = waiters.borrow_and_update().keys().cloned().collect();
        let listening = listen_once(&mut waiters, &connector, channels, is_reconnect);
        let delay = match listening.boxed().await {
            Err(error) if error.kind() == ErrorKind::Denied => {
                // A rejected password or certificate is `Denied` too, but is logged as an outage.
                if error.code() == Some("NOPERM") {
                    observe::debug!(%error, "this user may not listen for keys that become free");
                }
                DENIED_RETRY_DELAY
            }
            Ok(()) | Err(_) => RECONNECT_DELAY,
        };
        is_reconnect = true;
        runtime.sleep(delay).await;
    }
}

/// Listens on one connection, until it ends.
async fn listen_once(
    waiters: &mut watch::Receiver<WaitersByChannel>,
    connector: &Connector,
    mut subscribed: BTreeSet<String>,
    is_reconnect: bool,
) -> Result<()> {
    let first: Vec<_> = subscribed.iter().cloned().collect();
    let subscribing = connector.listen(&first, is_reconnect.then_some(&|_| {})).boxed();
    let backend_dropped = until_closed(waiters.clone()).boxed();
    let Either::Left((listening, _)) = select(subscribing, backend_dropped).await else {
        return Ok(());
    };
    let (connection, mut messages, _moved) = listening?;

    // Events before the subscription were missed, so the waiters retry now.
    notify_waiters(waiters, &first);

    loop {
        let message = match select(pin!(messages.recv()), pin!(waiters.changed())).await {
            Either::Left((Some(message), _)) => Some(message),
            Either::Right((Ok(()), _)) => None,
            Either::Left((None, _)) | Either::Right((Err(_), _)) => return Ok(()),
        };
        if let Some(message) = message {
            notify_waiters(waiters, freed_channel(&message).as_slice());
            continue;
        }

        // A key has got its first waiter, or lost its last.
        let wanted: BTreeSet<_> = waiters.borrow_and_update().keys().cloned().collect();
        let added: Vec<_> = wanted.difference(&subscribed).cloned().collect();
        let removed: Vec<_> = subscribed.difference(&wanted).cloned().collect();
        if !added.is_empty() {
            connection.commands.subscribe(&added).await.map_err(error::connecting)?;
            notify_waiters(waiters, &added);
        }
        if !removed.is_empty() {
            connection.commands.unsubscribe(&removed).await.map_err(error::connecting)?;
        }
        subscribed = wanted;
    }
}

async fn until_closed(mut waiters: watch::Receiver<WaitersByChannel>) {
    while waiters.changed().await.is_ok() {}
}

/// The channel of the key that was freed, if one was.
fn freed_channel(message: &Msg) -> Option<String> {
    let frees = FREEING_EVENTS.contains(&message.get_payload_bytes());
    frees.then(|| message.get_channel_name().to_owned())
}

fn notify_waiters(waiters: &watch::Receiver<WaitersByChannel>, channels: &[String]) {
    let by_channel = waiters.borrow();
    channels
        .iter()
        .filter_map(|channel| by_channel.get(channel))
        .for_each(|entry| entry.freed.notify_one());
}
