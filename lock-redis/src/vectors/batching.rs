//! A property test: operations that are batched into one call of `group.lua` get the same responses
//! as when they are sent one by one.
//!
//! Two servers run the same random batches, one in each way. After each batch, their responses,
//! messages and key states must match. All times are in µs.

use std::{cell::RefCell, time::Duration};

use futures::future::join_all;
use leasehold::{
    FencingToken, KeyState, LeaseId, LockBackend as _, LockKey, Ttl, backend::AcquireRequest,
};
use proptest::{
    collection::vec,
    prelude::*,
    test_runner::{TestCaseResult, TestRunner},
};

use super::scripted::{Scripted, ticket};
use crate::{args::ReleaseKind, config::ScriptPath, reply::AcquireReply};

const KEYS: [&str; 3] = ["a", "b", "c"];

/// Operations that happen at the same moment.
#[derive(Clone, Debug)]
struct Batch {
    /// The time since the previous batch.
    delay: u64,
    steps: Vec<Step>,
}

#[derive(Clone, Debug)]
struct Step {
    /// An index into [`KEYS`].
    key: usize,
    /// Selects one of a few lease ids, so that steps often refer to the same lease.
    id: u8,
    action: Action,
}

#[derive(Clone, Debug)]
enum Action {
    Release,
    Acquire { ttl: u64, min_hold: u64, waits: bool },
}

fn batch() -> impl Strategy<Value = Batch> {
    let ttl = prop_oneof![3 => Just(30_000_000), 1 => 1_000..2_000_000u64];
    let min_hold = prop_oneof![8 => Just(0), 1 => 1..1_000u64];
    let acquire = (ttl, min_hold, any::<bool>())
        .prop_map(|(ttl, min_hold, waits)| Action::Acquire { ttl, min_hold, waits });
    let action = prop_oneof![Just(Action::Release), acquire];
    let step =
        (0..KEYS.len(), 0..12u8, action).prop_map(|(key, id, action)| Step { key, id, action });
    let delay = prop_oneof![Just(0), 1..3_000_000u64];
    (delay, vec(step, 1..8)).prop_map(|(delay, steps)| Batch { delay, steps })
}

impl Step {
    /// Performs the step, and describes its response. A token is left out, and compared later with
    /// the state of its key.
    async fn run(&self, machine: &Scripted) -> String {
        let key = LockKey::new(KEYS[self.key]).unwrap();
        // The ids differ in their first half, which is all that a record keeps of a released id.
        let id = LeaseId::from_hex(&format!("{:016x}{:016x}", self.id + 1, 0)).unwrap();
        let Action::Acquire { ttl, min_hold, waits } = self.action else {
            return format!("{:?}", machine.release(&key, id, ReleaseKind::Plain).await);
        };

        let ttl = Ttl::new(Duration::from_micros(ttl)).unwrap();
        let request = AcquireRequest::new(key, id, ttl);
        let request = request.with_min_hold(Duration::from_micros(min_hold)).unwrap();
        let ticket = waits.then(|| ticket(Duration::from_secs(5)));
        match machine.send_acquire(&request, ticket.as_ref()).await {
            Ok(AcquireReply::Granted { now, ttl, .. }) => format!("granted at {now} for {ttl:?}"),
            other => format!("{other:?}"),
        }
    }
}

/// Runs the steps concurrently, and asserts that they take one script call. The sending task shares
/// this thread, so it runs only once all steps are in the send queue.
async fn run_batched(machine: &Scripted, steps: &[Step]) -> Vec<String> {
    let server = &machine.server;
    let scripts = || server.calls("eval") + server.calls("evalsha") - server.refusals("NOSCRIPT");
    let before = scripts();
    let responses = join_all(steps.iter().map(|step| step.run(machine))).await;
    assert_eq!(scripts(), before + 1);
    responses
}

/// Runs the steps with one script call each.
async fn run_sequentially(machine: &Scripted, steps: &[Step]) -> Vec<String> {
    let mut responses = Vec::new();
    for step in steps {
        responses.push(step.run(machine).await);
    }
    responses
}

/// The first two words of each new message: its kind, and the id of its waiter.
fn message_heads(machine: &mut Scripted) -> Vec<Vec<String>> {
    let head = |text: String| text.split(' ').take(2).map(str::to_owned).collect();
    machine.messages().into_iter().map(head).collect()
}

/// The states of all keys. Their tokens are kept apart, because those may differ slightly.
#[derive(Default)]
struct Snapshot {
    states_without_tokens: Vec<KeyState>,
    tokens: Vec<u64>,
}

async fn snapshot(machine: &Scripted) -> Snapshot {
    let mut snapshot = Snapshot::default();
    for key in KEYS {
        let mut state = machine.backend.inspect(&LockKey::new(key).unwrap()).await.unwrap();
        for lease in &mut state.leases {
            snapshot.tokens.push(lease.token.get());
            // The same token everywhere, so that it plays no part in comparing the states.
            lease.token = FencingToken::new(1).unwrap();
        }
        snapshot.states_without_tokens.push(state);
    }
    snapshot
}

/// Runs the batches on both servers, and compares the results.
async fn compare(
    batched: &mut Scripted,
    single: &mut Scripted,
    batches: Vec<Batch>,
) -> TestCaseResult {
    batched.reset();
    single.reset();

    for Batch { delay, mut steps } in batches {
        // `group.lua` runs the releases of a batch first.
        steps.sort_by_key(|step| matches!(step.action, Action::Acquire { .. }));
        batched.set_clock(batched.now() + delay);
        single.set_clock(single.now() + delay);

        let responses = run_batched(batched, &steps).await;
        let expected_responses = run_sequentially(single, &steps).await;
        prop_assert_eq!(responses, expected_responses, "{:?}", steps);
        prop_assert_eq!(message_heads(batched), message_heads(single));

        let actual = snapshot(batched).await;
        let expected = snapshot(single).await;
        prop_assert_eq!(
            actual.states_without_tokens,
            expected.states_without_tokens,
            "{:?}",
            steps
        );
        // A batch raises the lower bound for new tokens to the current time, which stands still
        // here. So a key's first token can be one above that time.
        for (token, expected_token) in actual.tokens.into_iter().zip(expected.tokens) {
            prop_assert!(token.abs_diff(expected_token) <= 1);
        }
    }
    Ok(())
}

#[test]
fn batched_operations_match_sequential_execution() {
    let executor = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    // All cases share the servers, and proptest takes only an `Fn`.
    let batched = RefCell::new(executor.block_on(Scripted::start(ScriptPath::Batched)));
    let single = RefCell::new(executor.block_on(Scripted::start(ScriptPath::General)));

    let config =
        ProptestConfig { cases: 150, failure_persistence: None, ..ProptestConfig::default() };
    let result = TestRunner::new(config).run(&vec(batch(), 1..12), |batches| {
        executor.block_on(compare(&mut batched.borrow_mut(), &mut single.borrow_mut(), batches))
    });
    result.unwrap();
}
