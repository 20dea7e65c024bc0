//! A service that uses leases in many ways, and notes which guards it has at each access.
#![expect(clippy::disallowed_methods, reason = "users take their time from tokio")]

use std::{
    convert::Infallible,
    sync::{Arc, Mutex},
    time::Duration,
};

use leasehold::{Config, Handover, Lease, Locker};
use leasehold_testkit::harness::{
    Failure, FaultPlan, Finding, Harness, Kinds, Node, Scenario, SimStore,
};
use proptest::sample::select;
use tokio::time::sleep;

use crate::harness::log_service::TTL;

/// What a request does. Its accesses have names of their own.
#[derive(Clone, Copy, Debug)]
pub(super) enum Op {
    Renewed,
    Expired,
    Nested,
    Released,
    Revoked,
    Several,
    OwnTask,
    MovedGuard,
    Job,
    Relay,
}

const OPS: [Op; 10] = {
    use Op::*;
    [Renewed, Expired, Nested, Released, Revoked, Several, OwnTask, MovedGuard, Job, Relay]
};

/// The access of a task that acquires nothing itself, so that it may borrow further leases.
pub(super) const BORROWER: &str = "moved";

/// An access, as the service knows it.
#[derive(Clone, Debug)]
pub(super) struct Note {
    pub(super) client: u32,
    pub(super) name: &'static str,
    /// The key and the token of each guard of its code.
    pub(super) guards: Vec<(String, u64)>,
    /// Those that were valid when the store executed it.
    pub(super) valid: Vec<(String, u64)>,
}

#[derive(Debug, Default)]
pub(super) struct Notes {
    pub(super) started: Vec<Note>,
    pub(super) executed: Vec<Note>,
    /// The leases that wait for a `resume`.
    detached: Vec<Handover>,
}

#[derive(Clone)]
struct Service {
    client: u32,
    locker: Locker,
    /// Counts the writes, so that its value identifies one in a report.
    writes: SimStore<u32>,
    notes: Arc<Mutex<Notes>>,
}

impl Service {
    /// Makes an access, which writes unless it is a `poll`.
    async fn access(&self, name: &'static str, leases: &[&Lease]) {
        let identify = |lease: &Lease| (lease.key().to_string(), lease.token().get());
        let leases: Vec<_> = leases.iter().map(|lease| Lease::clone(lease)).collect();
        let guards = leases.iter().map(identify).collect();
        let note = Note { client: self.client, name, guards, valid: Vec::new() };
        self.notes.lock().unwrap().started.push(note.clone());

        let notes = Arc::clone(&self.notes);
        let execute = move |writes: &mut u32| {
            *writes += u32::from(name != "poll");
            let valid = leases.iter().filter(|lease| lease.is_valid()).map(identify).collect();
            notes.lock().unwrap().executed.push(Note { valid, ..note });
        };
        self.writes.access(name, execute).await;
    }

    async fn lead(self, key: &str) -> leasehold::Result<()> {
        let term = async |lease: Lease| {
            loop {
                self.access("write", &[&lease]).await;
                for _ in 0..4 {
                    sleep(TTL / 5).await;
                    self.access("poll", &[&lease]).await;
                }
            }
        };
        self.locker.election(key).run(term).await
    }

