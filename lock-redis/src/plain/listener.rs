//! Wakes the waiters of `PlainRedis` when their key is freed, if the server publishes keyspace
//! events. Without those, waiters only poll.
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
use leasehold::{Error, ErrorKind, LockKey, Result, Runtime, observe};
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
    /// The listening task watches this map. It is notified only when a channel is added or removed.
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

    /// Registers a waiter for this key. If the backend is not connected yet, no task can start. The
    /// waiter then only polls, until a later waiter starts the task.
    pub(super) fn add_waiter(&self, key: &LockKey, redis: &RedisBackend) -> Interest {
        let channel = format!("__keyspace@{}__:{key}", self.database);
        let waiters = Arc::clone(&self.waiters);
        let mut freed = Arc::default();
        waiters.send_if_modified(|by_channel| {
            let entry = by_channel.entry(channel.clone()).or_default();
            entry.count += 1;
            freed = Arc::clone(&entry.freed);
            // Only the first waiter adds a channel.
            entry.count == 1
        });

        self.ensure_listening(redis);
        Interest { waiters, channel, freed }
    }

    /// Starts the listening task, or restarts it if its executor has dropped it.
    fn ensure_listening(&self, redis: &RedisBackend) {
        // Only the task keeps a receiver, so a second one means that it is running. Creating ours
        // first keeps two concurrent callers from both starting a task.
        let receiver = self.waiters.subscribe();
        let is_running = self.waiters.receiver_count() > 1;
        if is_running {
            return;
        }

        let Some(core) = redis.startup.core() else { return };
        let Core { nodes, runtime, .. } = &**core;
        if let Some(server) = nodes.all().first()
            && runtime.can_spawn()
        {
            runtime.spawn(Box::pin(listen(receiver, server.connector().clone(), runtime.clone())));
        }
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
            let was_last_waiter = entry.count == 0;
            if was_last_waiter {
                by_channel.remove(&self.channel);
            }
            was_last_waiter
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
        let first_waiter = waiters.wait_for(|by_channel| !by_channel.is_empty()).await;
        if first_waiter.is_err() {
            // The backend was dropped.
            return;
        }

        let channels = wanted_channels(&mut waiters);
        let listening = listen_once(&mut waiters, &connector, channels, is_reconnect);
        let delay = match listening.boxed().await {
            Err(error) if error.kind() == ErrorKind::Denied => {
                // Log only a missing permission. A rejected password or certificate is `Denied`
                // too, but that is already logged as an outage.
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
    let initial: Vec<_> = subscribed.iter().cloned().collect();
    // Passing a handler for timeouts lets a reconnect keep waiting for a slow handshake.
    let ignore_timeout = |_: &Error| {};
    let subscribing = connector.listen(&initial, is_reconnect.then_some(&ignore_timeout)).boxed();
    let backend_dropped = until_closed(waiters.clone()).boxed();
    let Either::Left((listening, _)) = select(subscribing, backend_dropped).await else {
        return Ok(());
    };
    let (connection, mut messages, _server_moved) = listening?;

    // Events before the subscription were missed, so the waiters retry now.
    notify_waiters(waiters, &initial);

    loop {
        let event = match select(pin!(messages.recv()), pin!(waiters.changed())).await {
            Either::Left((Some(message), _)) => Event::Message(message),
            Either::Right((Ok(()), _)) => Event::ChannelsChanged,
            // The connection has ended, or the backend was dropped.
            Either::Left((None, _)) | Either::Right((Err(_), _)) => return Ok(()),
        };

        match event {
            Event::Message(message) => {
                if FREEING_EVENTS.contains(&message.get_payload_bytes()) {
                    notify_waiters(waiters, &[message.get_channel_name().to_owned()]);
                }
            }
            Event::ChannelsChanged => {
                let wanted = wanted_channels(waiters);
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
    }
}

/// What the listening task reacts to.
enum Event {
    /// The server has published a keyspace event.
    Message(Msg),
    /// A key has got its first waiter, or lost its last.
    ChannelsChanged,
}

/// The channels that have waiters now. This marks the map as seen.
fn wanted_channels(waiters: &mut watch::Receiver<WaitersByChannel>) -> BTreeSet<String> {
    waiters.borrow_and_update().keys().cloned().collect()
}

async fn until_closed(mut waiters: watch::Receiver<WaitersByChannel>) {
    while waiters.changed().await.is_ok() {}
}

/// Wakes one waiter on each of these channels.
fn notify_waiters(waiters: &watch::Receiver<WaitersByChannel>, channels: &[String]) {
    let by_channel = waiters.borrow();
    channels
        .iter()
        .filter_map(|channel| by_channel.get(channel))
        .for_each(|entry| entry.freed.notify_one());
}
