//! A worker that consumes a partitioned queue. Each client campaigns for every partition.
#![expect(clippy::disallowed_methods, reason = "users take their time from tokio")]

use std::{sync::Arc, time::Duration};

use leasehold::{Config, Election};
use leasehold_testkit::harness::{Case, Failure, Harness, Node, Scenario, SimStore};
use proptest::strategy::Strategy as _;
use tokio::time::sleep;

const PARTITIONS: usize = 3;
const POLL_INTERVAL: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    /// `commit` does not check the fencing token.
    UnfencedCommit,
    /// A consumer ends when it loses its lease.
    NoRestart,
    /// A consumer keeps its offset from one term to the next.
    StaleOffset,
}

#[derive(Debug, Default)]
pub(super) struct Partition {
    len: usize,
    consumed: Vec<usize>,
    token: u64,
}

impl Partition {
    /// Records `token`, and returns `None` if it is stale.
    fn admit(&mut self, token: u64) -> Option<&mut Self> {
        self.token = self.token.max(token);
        (token == self.token).then_some(self)
    }
}

type Queue = Vec<Partition>;

/// A request that adds an item to this partition, and waits until it has been consumed.
#[derive(Clone, Debug)]
pub(super) struct Submit(pub(super) usize);

struct Consumer {
    queue: SimStore<Queue>,
    partition: usize,
    bug: Option<Bug>,
    offset: Option<usize>,
}

impl Consumer {
    async fn run(mut self, election: Election) -> Option<()> {
        loop {
            let Ok(leadership) = election.campaign().await else {
                sleep(POLL_INTERVAL).await;
                continue;
            };

            if self.bug != Some(Bug::StaleOffset) {
                self.offset = None;
            }
            tokio::select! {
                biased;
                _ = leadership.lost() => {}
                _ = self.consume(leadership.token().get()) => {}
            }

            if self.bug == Some(Bug::NoRestart) {
                return None;
            }
        }
    }

    /// Consumes items until the store rejects `token`.
    async fn consume(&mut self, token: u64) -> Option<()> {
        loop {
            let offset = match self.offset {
                Some(offset) => offset,
                None => self.seek(token).await?,
            };
            self.offset = Some(offset);

            if offset < self.poll(token).await? {
                self.offset = None;
                self.commit(offset, token).await?;
                self.offset = Some(offset + 1);
            } else {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    async fn seek(&self, token: u64) -> Option<usize> {
        let index = self.partition;
        self.queue
            .access("seek", move |queue| Some(queue[index].admit(token)?.consumed.len()))
            .await
    }

    async fn poll(&self, token: u64) -> Option<usize> {
        let index = self.partition;
        self.queue.access("poll", move |queue| Some(queue[index].admit(token)?.len)).await
    }

    async fn commit(&self, item: usize, token: u64) -> Option<()> {
        let index = self.partition;
        let is_fenced = self.bug != Some(Bug::UnfencedCommit);
        let commit = move |queue: &mut Queue| {
            if is_fenced {
                queue[index].admit(token)?;
            }
            queue[index].consumed.push(item);
            Some(())
        };
        self.queue.access("commit", commit).await
    }
}

async fn submit(queue: Arc<SimStore<Queue>>, Submit(index): Submit) -> Option<()> {
    let enqueue = move |queue: &mut Queue| {
        queue[index].len += 1;
        queue[index].len - 1
    };
    let item = queue.access("enqueue", enqueue).await;

    while !queue.access("status", move |queue| queue[index].consumed.contains(&item)).await {
        sleep(POLL_INTERVAL).await;
    }
    Some(())
}

pub(super) type WorkerHarness = Harness<Scenario<Queue, SimStore<Queue>, Submit, ()>>;

pub(super) fn harness(bug: Option<Bug>) -> WorkerHarness {
    harness_with(PARTITIONS, bug)
}

/// A long run on four partitions. After many commits, one of a paused client arrives late.
pub(super) fn busy_failure() -> Failure<Submit, ()> {
    let plan = "pause holder for 2 ttl while sending commit 30; \
        delay request of ask 4 of client 2 by 3 ttl; delay request of ask 16 of client 3 by 6 ttl";
    let programs = (0..3).map(|client| (0..16).map(|item| Submit((client + item) % 4)).collect());
    let case =
        Case { seed: 0, plan: plan.parse().unwrap(), choices: None, programs: programs.collect() };

    let ran = harness_with(4, Some(Bug::UnfencedCommit)).run(&case);
    let (before, after, command) = Default::default();
    let failure = Failure { first: case.clone(), case, ran, before, after, tried: 0, command };
    assert!(failure.sentence().starts_with("consumed twice"), "{failure}");
    failure
}

fn harness_with(partitions: usize, bug: Option<Bug>) -> WorkerHarness {
    let start = move |node: Node, queue: SimStore<Queue>| async move {
        let locker = node.locker_with(Config::default());
        for partition in 0..partitions {
            let consumer = Consumer { queue: queue.clone(), partition, bug, offset: None };
            tokio::spawn(consumer.run(locker.election(format!("partition:{partition}"))));
        }
        queue
    };

    let empty = move || (0..partitions).map(|_| Partition::default()).collect::<Queue>();
    let requests = (0..partitions).prop_map(Submit);
    let scenario = Scenario::new(empty, start, requests, submit).holds(|end| {
        let has_duplicate =
            |partition: &&Partition| !partition.consumed.is_sorted_by(|one, next| one < next);
        let duplicate = end.store.iter().find(has_duplicate);
        duplicate.map_or(Ok(()), |partition| Err(format!("consumed twice: {partition:?}")))
    });
    Harness::new(scenario).ttl(Config::default().ttl().get())
}
