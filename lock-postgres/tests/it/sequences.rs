//! Tests generated sequences of operations, mixed with clock steps and promotions.

use leasehold::Runtime;
use serde_json::{Value, json};

use crate::batches::{CodePath, apply, manual_clock_session};

const SECOND: i64 = 1_000_000;
const TTL: i64 = 5 * SECOND;
const FAILOVER_WAIT: i64 = 2 * SECOND;
const PROCESSES: usize = 3;

/// The state of a key, according to the responses that its contenders have received.
#[derive(Clone, Default)]
struct KeyModel {
    /// How many ids each process has released.
    releases: [usize; PROCESSES],
    /// The process that was granted the key last, until it releases.
    holder: Option<usize>,
    /// When the holder's lease expires. `None` once the clock has reached that time.
    end: Option<i64>,
    token: i64,
    grants: usize,
}

impl KeyModel {
    fn op(&self, name: usize, op: &str, process: usize) -> Value {
        json!({"op": op, "keys": [name.to_string()], "lim": 0, "permits": 1, "ttl": TTL,
            "id": format!("{process}{:031}", self.releases[process]), "wait": 20 * SECOND,
            "holder": "", "client": format!("{name}:{process}")})
    }

    /// Records a response, and returns the guarantee that it violates, if any.
    fn check_response(
        &mut self,
        (op, process): (&str, usize),
        response: &Value,
        now: i64,
        in_quarantine: bool,
    ) -> Option<&str> {
        self.end.take_if(|end| *end <= now);
        let is_holder = self.holder == Some(process);

        if op == "release" {
            self.releases[process] += 1;
            if is_holder {
                (self.holder, self.end) = (None, None);
            }
        } else if op == "extend" {
            return (is_holder && self.end.is_some() && response["done"] != true)
                .then_some("a lease is lost");
        } else if let Some(token) = response["granted"]["token"].as_i64() {
            let age = response["granted"]["age"].as_i64().unwrap();
            let is_new = !is_holder || token != self.token;
            if age < 0 {
                return Some("the age is negative");
            } else if is_new && (self.end.is_some() || in_quarantine || token <= self.token) {
                return Some("the key is granted too early, or with an old token");
            }
            self.holder = Some(process);
            self.end = Some(now - age + TTL);
            self.token = token;
            self.grants += usize::from(is_new);
        } else if !response["held"]["retry_after"].is_u64() {
            return Some("a wait has ended");
        }
        None
    }
}

#[tokio::test]
async fn clock_steps_and_promotions_preserve_waits_and_mutual_exclusion() {
    let times: usize =
        std::env::var("LEASEHOLD_SEARCHES").map_or(1, |value| value.parse().unwrap());
    for (seed, path) in [(1, CodePath::General), (2, CodePath::Lone), (3, CodePath::Bulk)] {
        let runtime = Runtime::manual(seed).0;
        let random_below =
            |choices: usize| usize::from(runtime.lease_id().expose_bytes()[0]) % choices;
        let session = manual_clock_session().await;
        let just_promoted = format!(
            "UPDATE leasehold.meta SET failover_wait = '{FAILOVER_WAIT} microseconds';
            CREATE OR REPLACE FUNCTION leasehold.primary_for() RETURNS interval RETURN interval '0'"
        );
        session.batch_execute(&just_promoted).await.unwrap();

        let mut keys = vec![KeyModel::default(); 16];
        let mut now = 100_000 * SECOND;
        let mut closed_until = None;

        for step in 0..120 * times {
            // Usually 100 ms pass, but 7 of 24 steps make the clock jump.
            now += [-25, -4, -1, 1, 4, 4, 30]
                .get(random_below(24))
                .map_or(SECOND / 10, |seconds| seconds * SECOND);
            closed_until.take_if(|end| *end <= now);
            session
                .batch_execute(&format!("SET test.now = {now}; SELECT leasehold.sweep({now})"))
                .await
                .unwrap();
            if random_below(40) == 0 {
                session.batch_execute("UPDATE leasehold.meta SET timeline = '0'").await.unwrap();
                closed_until = Some(now + FAILOVER_WAIT.max(TTL));
            }

            let kinds = ["acquire", "acquire", "poll", "extend", "release"];
            let chosen: Vec<_> =
                keys.iter().map(|_| (kinds[random_below(5)], random_below(PROCESSES))).collect();
            let ops = chosen
                .iter()
                .enumerate()
                .map(|(name, choice)| keys[name].op(name, choice.0, choice.1));
            let ops: Vec<_> = ops.collect();
            for (name, response) in apply(&session, path, &ops).await.iter().enumerate() {
                let violation =
                    keys[name].check_response(chosen[name], response, now, closed_until.is_some());
                assert_eq!(
                    violation, None,
                    "{path:?}, step {step}: {} gives {response}",
                    ops[name]
                );
            }
        }

        assert!(keys.iter().all(|key| key.grants > 1), "{path:?}");
    }
}
