//! Tests the backend's metrics for reconnects, quarantines, queues and handoffs.

#![cfg(feature = "metrics")]
#![allow(
    clippy::unwrap_used,
    clippy::future_not_send,
    reason = "helpers of tests panic, and the recorder is thread-local"
)]

use std::{collections::BTreeMap, time::Duration};

use futures::FutureExt as _;
use leasehold::{LockBackend, Locker, observe, wrap::QuorumBackend};
use leasehold_redis::RedisBackend;
use leasehold_test_servers::Log;
use metrics_util::debugging::{DebugValue, DebuggingRecorder, Snapshotter};

use crate::support::{
    self, RedisServer, defaults, eventually, exclusive, expect_granted, without_recovery,
    without_recovery_at,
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
                let is_declared = values.is_empty() || values.contains(&label.value());
                assert!(label.key() == *declared && is_declared, "{key}");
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
    let config = RedisBackend::builder(server.url()).lanes(4);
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
    let quarantined = RedisBackend::builder(server.url()).full_quarantine();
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

/// The connection stays up and no request fails, so no other counter shows these outages.
#[tokio::test]
async fn waits_count_failed_attempts_while_the_server_grants_nothing() {
    let outages: [[&[&str]; 2]; 3] = [
        [&["CONFIG", "SET", "maxmemory", "1"], &["CONFIG", "SET", "maxmemory", "0"]],
        [&["REPLICAOF", "127.0.0.1", "1"], &["REPLICAOF", "NO", "ONE"]],
        [
            &["CONFIG", "SET", "min-replicas-to-write", "1"],
            &["CONFIG", "SET", "min-replicas-to-write", "0"],
        ],
    ];
    for [begin, end] in outages {
        let recorder = DebuggingRecorder::new();
        let _recording = metrics::set_default_local_recorder(&recorder);
        let mut recorded = Recorded::new(&recorder);
        let mut attempts = || recorded.count("leasehold_failed_attempts_total");

        let server = RedisServer::start();
        let backend = defaults(server.url()).runtime(support::runtime()).connect().await.unwrap();
        let locker = Locker::new(backend);
        server.command(begin);

        let waits = [
            locker.lock("one").wait_forever().map(drop).boxed(),
            locker.lock_all(["a", "b"]).wait_forever().map(drop).boxed(),
        ];
        for wait in waits {
            let before = attempts();
            let waiting = tokio::spawn(wait);
            eventually("the attempts are counted", async || attempts() > before + 3).await;
            waiting.abort();
            assert!(waiting.await.unwrap_err().is_cancelled());
        }

        let before = attempts();
        let campaign = tokio::spawn(locker.election("leader").campaign());
        eventually("the campaign is counted", async || attempts() > before + 3).await;

        server.command(end);
        let _leadership = campaign.await.unwrap().unwrap();
        assert_eq!(recorded.count("leasehold_acquisitions_total failed"), 0, "{begin:?}");
        assert!(recorded.count("leasehold_server_faults_total rejection") > 0, "{begin:?}");
    }
}

/// The server accepts connections, so the backend keeps waiting for its responses.
#[tokio::test]
async fn paused_writes_count_as_failed_attempts() {
    let recorder = DebuggingRecorder::new();
    let _recording = metrics::set_default_local_recorder(&recorder);
    let mut recorded = Recorded::new(&recorder);

    let server = RedisServer::start();
    let config = RedisBackend::builder(server.url()).runtime(support::runtime());
    let backend = config.connect().await.unwrap();
    server.command(&["CLIENT", "PAUSE", "600000", "WRITE"]);

    let campaign = tokio::spawn(Locker::new(backend).election("leader").campaign());
    let mut attempts = || recorded.count("leasehold_failed_attempts_total");
    eventually("the stall is counted", async || attempts() > 0).await;
    let mut faults = || recorded.count("leasehold_server_faults_total stall");
    assert_eq!(faults(), 0, "a short stall is no outage");
    eventually("the long stall is counted", async || faults() > 0).await;

    server.command(&["CLIENT", "UNPAUSE"]);
    let _leadership = campaign.await.unwrap().unwrap();
}

#[tokio::test]
async fn quorum_reports_a_server_that_is_down_from_the_start() {
    let recorder = DebuggingRecorder::new();
    let _recording = metrics::set_default_local_recorder(&recorder);
    let mut recorded = Recorded::new(&recorder);
    let log = Log::start();

    let mut servers = [(); 3].map(|()| RedisServer::start());
    servers[1].kill();
    let connectors = servers.iter().map(|server| {
        let url = server.url();
        move || without_recovery_at(url.clone()).runtime(support::runtime()).connect()
    });
    let locker = Locker::new(QuorumBackend::connect(connectors).await.unwrap());

    let name = |outcome| format!("leasehold_reconnects_total commands {outcome}");
    eventually("each attempt is counted", async || recorded.count(&name("failed")) >= 3).await;
    let warnings: Vec<_> = log.lines().into_iter().filter(|line| line.contains("WARN")).collect();
    let [warning] = &warnings[..] else { panic!("{warnings:#?}") };
    assert!(warning.starts_with("WARN a server of the quorum can't be used node=2"), "{warning}");

    servers[1].start_again();
    eventually("the server joins", async || recorded.count(&name("connected")) == 1).await;
    assert_eq!(log.count("INFO a server of the quorum has joined node=2"), 1);
    locker.acquire("k").await.unwrap().finish().await.unwrap();
}
