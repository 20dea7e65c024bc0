//! Operations in one group get the same answers as one after the other.

use leasehold::Ttl;
use proptest::{collection::vec, prelude::*, test_runner::TestRunner};

use super::*;
use crate::{
    args::push_id,
    node::{Part, decide},
    reply,
};

const KEYS: [&str; 3] = ["a", "b", "c"];

#[derive(Clone, Debug)]
struct Asked {
    key: usize,
    id: u8,
    what: What,
}

#[derive(Clone, Debug)]
enum What {
    Release,
    Acquire { ttl: u64, hold: u64, waits: bool },
}

/// The operations of one moment, and how many µs it comes after the last one.
type Instant = (u64, Vec<Asked>);

fn instant() -> impl Strategy<Value = Instant> {
    let ttl = prop_oneof![3 => Just(30_000_000), 1 => 1_000..2_000_000u64];
    let hold = prop_oneof![8 => Just(0), 1 => 1..1_000u64];
    let acquire = (ttl, hold, any::<bool>());
    let what = prop_oneof![
        1 => Just(What::Release),
        1 => acquire.prop_map(|(ttl, hold, waits)| What::Acquire { ttl, hold, waits }),
    ];
    let asked = (0..KEYS.len(), 0..12u8, what).prop_map(|(key, id, what)| Asked { key, id, what });
    (prop_oneof![Just(0), 1..3_000_000u64], vec(asked, 1..8))
}

impl Asked {
    fn request(&self) -> AcquireRequest {
        let id = LeaseId::from_hex(&format!("{:016x}{:016x}", self.id + 1, 0)).unwrap();
        let (ttl, hold) = match self.what {
            What::Release => (1_000, 0),
            What::Acquire { ttl, hold, .. } => (ttl, hold),
        };
        let ttl = Ttl::new(Duration::from_micros(ttl)).unwrap();
        AcquireRequest::new(LockKey::new(KEYS[self.key]).unwrap(), id, ttl)
            .with_min_hold(Duration::from_micros(hold))
            .unwrap()
    }

    fn ticket(&self) -> String {
        match self.what {
            What::Acquire { waits: true, .. } => format!("5000000 {CHANNEL}"),
            _ => String::new(),
        }
    }
}

/// The answers to all operations in one script, with the releases first.
async fn at_once(machine: &Scripted, all: &[Asked]) -> Vec<String> {
    let keyspace = &machine.backend.core().keyspace;
    let part = |asked: &Asked| {
        let request = asked.request();
        let args = AcquireArgs::new(&request, keyspace);
        if matches!(asked.what, What::Release) {
            let mut id = String::new();
            push_id(&mut id, request.id());
            return Part::Release { record: keyspace.record(request.key()), id: id + " 0 " };
        }
        Part::Acquire { terms: args.terms(&asked.ticket()), args: Arc::new(args) }
    };
    let parts: Vec<_> = all.iter().map(part).collect();
    let link = machine.backend.core().nodes.all()[0].first_link().await.unwrap();
    let answers = decide(&link, &parts).await.unwrap();
    let read = |(asked, answer): (&Asked, Option<redis::Value>)| {
        let answer = answer.expect("nothing fails here");
        read(asked, &answer)
    };
    all.iter().zip(answers).map(read).collect()
}

/// The answers if each operation has a script of its own.
async fn in_turn(machine: &Scripted, all: &[Asked]) -> Vec<String> {
    let core = machine.backend.core();
    let link = core.nodes.all()[0].first_link().await.unwrap();
    let epoch = link.epoch();
    let mut answers = Vec::new();
    for asked in all {
        let request = asked.request();
        let args = AcquireArgs::new(&request, &core.keyspace);
        let answer = if matches!(asked.what, What::Release) {
            let id = request.id().expose_hex() + " 0 ";
            let mark = [epoch.mark(), " "].concat();
            link.run(Op::Release, &args.keys, &[id.as_bytes(), mark.as_bytes()]).await
        } else {
            let (head, ticket) = (epoch.record_head(), asked.ticket());
            link.run(Op::Acquire, &args.keys, &args.in_order(&head, &ticket, "")).await
        };
        answers.push(read(asked, &answer.unwrap()));
    }
    answers
}

fn read(asked: &Asked, answer: &redis::Value) -> String {
    match asked.what {
        What::Release => format!("{:?}", reply::released(answer)),
        What::Acquire { .. } => {
            format!("{:?}", reply::acquired(answer, asked.request().ttl()))
        }
    }
}

/// The states of the keys.
async fn states(machine: &Scripted) -> Vec<KeyState> {
    let mut states = Vec::new();
    for key in KEYS {
        states.push(machine.backend.inspect(&LockKey::new(key).unwrap()).await.unwrap());
    }
    states
}

#[test]
fn a_group_is_answered_as_one_after_the_other() {
    let executor = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let machines = executor.block_on(async {
        [Scripted::start(ScriptPath::Usual).await, Scripted::start(ScriptPath::General).await]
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
            all.sort_by_key(|asked| !matches!(asked.what, What::Release));
            for machine in [&mut *group, &mut *single] {
                machine.now += after;
                machine.set_clock();
            }
            let (at_once, in_turn) = executor
                .block_on(async { (at_once(group, &all).await, in_turn(single, &all).await) });
            prop_assert_eq!(at_once, in_turn, "{:?}", all);
            prop_assert_eq!(group.pushed(), single.pushed());
            let states = executor.block_on(async { (states(group).await, states(single).await) });
            prop_assert_eq!(states.0, states.1, "{:?}", all);
        }
        Ok(())
    });
    ran.unwrap();
}
