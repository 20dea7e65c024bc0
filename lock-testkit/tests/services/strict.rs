//! Tests the checks that `Harness::lenient` turns off, on buggy services, and on correct ones that
//! look similar.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use leasehold::{Config, Election, Guard, Job, Locker, Mode};
#[cfg(feature = "redis")]
use leasehold_testkit::harness::SimRedis;
use leasehold_testkit::harness::{Case, Finding, Harness, Node, Scenario, Sim, SimStore, Subject};
use tokio::time::sleep;

use crate::{TTL, assert_caught, check_unique};

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);

struct Service {
    locker: Locker,
    store: SimStore<()>,
    election: Election,
    guards: Mutex<BTreeMap<u8, Guard>>,
}

impl Service {
    async fn work(&self) -> Option<()> {
        self.store.try_access("write", |()| ()).await.ok()
    }

    async fn lock(&self, key: &str, mode: Mode) -> Option<Guard> {
        self.locker.lock(key).mode(mode).keep_alive().await.ok()
    }
}

/// Returns a harness that passes each request, a number from 0 to 3, to `call`.
fn harness<F>(
    call: impl Fn(Arc<Service>, u8) -> F + Send + Sync + 'static,
) -> Harness<impl Subject<Op = u8>>
where
    F: Future<Output = Option<()>> + Send + 'static,
{
    let start = |node: Node, store| async move {
        let locker = node.locker_with(Config::default());
        Service { election: locker.election("leader"), locker, store, guards: Mutex::default() }
    };
    let call = move |service, request| futures::FutureExt::boxed(call(service, request));
    Harness::new(Scenario::new(|| (), start, 0..4_u8, call)).ttl(TTL).points(&["write"]).unfenced()
}

fn case(plan: &str, programs: &[&[u8]]) -> Case<u8> {
    let programs = programs.iter().map(|program| program.to_vec()).collect();
    Case { seed: 0, plan: plan.parse().unwrap(), choices: None, programs }
}

async fn reads_twice_or_writes(service: Arc<Service>, request: u8) -> Option<()> {
    let mode = if request < 2 { Mode::READ } else { Mode::Exclusive };
    let _outer = service.lock("prices", mode).await?;
    service.work().await?;
    sleep(TTL / 15).await;

    if mode == Mode::READ {
        let _inner = service.lock("prices", mode).await?;
    }
    Some(())
}

