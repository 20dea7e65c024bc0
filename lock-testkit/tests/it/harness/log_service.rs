//! A service with the settings of production that appends numbers to a log, each once.

use std::{sync::Arc, time::Duration};

use leasehold::{Config, Locker};
use leasehold_testkit::{
    harness::{Harness, Scenario, SimStore},
    sim::Node,
};
use proptest::strategy::Just;

/// The ttl of `Config::default()`.
pub(super) const TTL: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Log {
    numbers: Vec<usize>,
    newest_token: u64,
}

impl Log {
    pub(super) const fn len(&self) -> usize {
        self.numbers.len()
    }

    fn admits(&mut self, token: Option<u64>) -> Option<()> {
        self.newest_token = self.newest_token.max(token.unwrap_or(0));
        token.is_none_or(|token| token == self.newest_token).then_some(())
    }
}

#[derive(Clone)]
pub(super) struct Service {
    pub(super) node: Node,
    pub(super) locker: Locker,
    pub(super) log: SimStore<Log>,
}

impl Service {
    /// Appends the length of the log to it, behind a fence if there is a token.
    pub(super) async fn append(&self, token: Option<u64>) -> Option<()> {
        self.write("write", self.read(token).await?, token).await
    }

    pub(super) async fn read(&self, token: Option<u64>) -> Option<usize> {
        self.log.access("read", move |log| log.admits(token).map(|()| log.numbers.len())).await
    }

    pub(super) async fn write(&self, point: &str, number: usize, token: Option<u64>) -> Option<()> {
        self.log
            .access(point, move |log| log.admits(token).map(|()| log.numbers.push(number)))
            .await
    }

    /// So many accesses that don't matter.
    pub(super) async fn dummy_accesses(&self, point: &str, count: usize) {
        for _ in 0..count {
            self.log.access(point, |_| ()).await;
        }
    }
}

pub(super) type LogHarness = Harness<Scenario<Log, Service, (), ()>>;

pub(super) fn harness<F>(call: impl Fn(Service) -> F + Send + Sync + 'static) -> LogHarness
where
    F: Future<Output = Option<()>> + Send + 'static,
{
    harness_with_startup(drop, call)
}

/// As [`harness`], for a service that does something at its start.
pub(super) fn harness_with_startup<F>(
    begin: fn(Service),
    call: impl Fn(Service) -> F + Send + Sync + 'static,
) -> LogHarness
where
    F: Future<Output = Option<()>> + Send + 'static,
{
    let start = move |node: Node, log| async move {
        let service = Service { locker: node.locker_with(Config::default()), node, log };
        begin(service.clone());
        service
    };
    let call = move |service: Arc<Service>, ()| call((*service).clone());
    let scenario = Scenario::new(Log::default, start, Just(()), call).holds(|end| {
        let numbers = &end.store.numbers;
        let right = numbers.iter().copied().eq(0..numbers.len());
        if right { Ok(()) } else { Err(format!("twice: {numbers:?}")) }
    });
    Harness::new(scenario).ttl(TTL)
}

/// The report on a mistake that is found within 200 seeds, wherever the hunt begins.
#[track_caller]
#[expect(clippy::print_stdout, reason = "`--nocapture` shows what a user would read")]
pub(super) fn expect_report(harness: &LogHarness) -> String {
    let hunts = crate::searches::seeds(1).map(|hunt| harness.hunt(hunt * 1_000_000, 200));
    let reports = hunts.map(|hunted| {
        let report = hunted.failure.expect("the mistake is found").to_string();
        let (told, _) = report.split_once("what happened:").unwrap();
        println!("found with seed {} of 200: {told}", hunted.plans);
        report
    });
    reports.collect::<Vec<_>>().remove(0)
}

/// Checks 40 seeds, and 200 before a release.
#[track_caller]
pub(super) fn assert_passes(harness: &LogHarness) {
    harness.check(crate::searches::seeds(40).end);
}
