//! Tests that oversized settings and inputs are clamped, or refused with a short message.

use std::{
    env, fmt,
    panic::{AssertUnwindSafe, catch_unwind},
    process::Command,
    str::FromStr,
    time::Duration,
};

use futures::FutureExt as _;
use leasehold::{LockBackend as _, timeout_at};
use leasehold_memory::MemoryBackend;
use leasehold_testkit::{
    __internal::on_virtual_time,
    harness::{Case, Choices, FaultPlan, Harness, Node, Scenario, Sim, SimReplay, Subject},
    history::{Call, History, HistoryBuilder, LeaseRequest, LeaseView, Outcome},
    proptest::strategy::Just,
    suite::{
        Action, Fixture, LeaseRef, Program, Running, ServerCheck, check_linearizable, run_case,
    },
};

/// Runs the test with this name in a child process, with 1 GB of memory and a minute of CPU time.
fn capped(name: &str, test: impl FnOnce()) {
    const IS_CHILD: &str = "TESTKIT_IS_CAPPED";
    if env::var_os(IS_CHILD).is_some() {
        return test();
    }

    let output = Command::new("sh")
        .args(["-c", r#"ulimit -c 0 && ulimit -v 1000000 && ulimit -t 60 && exec "$@""#, "sh"])
        .arg(env::current_exe().unwrap())
        .args(["--exact", &format!("size_limits::{name}")])
        .env(IS_CHILD, "1")
        .env("RUST_BACKTRACE", "0")
        .output()
        .unwrap();

    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text);
    assert!(text.contains("ok. 1 passed"), "{}: {text:.3000}", output.status);
}

#[track_caller]
fn assert_message(message: impl fmt::Display, expected: &str) {
    let message = message.to_string();
    assert!(message.len() < 1_000 && message.contains(expected), "{message:.1000}");
}

#[track_caller]
fn assert_refused<T: FromStr<Err: fmt::Display>>(text: &str, expected: &str) {
    assert_message(text.parse::<T>().err().expect("the text is refused"), expected);
}

#[track_caller]
fn assert_panics<T>(work: impl FnOnce() -> T, expected: &str) {
    let panic = catch_unwind(AssertUnwindSafe(work)).err().expect("the call panics");
    assert_message(panic.downcast_ref::<String>().map_or("", String::as_str), expected);
}

fn locking() -> Harness<impl Subject<Op = ()>> {
    let start = |node: Node, _store| async move { node.locker() };
    Harness::new(Scenario::new(
        || (),
        start,
        Just(()),
        |locker, ()| async move { locker.acquire("k").await.ok().map(drop) },
    ))
}

#[test]
fn harness_clamps_its_counts() {
    capped("harness_clamps_its_counts", || {
        let case = locking().clients(u32::MAX).operations(usize::MAX).faults(usize::MAX).case(1);

        let longest = case.programs.iter().map(Vec::len).max().unwrap();
        assert!((900..=1_000).contains(&longest), "{longest}");
        assert_eq!(case.plan.to_string().parse::<FaultPlan>().unwrap(), case.plan);

        assert_eq!(locking().faults(usize::MAX).hunt(0, 1).plans, 1);
    });
}

#[test]
fn harness_refuses_an_oversized_case() {
    capped("harness_refuses_an_oversized_case", || {
        let case = locking().case(0);

        let crowded = Case { programs: vec![vec![()]; 1_001], ..case.clone() };
        let expected = "number of programs: must be at most 1000, value=`1001`";
        assert_panics(|| locking().run(&crowded), expected);

        let faults = vec!["crash holder at 1s".parse().unwrap(); 10_001];
        let stormy = Case { plan: FaultPlan { faults }, ..case };
        let expected = "number of faults: must be at most 10000, value=`10001`";
        assert_panics(|| locking().run(&stormy), expected);
    });
}

#[test]
fn sim_refuses_times_out_of_bounds() {
    let sim = || Sim::new(0);
    assert_panics(|| sim().ttl(Duration::ZERO), "invalid ttl: must be at least 1ms, value=`0ns`");
    assert_panics(|| sim().ttl(Duration::MAX), "invalid ttl: must be at most");
    assert_panics(|| sim().latency(Duration::MAX), "latency: must be at most 3600s, value=");
    assert_panics(|| sim().clock_offset(Duration::MAX), "clock_offset: must be at most 31536000s");
    assert_panics(|| sim().quarantine(Duration::MAX), "quarantine: must be at most 31536000s");
}

#[test]
fn sim_runs_with_its_longest_times() {
    capped("sim_runs_with_its_longest_times", || {
        let year = Duration::from_hours(365 * 24);
        let sim = Sim::new(0).ttl(Duration::from_hours(30 * 24)).latency(Duration::from_hours(1));
        let sim = sim.clock_offset(year).quarantine(year).phases(Duration::MAX, Duration::MAX);
        let plan = "pause client 1 for 1000 ttl at 1s; step clock of server by 1000 ttl at 2s";

        let run = sim.plan(plan.parse().unwrap()).run(async |node| {
            let _guard = node.locker().acquire("k").await;
            node.runtime().sleep(Duration::from_secs(5)).await;
        });
        assert!(u128::from(run.ended_ns) <= (year * 20).as_nanos(), "{}", run.ended_ns);
    });
}

#[test]
fn plans_and_replay_lines_have_limits() {
    capped("plans_and_replay_lines_have_limits", || {
        let word = "x".repeat(2_000_000);
        assert_refused::<FaultPlan>(&word, "xxx… (2000000 bytes)`");
        assert_refused::<SimReplay>(&format!("seed 1 / nothing / {word}"), "… (2000000 bytes)`");

        let faults = "crash holder at 1s;".repeat(10_000);
        assert_eq!(faults.parse::<FaultPlan>().unwrap().faults.len(), 10_000);
        assert_refused::<FaultPlan>(&faults.repeat(2), "the end of the plan after 10000 faults");
        assert_refused::<FaultPlan>(&"+".repeat(30_000_000), "after 10000 words");

        let expected = "number of choices: must be at most 10000000, value=`10000001`";
        assert_refused::<Choices>("0x10000000,1", expected);
    });
}

#[test]
fn programs_have_limits() {
    capped("programs_have_limits", || {
        let cases = [
            (&*"x".repeat(2_000_000), "xxx… (2000000 bytes)`"),
            (&"|".repeat(1_000_000), "clients: must be at most 1000, value=`1000001`"),
            (&"look a;".repeat(10_001), "steps: must be at most 10000, value=`10001`"),
            ("release 1001", "client of a lease: must be at most 1000, value=`1001`"),
            ("link 1 1ms 1001 / look a", "loss: must be at most 1000, value=`1001`"),
            ("link 1 3600001ms 0 / look a", "delay: must be at most 3600s, value=`3600.001s`"),
            ("+3600001ms look a", "delay: must be at most 3600s"),
            ("wait a x 1ms 3600001ms", "timeout: must be at most 3600s"),
            ("look a cut 3600001ms", "cut: must be at most 3600s"),
            ("try a x 2592000001ms", "ttl or minimum hold: must be at most 2592000s"),
        ];
        for (text, expected) in cases {
            assert_refused::<Program>(text, expected);
        }
    });
}

#[tokio::test(start_paused = true)]
async fn oversized_program_is_not_run() {
    let check = ServerCheck::new(&[MemoryBackend::new()]).await.unwrap();
    let mut program: Program = "look a".parse().unwrap();
    program.clients[0][0].action = Action::Release(LeaseRef { client: 0, back: usize::MAX });

    assert_panics(|| check.run(&program).now_or_never(), "go back: must be at most 10000");
    let run = || on_virtual_time(&program, MemoryBackend::with_runtime);
    assert_panics(run, "go back: must be at most 10000");
}

#[test]
fn check_linearizable_starts_any_number_of_programs() {
    capped("check_linearizable_starts_any_number_of_programs", || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_time().start_paused(true).build().unwrap().block_on(async {
            let clients = [MemoryBackend::new()];
            let clock = clients[0].runtime().clock();
            let deadline = clock.now() + Duration::from_millis(1);
            let endless = check_linearizable(&clients, u64::MAX);
            assert!(timeout_at(clock, deadline, endless).await.is_none());
        });
    });
}