#[test]
fn recursive_read_lock_behind_a_writer_is_a_deadlock() {
    let expected = ["deadlock", r#"holds "prices" and waits for "prices""#, "waits to write"];
    assert_caught(&harness(reads_twice_or_writes), &expected);

    // Try several seeds, because there is no cycle if the reader gets its response before the
    // writer.
    let plan = "start all clients at 3s; start client 2 at 4s";
    let deadlocks = |harness: Harness<_>| {
        (0..20).any(|seed| {
            let result = harness.run(&Case { seed, ..case(plan, &[&[0], &[2]]) });
            matches!(result.run.finding(), Some(Finding::Deadlock { .. }))
        })
    };

    assert!(!deadlocks(harness(reads_twice_or_writes).lenient()));
    #[cfg(feature = "redis")]
    assert!(deadlocks(harness(reads_twice_or_writes).on_redis(SimRedis::one_server())));
}

#[test]
fn readers_of_two_keys_in_either_order_deadlock_behind_writers() {
    let harness = harness(|service, request| async move {
        let [first, second] = if request % 2 == 0 { ["a", "b"] } else { ["b", "a"] };
        if request < 2 {
            let _first = service.lock(first, Mode::READ).await?;
            sleep(TTL / 30).await;
            service.lock(second, Mode::READ).await.map(drop)
        } else {
            sleep(TTL / 60).await;
            service.lock(first, Mode::Exclusive).await.map(drop)
        }
    });

    let failure = harness.clients(4).faults(0).hunt(0, 100).failure.unwrap();
    let finding = failure.ran.run.finding();
    assert!(
        matches!(finding, Some(Finding::Deadlock { cycle, .. }) if cycle.len() == 4),
        "{failure}"
    );
}

#[test]
fn waiting_for_a_slow_reader_is_not_a_deadlock() {
    let slow = harness(|service, request| async move {
        let mode = if request < 2 { Mode::READ } else { Mode::Exclusive };
        let _guard = service.lock("prices", mode).await?;
        sleep(TTL / 2).await;
        service.work().await
    });

    slow.faults(0).check(20);
}

async fn keeps_its_guard_in_a_map(service: Arc<Service>, request: u8) -> Option<()> {
    let guard = service.lock("export", Mode::Exclusive).await?;
    service.guards.lock().unwrap().insert(request, guard);
    let outcome = service.work().await;
    service.guards.lock().unwrap().remove(&request);
    outcome
}

#[test]
fn guard_left_by_a_cancelled_request_is_a_leak() {
    let leaky = || harness(keeps_its_guard_in_a_map);

    assert_caught(&leaky(), &["leak: client", r#"holds "export""#, "was cancelled"]);

    leaky().without_cancellations().check(10);

    let plan = "start all clients at 3s; delay reply of write by 2s; cancel ask after 1s";
    let cancelled = case(plan, &[&[0]]);
    assert_eq!(leaky().lenient().run(&cancelled).run.findings, []);
    #[cfg(feature = "redis")]
    assert_eq!(
        leaky().on_redis(SimRedis::one_server()).run(&cancelled).run.findings,
        [Finding::Leak { client: 1, key: "export".to_owned() }]
    );
}

#[test]
fn guard_left_by_an_early_return_is_a_leak() {
    let leaky = harness(|service, request| async move {
        let guard = service.lock("export", Mode::READ).await?;
        service.guards.lock().unwrap().insert(request, guard);
        service.work().await?;
        service.guards.lock().unwrap().remove(&request).map(drop)
    });

    assert_caught(&leaky.without_cancellations(), &["leak: client", "lose re"]);
}

#[test]
fn leaders_sessions_and_spawned_tasks_are_not_leaks() {
    let correct = harness(|service, request| async move {
        match request {
            0 => drop(service.election.claim().await),
            1 => {
                let session = service.lock("session", Mode::Exclusive).await?;
                service.guards.lock().unwrap().insert(0, session);
            }
            2 => drop(service.guards.lock().unwrap().remove(&0)),
            _ => {
                let guard = service.lock("mail", Mode::Exclusive).await?;
                tokio::spawn(async move {
                    sleep(TTL * 2).await;
                    drop(guard);
                });
            }
        }
        service.work().await
    });

    for request in 0..4 {
        let cancelled = case("delay reply of write by 2s; cancel ask after 1s", &[&[request]]);
        assert_eq!(correct.run(&cancelled).run.findings, [], "{request}");
    }

    correct.check(3);
}

/// A service whose job numbers its reports, while each request just sleeps for `request_time`. If
/// `caches` is true, a host keeps using the number from its first run, which is a bug.
fn reports(
    period: Duration,
    request_time: Duration,
    caches: bool,
) -> Harness<impl Subject<Op = u8>> {
    let start = move |node: Node, store: SimStore<Vec<u32>>| async move {
        let job = node.locker_with(Config::default()).job("report", period);
        tokio::spawn(async move {
            let cache = std::sync::OnceLock::new();
            job.run(async |_lease, _start| {
                let next =
                    store.access("read", |numbers| numbers.last().map_or(0, |last| last + 1)).await;
                let number = if caches { *cache.get_or_init(|| next) } else { next };
                store.try_access("write", move |numbers| numbers.push(number)).await
            })
            .await
        });
    };
    let request = move |_, _| async move {
        sleep(request_time).await;
        Some(())
    };

    let scenario =
        Scenario::new(Vec::new, start, 0..1_u8, request).holds(|end| check_unique(end.store));
    Harness::new(scenario).ttl(TTL).unfenced().clients(2).operations(1)
}

#[test]
fn hourly_job_extends_the_run() {
    let result = reports(HOUR, HOUR * 2, false).clients(1).run(&case("nothing", &[&[0; 3]]));
    assert_eq!(result.run.findings, []);

    reports(HOUR, HOUR + MINUTE, false).check(1);
}

#[test]
fn a_job_extends_the_fault_phase_to_the_second_period() {
    let case = case("lose reply of write 2", &[&[0]]);
    let hourly = || reports(HOUR, HOUR + MINUTE, false).clients(1);

    assert_eq!(hourly().lenient().run(&case).run.missed.len(), 1);
    assert_eq!(hourly().run(&case).run.missed, []);
}

#[test]
fn a_request_that_hangs_beside_a_job_is_still_found() {
    let hanging = || reports(HOUR, HOUR * 1_000, false).clients(1);
    let limited = hanging().simulation(Sim::new(0).ttl(TTL).phases(MINUTE, MINUTE));

    for (harness, end) in [(hanging(), "of 18000s"), (limited, "of 120s")] {
        let finding = harness.run(&case("nothing", &[&[0]])).run.findings[0].to_string();
        assert!(finding.contains(end) && finding.contains("`Sim::phases`"), "{finding}");
    }
}

#[test]
fn a_job_that_never_reaches_its_second_period_is_a_gap() {
    let gaps = reports(HOUR, MINUTE, false).hunt(0, 5).gaps;
    let gap = r#"the job "report" never reached its second period: shorten its period of 3600s"#;
    assert!(matches!(&gaps[..], [only] if only.starts_with(gap)), "{gaps:?}");

    reports(HOUR, MINUTE, false).lenient().check(5);

    assert_caught(&reports(MINUTE, MINUTE * 2, true), &["done twice"]);

    #[cfg(feature = "redis")]
    {
        let brief = reports(HOUR, TTL / 10, false).faults(0);
        assert_eq!(brief.on_redis(SimRedis::one_server()).hunt(0, 1).gaps, gaps);
    }
}

#[test]
fn a_job_that_still_waits_for_its_first_period_is_a_gap() {
    let waiting = harness(|service, _| async move {
        let start = std::time::UNIX_EPOCH + HOUR * 1_000;
        let job =
            service.locker.job("report", HOUR).calendar(move |now| (now < start).then_some(start));
        tokio::spawn(job.run(async |_, _| anyhow::Ok(())));

        let _guard = service.lock("order", Mode::Exclusive).await?;
        service.work().await
    });

    let gaps = waiting.faults(0).hunt(0, 1).gaps;
    assert!(matches!(&gaps[..], [only] if only.contains("its second period")), "{gaps:?}");
}

/// The gaps of a service that spawns these jobs and ignores their results. Their work fails in
/// every second period.
fn gaps_with_jobs(strict: bool, jobs: fn(&Locker) -> Vec<Job>) -> Vec<String> {
    let harness = harness(move |service, _| async move {
        for job in jobs(&service.locker) {
            tokio::spawn(job.run(async |_, start| {
                let periods =
                    start.duration_since(std::time::UNIX_EPOCH).unwrap().as_secs() / TTL.as_secs();
                if periods.is_multiple_of(2) { Ok(()) } else { Err("out of paper") }
            }));
        }
        sleep(TTL * 2).await;

        let _guard = service.lock("order", Mode::Exclusive).await?;
        service.work().await
    });

    let harness = if strict { harness } else { harness.lenient() };
    let result = harness.faults(0).hunt(0, 1);
    assert!(result.failure.is_none());
    result.gaps
}

#[test]
fn a_job_that_is_rejected_and_never_runs_is_a_gap() {
    let assert_gap = |jobs, name: &str, cause: &str| {
        let gaps = gaps_with_jobs(true, jobs);
        let expected = format!("{name} was rejected and never ran: invalid {cause}");
        assert!(matches!(&gaps[..], [only] if only.contains(&expected)), "{gaps:?}");
        assert_eq!(gaps_with_jobs(false, jobs), [""; 0]);
    };

    let report = r#"the job "report""#;
    assert_gap(|locker| vec![locker.job("report", TTL).offset(HOUR * 3)], report, "offset");
    assert_gap(|locker| vec![locker.job("report", TTL / 100)], report, "period");
    assert_gap(|locker| vec![locker.job("report", TTL).calendar(Some)], report, "calendar");
    assert_gap(|locker| vec![locker.job("", TTL)], "a job", "key");
}

/// The job's work sometimes fails, and another job of the same name is rejected.
#[test]
fn job_that_runs_is_not_a_gap_despite_errors() {
    let jobs = |locker: &Locker| vec![locker.job("report", TTL / 100), locker.job("report", TTL)];
    assert_eq!(gaps_with_jobs(true, jobs), [""; 0]);
}

#[test]
fn gap_blames_the_calendar_rather_than_the_period() {
    let gaps = gaps_with_jobs(true, |locker| {
        let midnights = (0..).map(|day| std::time::UNIX_EPOCH + HOUR * 24 * day);
        let nightly = move |after| midnights.clone().find(|start| *start > after);
        vec![locker.job("report", TTL).calendar(nightly)]
    });

    let advice = "shorten the 86400s between the starts of its calendar";
    assert!(matches!(&gaps[..], [only] if only.contains(advice)), "{gaps:?}");
}

#[test]
fn report_lists_simultaneous_responses_in_trace_order() {
    let start = |node: Node, _: SimStore<()>| async move { node.locker() };
    let scenario = Scenario::new(
        || (),
        start,
        0..1,
        |locker, _| async move { locker.acquire("room").await.ok()?.finish().await.ok() },
    );
    let scenario = scenario.holds(|end| match end.outputs().count() {
        0 | 1 => Ok(()),
        _ => Err("booked twice".to_owned()),
    });
    let failure = Harness::new(scenario).operations(1).faults(0).hunt(0, 1).failure.unwrap();

    let report = failure.to_string();
    let are_grants = |is_response: fn(&&str) -> bool| -> Vec<bool> {
        report.lines().filter(is_response).map(|line| line.contains("granted")).collect()
    };

    let summary = are_grants(|line| line.contains("0ns to client"));
    assert_eq!(summary, [true, false, true, false], "{report}");
    assert_eq!(
        summary,
        are_grants(|line| line.contains("is granted") || line.contains("receives the response"))
    );
}
