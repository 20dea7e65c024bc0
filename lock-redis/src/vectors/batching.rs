//! A property test: operations in one group get the same responses as when sent one by one.

use futures::future::join_all;
use leasehold::Ttl;
use proptest::{collection::vec, prelude::*, test_runner::TestRunner};

use super::*;

const KEYS: [&str; 3] = ["a", "b", "c"];

#[derive(Clone, Debug)]
struct Step {
    key: usize,
    id: u8,
    action: Action,
}

#[derive(Clone, Debug)]
enum Action {
    Release,
    Acquire { ttl: u64, hold: u64, waits: bool },
}

/// The operations of one moment, and how many µs it comes after the last one.
type Instant = (u64, Vec<Step>);

fn instant() -> impl Strategy<Value = Instant> {
    let ttl = prop_oneof![3 => Just(30_000_000), 1 => 1_000..2_000_000u64];
    let hold = prop_oneof![8 => Just(0), 1 => 1..1_000u64];
    let acquire = (ttl, hold, any::<bool>());
    let action = prop_oneof![
        1 => Just(Action::Release),
        1 => acquire.prop_map(|(ttl, hold, waits)| Action::Acquire { ttl, hold, waits }),
    ];
    let step =
        (0..KEYS.len(), 0..12u8, action).prop_map(|(key, id, action)| Step { key, id, action });
    (prop_oneof![Just(0), 1..3_000_000u64], vec(step, 1..8))
}

impl Step {
    fn request(&self) -> AcquireRequest {
        let id = LeaseId::from_hex(&format!("{:016x}{:016x}", self.id + 1, 0)).unwrap();
        let (ttl, hold) = match self.action {
            Action::Release => (1_000, 0),
            Action::Acquire { ttl, hold, .. } => (ttl, hold),
        };
        let ttl = Ttl::new(Duration::from_micros(ttl)).unwrap();
        AcquireRequest::new(LockKey::new(KEYS[self.key]).unwrap(), id, ttl)
            .with_min_hold(Duration::from_micros(hold))
            .unwrap()
    }

    fn ticket(&self) -> Option<Ticket> {
        matches!(self.action, Action::Acquire { waits: true, .. })
            .then(|| ticket(Duration::from_secs(5)))
    }

    /// Its response. A token is compared with the state of its key.
    async fn run(&self, machine: &Scripted) -> String {
        let core = machine.backend.core();
        let request = self.request();
        if matches!(self.action, Action::Release) {
            let released = core.release(
                request.key(),
                request.id(),
                ReleaseKind::Plain,
                RetryPolicy::UntilTimeout,
            );
            return format!("{:?}", released.await);
        }
        match machine.call(&request, self.ticket().as_ref()).await {
            Ok(AcquireReply::Granted { now, ttl, .. }) => format!("granted at {now} for {ttl:?}"),
            other => format!("{other:?}"),
        }
    }
}

/// The responses to all operations, which are one script: the sender runs on the caller's thread.
async fn batched(machine: &Scripted, all: &[Step]) -> Vec<String> {
    let server = &machine.server;
    let scripts = || server.calls("eval") + server.calls("evalsha") - server.refusals("NOSCRIPT");
    let before = scripts();
    let responses = join_all(all.iter().map(|step| step.run(machine))).await;
    assert_eq!(scripts(), before + 1);
    responses
}

/// The responses if each operation has a script of its own.
async fn sequential(machine: &Scripted, all: &[Step]) -> Vec<String> {
    let mut responses = Vec::new();
    for step in all {
        responses.push(step.run(machine).await);
    }
    responses
}

/// To whom each message goes, and of what kind it is.
fn messages(machine: &mut Scripted) -> Vec<Vec<String>> {
    let start = |text: String| text.split(' ').take(2).map(str::to_owned).collect();
    machine.messages().into_iter().map(start).collect()
}

/// The states of the keys, and apart from them their tokens.
async fn states(machine: &Scripted) -> (Vec<KeyState>, Vec<u64>) {
    let mut states = Vec::new();
    let mut tokens = Vec::new();
    for key in KEYS {
        let mut state = machine.backend.inspect(&LockKey::new(key).unwrap()).await.unwrap();
        for lease in &mut state.leases {
            tokens.push(std::mem::replace(&mut lease.token, FencingToken::new(1).unwrap()).get());
        }
        states.push(state);
    }
    (states, tokens)
}

#[test]
fn batched_operations_match_sequential_execution() {
    let executor = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let machines = executor.block_on(async {
        [Scripted::start(ScriptPath::Batched).await, Scripted::start(ScriptPath::General).await]
    });
    let machines = std::sync::Mutex::new(machines);
    let mut runner = TestRunner::new(ProptestConfig {
        cases: 150,
        failure_persistence: None,
        ..ProptestConfig::default()
    });
    let ran = runner.run(&vec(instant(), 1..12), |instants| {
        let mut machines = machines.lock().unwrap();
        let [group, single] = &mut *machines;
        for machine in [&mut *group, &mut *single] {
            machine.server.command(&["FLUSHDB"]);
            machine.now = 0;
        }
        for (after, mut all) in instants {
            all.sort_by_key(|step| !matches!(step.action, Action::Release));
            for machine in [&mut *group, &mut *single] {
                machine.now += after;
                machine.set_clock();
            }
            let (batched, sequential) = executor
                .block_on(async { (batched(group, &all).await, sequential(single, &all).await) });
            prop_assert_eq!(batched, sequential, "{:?}", all);
            prop_assert_eq!(messages(group), messages(single));
            let states = executor.block_on(async { (states(group).await, states(single).await) });
            let ((batched, tokens), (sequential, other_tokens)) = states;
            prop_assert_eq!(batched, sequential, "{:?}", all);
            // A group raises the floor to the time, which stands still here. So a key's first token
            // can be one above that time.
            prop_assert!(
                tokens.iter().zip(other_tokens).all(|(one, other)| one.abs_diff(other) <= 1)
            );
        }
        Ok(())
    });
    ran.unwrap();
}
