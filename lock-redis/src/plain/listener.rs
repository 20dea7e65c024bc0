//! Receives notifications of freed keys, if the server publishes keyspace events. Without them,
//! waiters only poll.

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
type Watched = HashMap<String, WatchedKey>;

/// The notification for a key, and the number of its waiters.
#[derive(Clone, Default)]
struct WatchedKey {
    freed: Arc<Notify>,
    waiters: usize,
}

/// One subscription to keyspace notifications for all waiters. The first waiter starts it.
#[derive(Clone)]
pub(super) struct KeyspaceListener {
    watched: Arc<watch::Sender<Watched>>,
    database: i64,
}

/// A waiter's interest in a key, which ends when this is dropped.
pub(super) struct Watch {
    all: Arc<watch::Sender<Watched>>,
    channel: String,
    freed: Arc<Notify>,
}

impl KeyspaceListener {
    pub(super) fn new(database: i64) -> Self {
        Self { watched: Arc::default(), database }
    }

    /// Registers a waiter for this key. One that begins before the backend is connected may get no
    /// notification.
    pub(super) fn watch(&self, key: &LockKey, redis: &RedisBackend) -> Watch {
        let channel = format!("__keyspace@{}__:{key}", self.database);
        let all = Arc::clone(&self.watched);
        let mut freed = Arc::default();
        all.send_if_modified(|watched| {
            let entry = watched.entry(channel.clone()).or_default();
            entry.waiters += 1;
            freed = Arc::clone(&entry.freed);
            entry.waiters == 1
        });

        let watched = self.watched.subscribe();
        // The listening task has the only other receiver. If there is none, the task was not
        // started yet, or has ended with its executor.
        if self.watched.receiver_count() == 1
            && let Some(connected) = redis.startup.connected()
            && let Core { nodes, runtime, .. } = &*connected.core
            && let Some(server) = nodes.all().first().filter(|_| runtime.can_spawn())
        {
            runtime.spawn(Box::pin(listen(watched, server.connector().clone(), runtime.clone())));
        }
        Watch { all, channel, freed }
    }
}

impl Watch {
    /// Waits until the key is freed. Of several waiters in this process only one is notified, since
    /// only one can get the key.
    pub(super) async fn until_freed(&self) {
        self.freed.notified().await;
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.all.send_if_modified(|watched| {
            let Some(entry) = watched.get_mut(&self.channel) else { return false };
            entry.waiters -= 1;
            let last = entry.waiters == 0;
            if last {
                watched.remove(&self.channel);
            }
            last
        });
    }
}

/// Listens until the backend is gone.
async fn listen(mut watched: watch::Receiver<Watched>, connector: Connector, runtime: Runtime) {
    let mut is_reconnect = false;
    loop {
        if watched.wait_for(|watched| !watched.is_empty()).await.is_err() {
            return;
        }

        let channels = watched.borrow_and_update().keys().cloned().collect();
        let listening = listen_once(&mut watched, &connector, channels, is_reconnect);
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
    watched: &mut watch::Receiver<Watched>,
    connector: &Connector,
    mut channels: BTreeSet<String>,
    is_reconnect: bool,
) -> Result<()> {
    let first: Vec<_> = channels.iter().cloned().collect();
    let subscribing = connector.listen(&first, is_reconnect.then_some(&|_| {})).boxed();
    let backend_dropped = until_closed(watched.clone()).boxed();
    let Either::Left((subscribed, _)) = select(subscribing, backend_dropped).await else {
        return Ok(());
    };
    let (connection, mut messages, _moved) = subscribed?;

    // Events before the subscription were missed, so the waiters retry now.
    notify_waiters(watched, &first);

    loop {
        let message = match select(pin!(messages.recv()), pin!(watched.changed())).await {
            Either::Left((Some(message), _)) => Some(message),
            Either::Right((Ok(()), _)) => None,
            Either::Left((None, _)) | Either::Right((Err(_), _)) => return Ok(()),
        };
        if let Some(message) = message {
            notify_waiters(watched, freed(&message).as_slice());
            continue;
        }

        let now: BTreeSet<_> = watched.borrow_and_update().keys().cloned().collect();
        let new: Vec<_> = now.difference(&channels).cloned().collect();
        let old: Vec<_> = channels.difference(&now).cloned().collect();
        if !new.is_empty() {
            connection.commands.subscribe(&new).await.map_err(error::connecting)?;
            notify_waiters(watched, &new);
        }
        if !old.is_empty() {
            connection.commands.unsubscribe(&old).await.map_err(error::connecting)?;
        }
        channels = now;
    }
}

async fn until_closed(mut watched: watch::Receiver<Watched>) {
    while watched.changed().await.is_ok() {}
}

/// The channel of the key that was freed, if one was.
fn freed(message: &Msg) -> Option<String> {
    let frees = FREEING_EVENTS.contains(&message.get_payload_bytes());
    frees.then(|| message.get_channel_name().to_owned())
}

fn notify_waiters(watched: &watch::Receiver<Watched>, channels: &[String]) {
    let watched = watched.borrow();
    channels
        .iter()
        .filter_map(|channel| watched.get(channel))
        .for_each(|entry| entry.freed.notify_one());
}
