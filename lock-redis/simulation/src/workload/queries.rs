//! Queries keys that others hold, and logs each response that calls a held key free.

use std::time::Duration;

use super::Worker;
use crate::{
    client_log::{FreeResponse, Time},
    request::Query,
    rng::SeededRng,
};

const QUERY_INTERVAL: Duration = Duration::from_millis(100);

impl Worker {
    /// Queries random keys until the workload ends.
    pub(super) async fn run_observer(&self, mut rng: SeededRng) {
        while self.now() < self.until {
            let key = self.workload.pick_key(&mut rng);
            self.query(key, rng.pick(&[Query::Inspect, Query::Summary])).await;
            self.sleep(QUERY_INTERVAL + rng.duration_below(&[500])).await;
        }
    }

    pub(super) async fn query_until(&self, key: usize, query: Query, until: Time) {
        while self.now() < until.min(self.until) {
            self.query(key, query).await;
            self.sleep(QUERY_INTERVAL).await;
        }
    }

    async fn query(&self, key: usize, query: Query) {
        let name = self.key(key);
        let requested_at = self.now();
        let is_locked = match query {
            Query::Inspect => self.locker.inspect(&name).await.map(|state| state.is_locked()),
            Query::Summary => self.locker.is_locked(&name).await,
            Query::List => self.locker.list(&name).await.map(|listed| !listed.is_empty()),
        };
        if !matches!(is_locked, Ok(false)) {
            return;
        }

        let log = &mut *self.log.lock();
        for (index, guard) in &log.held {
            let acquisition = &log.acquisitions[*index];
            let was_held = acquisition.acquired.is_some_and(|held| held.at < requested_at);
            if acquisition.key == key && was_held && guard.is_valid() {
                log.free_responses.push(FreeResponse {
                    acquisition: *index,
                    requested_at,
                    responded_at: self.now(),
                });
            }
        }
    }
}
