//! Tests the backend's metrics for reconnects, quarantines, queues and handoffs.

#![cfg(feature = "metrics")]
#![allow(
    clippy::unwrap_used,
    clippy::future_not_send,
    reason = "helpers of tests panic, and the recorder is thread-local"
)]

use std::{collections::BTreeMap, time::Duration};

use leasehold::{LockBackend, Locker, observe};
use metrics_util::debugging::{DebugValue, DebuggingRecorder, Snapshotter};

use crate::support::{
    self, RedisServer, defaults, eventually, exclusive, expect_granted, without_recovery,
};

/// The accumulated samples of this thread's recorder.
pub(crate) struct Recorded {
    snapshotter: Snapshotter,
    counters: BTreeMap<String, u64>,
    gauges: BTreeMap<String, f64>,
    pub(crate) histograms: BTreeMap<String, Vec<f64>>,
}

impl Recorded {
    pub(crate) fn new(recorder: &DebuggingRecorder) -> Self {
        Self {
            snapshotter: recorder.snapshotter(),
            counters: BTreeMap::new(),
            gauges: BTreeMap::new(),
            histograms: BTreeMap::new(),
        }
    }

    /// Adds the new samples, and asserts that each matches its declaration. Taking a snapshot
    /// resets all metrics, including gauges.
    pub(crate) fn refresh(&mut self) -> &mut Self {
        for (key, _, help, value) in self.snapshotter.snapshot().into_vec() {
            let key = key.key();
            let metric = observe::METRICS.iter().find(|metric| metric.name == key.name());
            let metric = metric.unwrap_or_else(|| panic!("{key} is not declared"));
            assert_eq!(help.as_deref(), Some(metric.help), "{key} is not described");
            for (label, (declared, values)) in key.labels().zip(metric.labels) {
                assert!(label.key() == *declared && values.contains(&label.value()), "{key}");
            }

            let parts = [key.name()].into_iter().chain(key.labels().map(metrics::Label::value));
            let name = parts.collect::<Vec<_>>().join(" ");
            match value {
                DebugValue::Counter(count) => *self.counters.entry(name).or_default() += count,
                DebugValue::Gauge(value) => {
                    self.gauges.insert(name, *value);
                }
                DebugValue::Histogram(values) => {
                    let samples = self.histograms.entry(name).or_default();
                    samples.extend(values.into_iter().map(|value| *value));
                }
            }
        }
        self
    }

    fn count(&mut self, name: &str) -> u64 {
        self.refresh().counters.get(name).copied().unwrap_or_default()
    }
}

#[tokio::test]
async fn reconnects_total_excludes_the_first_connection() {
    let recorder = DebuggingRecorder::new();
    let _recording = metrics::set_default_local_recorder(&recorder);
    observe::describe();

    let mut server = RedisServer::start();
    let backend = defaults(server.url()).runtime(support::runtime()).connect().await.unwrap();
    let locker = Locker::new(backend);
    drop(locker.acquire("k").await.unwrap());
    let name = |link, outcome| format!("leasehold_reconnects_total {link} {outcome}");

    eventually("the client subscribes", async || {
        !server.command(&["PUBSUB", "CHANNELS"]).list().is_empty()
    })
    .await;
    let mut recorded = Recorded::new(&recorder);
    assert_eq!(recorded.count(&name("commands", "connected")), 0);
    assert_eq!(recorded.count(&name("subscription", "connected")), 0);

    server.kill();
    eventually("a reconnect fails", async || {
        drop(locker.try_acquire("k").await);
        recorded.count(&name("commands", "failed")) > 0
    })
    .await;

    server.start_again();
    eventually("locks resume", async || locker.try_acquire("k").await.is_ok()).await;
    eventually("the client resubscribes", async || {
        recorded.count(&name("subscription", "connected")) > 0
    })
    .await;
    assert!(recorded.count(&name("commands", "connected")) >= 1, "{:?}", recorded.counters);
}

#[tokio::test]
async fn quarantine_is_counted_and_reports_its_remaining_time() {
    let recorder = DebuggingRecorder::new();
    let _recording = metrics::set_default_local_recorder(&recorder);
    observe::describe();

    let server = RedisServer::start();
    let config = leasehold_redis::RedisBackend::builder(server.url()).lanes(4);
    let config = config.max_ttl(Duration::from_secs(6)).quarantine_margin(Duration::ZERO);
    // `connect` does not wait out a quarantine of this length.
    let _idle = config.full_quarantine().runtime(support::runtime()).connect().await.unwrap();

    let mut recorded = Recorded::new(&recorder);
    assert_eq!(recorded.count("leasehold_quarantines_total"), 1);
    let remaining = recorded.gauges["leasehold_quarantine_seconds"];
    assert!((3.0..=6.2).contains(&remaining), "{remaining}");

    eventually("the gauge drops to zero without any request", async || {
        recorded.refresh().gauges["leasehold_quarantine_seconds"] == 0.0
    })
    .await;
}

/// Otherwise every restart would raise a contention alert, and an outage would raise no alert.
#[tokio::test]
async fn oom_and_quarantine_count_as_failures_not_contention() {
    let recorder = DebuggingRecorder::new();
    let _recording = metrics::set_default_local_recorder(&recorder);

    let server = RedisServer::start();
    let quarantined = leasehold_redis::RedisBackend::builder(server.url()).full_quarantine();
    let quarantined = quarantined.runtime(support::runtime()).connect().await.unwrap();
    let full = without_recovery(&server).runtime(support::runtime()).connect().await.unwrap();
    server.command(&["CONFIG", "SET", "maxmemory", "1"]);

    let mut recorded = Recorded::new(&recorder);
    for (count, backend) in [(2, full), (4, quarantined)] {
        let locker = Locker::new(backend);
        locker.try_acquire("k").await.unwrap_err();
        locker.lock("k").wait(Duration::from_millis(50)).await.unwrap_err();
        assert_eq!(recorded.count("leasehold_failures_total acquire unavailable"), count);
        assert_eq!(recorded.count("leasehold_acquisitions_total failed"), count);
        server.command(&["CONFIG", "SET", "maxmemory", "0"]);
    }

    let contended = recorded.counters.iter().filter(|(name, _)| name.contains("contention"));
    assert_eq!(contended.map(|(_, count)| count).sum::<u64>(), 0, "{:?}", recorded.counters);
}

#[tokio::test]
async fn handoff_records_queue_position_and_latency() {
    let recorder = DebuggingRecorder::new();
    let _recording = metrics::set_default_local_recorder(&recorder);
    observe::describe();

    let server = RedisServer::start();
    let backend = without_recovery(&server).runtime(support::runtime()).connect().await.unwrap();
    let locker = Locker::new(backend.clone());
    let holder = exclusive("k");
    expect_granted(&backend, &holder).await;

    let waiting = locker.lock("k").wait(Duration::from_secs(60)).acquire();
    let releasing = async {
        while locker.inspect("k").await.unwrap().waiters.is_empty() {}
        backend.release(holder.key(), holder.id()).await.unwrap();
    };
    let (guard, ()) = futures::join!(waiting, releasing);

    let mut recorded = Recorded::new(&recorder);
    assert_eq!(recorded.refresh().histograms["leasehold_queue_ahead"], [0.0]);
    let latency = &recorded.histograms["leasehold_handoff_seconds"];
    assert_eq!(latency.len(), 1);
    assert!((0.0..60.0).contains(&latency[0]), "{latency:?}");
    drop(guard.unwrap());
}