struct Patient;

impl Fixture for Patient {
    type Backend = MemoryBackend;

    async fn start(&self) -> Running<MemoryBackend> {
        let (backend, clock) = MemoryBackend::manual(7);
        Running::on_virtual_time(backend, clock).with_timeout(Duration::MAX)
    }
}

#[test]
fn suite_clamps_a_timeout_and_shortens_a_name() {
    capped("suite_clamps_a_timeout_and_shortens_a_name", || {
        for case in leasehold_testkit::suite::Case::all()
            .iter()
            .filter(|case| case.name().starts_with("g7_"))
        {
            run_case(&Patient, case.name());
        }

        let name = "x".repeat(2_000);
        assert_panics(|| run_case(&Patient, &name), "… (2000 bytes)");
        let running = Running::on_real_time(MemoryBackend::new());
        assert_panics(|| running.with_slow_case(&name), "… (2000 bytes)");
    });
}

#[test]
fn histories_have_limits() {
    capped("histories_have_limits", || {
        let word = "x".repeat(2_000_000);
        let read = |line: String| {
            let text = format!("{{\"leasehold_history\":1}}\n{line}");
            History::read_from(text.as_bytes()).unwrap_err()
        };
        assert_message(read(format!(r#"{{"{word}":1}}"#)), "bytes), expected one of `t`, `op`");
        assert_message(read(format!(r#"{{"t":"{word}"}}"#)), "bytes), expected u64");

        let mut builder = HistoryBuilder::new();
        let mut invoke = |keys| {
            let request = LeaseRequest { keys, ..LeaseRequest::exclusive("a", "k", 1) };
            builder.invoke(0, "c1", Call::TryAcquire(request))
        };
        let numbered = |count| (0..count).map(|key: u32| key.to_string().into()).collect();
        let expected = "number of keys: must be at most 100000, value=`100001`";
        assert_message(invoke(numbered(100_001)).unwrap_err(), expected);
        assert_message(invoke(vec![word.into(); 2]).unwrap_err(), "bytes) twice");

        let op = invoke(numbered(100_000)).unwrap();
        let leases = vec![LeaseView { token: 1, mode: None, remaining_ns: None }; 1_000];
        let state = Outcome::State { leases, waiters: None };
        assert_message(builder.returned(0, op, state).unwrap_err(), "bytes) cannot answer");
    });
}
