//! Asks Sentinels where the primary is.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use async_trait::async_trait;
use futures::{StreamExt as _, stream::FuturesUnordered};
use leasehold::{Effect, Error, Result, Timestamp, timeout_at};
use redis::{ConnectionAddr, Value, aio::MultiplexedConnection};

use crate::{
    config::AddressMap,
    connection::{Address, Connection, Dialer},
    error::{unavailable, unexpected_reply},
    info::ServerInfo,
    node::Resolver,
    recovery::{Majority, Setup},
};

/// For how long the result of a search serves all connections of a backend. In an outage each of
/// them tries to connect many times a second.
const SHARED_FOR: Duration = Duration::from_millis(400);

/// The Sentinels that watch a primary and its replicas, and choose the next primary.
pub(super) struct Sentinels {
    dialer: Arc<Dialer>,
    address_map: AddressMap,
    at: Vec<ConnectionAddr>,
    /// Their name for the primary.
    name: String,
    known: Mutex<Known>,
    /// Locked during a search.
    searching: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Known {
    /// When the last search ended, and whether it found the primary.
    search: Option<(Timestamp, Result<()>)>,
    /// The number of the latest failover that a Sentinel has reported.
    failover: u64,
    /// The primary that a majority has named last, and when they were asked.
    vouched: Option<(ConnectionAddr, Timestamp)>,
    /// The `down-after-milliseconds` in the last answer.
    down_after: Option<Duration>,
    /// The epoch mark of the primary that was connected last.
    primary: Option<String>,
}

#[async_trait]
impl Resolver for Sentinels {
    /// If no Sentinel answers, the last address may still be right. `verify` checks that.
    async fn resolve(&self, address: &Address) -> Result<()> {
        let Dialer { runtime, connection_timeout, response_timeout, .. } = &*self.dialer;
        // The executor of another search may hang.
        let until = runtime.now() + *connection_timeout + *response_timeout * 2;
        let _turn = timeout_at(runtime.clock(), until, self.searching.lock()).await;
        let ended = self.known().search.as_ref().map(|(ended, _)| *ended);
        if ended.is_none_or(|ended| runtime.now().since(ended) >= SHARED_FOR) {
            let found = self.search().await.map(|primary| address.set(primary));
            self.known().search = Some((runtime.now(), found));
        }
        let known = self.known();
        match &known.search {
            Some((_, Err(error))) if known.primary.is_none() => Err(error.clone()),
            _ => Ok(()),
        }
    }

    async fn verify(&self, _socket: &mut MultiplexedConnection, info: &ServerInfo) -> Result<()> {
        let (mut known, mark) = (self.known(), Some(info.mark().unwrap_or_default()));
        if let Some((_, Err(error))) = &known.search
            && known.primary != mark
        {
            return Err(error.clone());
        }
        if info.is_replica() {
            return Err(unavailable(
                "the Sentinels name a server that is still a replica: it is about to take over",
            ));
        }
        known.primary = mark;
        Ok(())
    }

    /// After a planned failover, the old primary accepts writes for some seconds more.
    async fn watch(&self, address: &Address, _connection: &Connection) {
        // If no Sentinel answers, the current primary stays in use.
        let _unchanged = self.resolve(address).await;
    }

    fn failover_timeout(&self) -> Option<Duration> {
        self.known().down_after
    }
}

#[async_trait]
impl Majority for Sentinels {
    fn setup(&self) -> Setup {
        Setup::Sentinels
    }

    async fn vouch_for(&self, primary: &ConnectionAddr, address: &Address) -> Option<Timestamp> {
        self.resolve(address).await.ok()?;
        self.known().vouched.as_ref().filter(|(named, _)| named == primary).map(|(_, asked)| *asked)
    }
}

impl Sentinels {
    pub(super) fn new(
        dialer: &Arc<Dialer>,
        address_map: &AddressMap,
        at: Vec<ConnectionAddr>,
        name: String,
    ) -> Self {
        let (dialer, address_map) = (Arc::clone(dialer), address_map.clone());
        Self { dialer, address_map, at, name, known: Mutex::default(), searching: <_>::default() }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks all Sentinels at once, and waits for a majority. The answer with the latest failover
    /// counts.
    async fn search(&self) -> Result<ConnectionAddr> {
        let asked = self.dialer.runtime.now();
        let mut asking: FuturesUnordered<_> = self.at.iter().map(|at| self.ask(at)).collect();
        let (mut answers, mut newest, mut failed) = (0, None::<(u64, ConnectionAddr)>, None);
        while let Some(answer) = asking.next().await {
            match answer {
                Ok(answer) => {
                    answers += 1;
                    if newest.as_ref().is_none_or(|(failover, _)| answer.0 > *failover) {
                        newest = Some(answer);
                    }
                }
                // An error that lasts says what to change, whichever Sentinel is down.
                Err(error) if failed.as_ref().is_none_or(Error::is_retryable) => {
                    failed = Some(error);
                }
                Err(_) => {}
            }
            if answers * 2 > self.at.len() {
                break;
            }
        }
        // A minority may be cut off together with the old primary. It counts only if it knows of
        // the latest failover.
        let (enough, mut known) = (answers * 2 > self.at.len(), self.known());
        if let Some((failover, address)) = newest.filter(|(it, _)| enough || *it >= known.failover)
        {
            if enough {
                known.vouched = Some((address.clone(), asked));
            }
            known.failover = failover.max(known.failover);
            return Ok(address);
        }
        let error = failed.unwrap_or_else(|| unavailable("too few answer"));
        let context = format!("can't ask the Sentinels for the primary `{}`", self.name);
        let error = error.with_effect(Effect::None).with_context(context);
        tracing::debug!(%error, "no Sentinel says where the primary is");
        Err(error)
    }

    /// The number of the last failover, and the primary's address after it.
    async fn ask(&self, at: &ConnectionAddr) -> Result<(u64, ConnectionAddr)> {
        let commands = ["MASTER", "GET-MASTER-ADDR-BY-NAME"].map(|what| {
            let mut command = redis::cmd("SENTINEL");
            command.arg(what).arg(&self.name);
            command
        });
        let answers = self.dialer.ask_sentinel(at, &commands).await?;
        let [fields, address] = answers.as_slice() else {
            return Err(unexpected_reply(&Value::Nil));
        };
        let known = redis::from_redis_value_ref::<HashMap<String, String>>(fields);
        let number = |name| known.as_ref().ok()?.get(name)?.parse().ok();
        let failover = number("config-epoch");
        self.known().down_after = number("down-after-milliseconds").map(Duration::from_millis);
        // During a failover, the first answer already has the new number, but still the old
        // address. So the address is read from the second answer.
        let address = redis::from_redis_value_ref::<(String, u16)>(address).ok();
        let (failover, (host, port)) =
            failover.zip(address).ok_or_else(|| unexpected_reply(fields))?;
        Ok((failover, self.address_map.announced(at, &host, port)))
    }
}