    async fn serve(self, op: Op) -> Option<()> {
        let locker = self.locker.clone();
        match op {
            Op::Renewed => {
                let guard = locker.lock("a").keep_alive().await.ok()?;
                sleep(TTL * 4 / 3).await;
                self.access("renewed", &[&guard]).await;
            }
            Op::Expired => {
                let guard = locker.lock("b").ttl(TTL / 6).await.ok()?;
                sleep(TTL / 3).await;
                self.access("expired", &[&guard]).await;
            }
            Op::Nested => {
                let outer = locker.acquire("c").await.ok()?;
                let inner = locker.acquire("d").await.ok()?;
                self.access("nested", &[&outer, &inner]).await;
                inner.finish().await.ok()?;
                self.access("outer", &[&outer]).await;
            }
            Op::Released => {
                locker.acquire("d").await.ok()?.finish().await.ok()?;
                self.access("released", &[]).await;
            }
            Op::Revoked => {
                let key = format!("g{}", self.client);
                let guard = locker.acquire(&*key).await.ok()?;
                let _revoked = locker.revoke(&*key).await.ok()?;
                sleep(TTL / 2).await;
                self.access("revoked", &[&guard]).await;
            }
            Op::Several => {
                let set = locker.lock_all(["c", "d"]).keep_alive().acquire().await.ok()?;
                sleep(TTL * 4 / 3).await;
                self.access("several", &[set.lease("c")?, set.lease("d")?]).await;
            }
            Op::OwnTask => {
                let _guard = locker.acquire("e").await.ok()?;
                let task = async move {
                    let guard = locker.acquire("f").await.ok()?;
                    self.access("task", &[&guard]).await;
                    Some(())
                };
                tokio::spawn(task).await.ok()??;
            }
            Op::MovedGuard => {
                let guard = locker.acquire("e").await.ok()?;
                tokio::spawn(async move { self.access(BORROWER, &[&guard]).await }).await.ok()?;
            }
            Op::Job => {
                let id = self.notes.lock().unwrap().started.len().to_string();
                let work = async |lease: Lease| {
                    self.access("job", &[&lease]).await;
                    Ok::<_, Infallible>(())
                };
                let _outcome = locker.job("job", TTL * 4).once(&id, work).await.ok()?;
            }
            Op::Relay => {
                let detached = self.notes.lock().unwrap().detached.pop();
                let request = detached.map_or_else(|| locker.lock("h"), |old| locker.resume(old));
                let guard = request.await.ok()?;
                self.access("relay", &[&guard]).await;

                let handover = guard.detach().await.ok()?;
                self.notes.lock().unwrap().detached.push(handover);
                sleep(Duration::from_secs(1)).await;
            }
        }
        Some(())
    }
}

fn plan(text: &str) -> FaultPlan {
    text.parse().unwrap()
}

/// Where a case runs, and whether it keeps its faults.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Setup {
    Healthy,
    Faulty,
    #[cfg(feature = "redis")]
    HealthyRedis,
}

/// Runs the generated case of a seed, and reports it as a failure.
pub(super) fn run(seed: u64, setup: Setup) -> (Failure<Op, ()>, Notes) {
    let notes = Arc::<Mutex<Notes>>::default();
    let shared = Arc::clone(&notes);
    let start = move |node: Node, writes| {
        let locker = node.locker_with(Config::default());
        let service = Service { client: node.number(), locker, writes, notes: Arc::clone(&shared) };
        async move {
            for key in ["leader:1", "leader:2"] {
                tokio::spawn(service.clone().lead(key));
            }
            service
        }
    };
    let serve = |service: Arc<Service>, op| Service::clone(&service).serve(op);
    let scenario = Scenario::new(u32::default, start, select(&OPS[..]), serve);
    let harness = Harness::new(scenario).ttl(TTL).clients(2).operations(5).kinds(Kinds::Survivable);
    let harness = match setup {
        Setup::Healthy | Setup::Faulty => harness,
        #[cfg(feature = "redis")]
        Setup::HealthyRedis => harness.on_redis(leasehold_testkit::harness::SimRedis::one_server()),
    };

    let has_faults = setup == Setup::Faulty;
    let mut case = harness.case(seed);
    if !has_faults {
        case.plan.faults.clear();
    }
    let extra = match seed % 4 {
        0 => "overlap ask 1 after 1s; overlap ask 3",
        1 if has_faults => "pause holder for 2 ttl while sending write 3",
        2 if has_faults => "crash holder for 10s before poll 3",
        3 if has_faults => "unconfirm holder before poll 2",
        _ => "nothing",
    };
    case.plan.faults.extend(plan(extra).faults);

    if seed.is_multiple_of(3) {
        // A handover between clients is rare by chance.
        case.programs.iter_mut().for_each(|program| program.insert(0, Op::Relay));
        case.plan.faults.extend(plan("delay request of ask 1 of client 2 by 5s").faults);
    }

    if seed % 16 == 8 {
        // Only the summary of a short run lists every access.
        case.programs = vec![vec![Op::Nested, Op::OwnTask]];
    }

    let mut ran = harness.run(&case);
    ran.run.findings.insert(0, Finding::Failed("wrong".to_owned()));
    let (before, after, command) = Default::default();
    let failure = Failure { first: case.clone(), case, ran, before, after, tried: 0, command };
    (failure, std::mem::take(&mut notes.lock().unwrap()))
}
