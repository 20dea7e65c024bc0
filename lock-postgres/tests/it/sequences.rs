//! Generated sequences of operations, between which the clock steps and standbys are promoted.

use leasehold::Runtime;
use serde_json::{Value, json};

use crate::batches::{Way, answers, database};

const SECOND: i64 = 1_000_000;
const TTL: i64 = 5 * SECOND;
const FAILOVER_WAIT: i64 = 2 * SECOND;
const PROCESSES: usize = 3;

/// What the processes that contend for a key have been told.
#[derive(Clone, Default)]
struct Key {
    /// How many ids each process has released.
    releases: [usize; PROCESSES],
    /// The process that was granted the key last, until it releases.
    holder: Option<usize>,
    /// The end of its lease, until the clock has shown that time once.
    end: Option<i64>,
    token: i64,
    grants: usize,
}

impl Key {
    fn op(&self, name: usize, op: &str, process: usize) -> Value {
        json!({"op": op, "keys": [name.to_string()], "lim": 0, "permits": 1, "ttl": TTL,
            "id": format!("{process}{:031}", self.releases[process]), "wait": 20 * SECOND,
            "holder": "", "client": format!("{name}:{process}")})
    }

    /// Says which promise the answer breaks, if any.
    fn judge(
        &mut self,
        (op, process): (&str, usize),
        answer: &Value,
        now: i64,
        is_closed: bool,
    ) -> Option<&str> {
        self.end.take_if(|end| *end <= now);
        let is_holder = self.holder == Some(process);
        if op == "release" {
            self.releases[process] += 1;
            if is_holder {
                (self.holder, self.end) = (None, None);
            }
        } else if op == "extend" {
            return (is_holder && self.end.is_some() && answer["done"] != true)
                .then_some("a lease is lost");
        } else if let Some(token) = answer["granted"]["token"].as_i64() {
            let age = answer["granted"]["age"].as_i64().unwrap();
            let is_new = !is_holder || token != self.token;
            if age < 0 {
                return Some("the age is negative");
            } else if is_new && (self.end.is_some() || is_closed || token <= self.token) {
                return Some("it is granted too early, or with an old token");
            }
            self.holder = Some(process);
            self.end = Some(now - age + TTL);
            self.token = token;
            self.grants += usize::from(is_new);
        } else if !answer["held"]["retry_after"].is_u64() {
            return Some("a wait has ended");
        }
        None
    }
}

#[tokio::test]
async fn steps_of_the_clock_and_promotions_end_no_wait_and_give_no_key_two_holders() {
    let times: usize = std::env::var("LEASEHOLD_SEARCHES").map_or(1, |it| it.parse().unwrap());
    for (seed, way) in [(1, Way::General), (2, Way::Lone), (3, Way::Bulk)] {
        let runtime = Runtime::manual(seed).0;
        let draw = |choices: usize| usize::from(runtime.lease_id().expose_bytes()[0]) % choices;
        let session = database().await;
        let just_promoted = format!(
            "UPDATE leasehold.meta SET failover_wait = '{FAILOVER_WAIT} microseconds';
            CREATE OR REPLACE FUNCTION leasehold.primary_for() RETURNS interval RETURN interval '0'"
        );
        session.batch_execute(&just_promoted).await.unwrap();
        let mut keys = vec![Key::default(); 16];
        let mut now = 100_000 * SECOND;
        let mut closed_until = None;
        for step in 0..120 * times {
            now += [-25, -4, -1, 1, 4, 4, 30].get(draw(24)).map_or(SECOND / 10, |it| it * SECOND);
            closed_until.take_if(|end| *end <= now);
            session
                .batch_execute(&format!("SET test.now = {now}; SELECT leasehold.sweep({now})"))
                .await
                .unwrap();
            if draw(40) == 0 {
                session.batch_execute("UPDATE leasehold.meta SET timeline = '0'").await.unwrap();
                closed_until = Some(now + FAILOVER_WAIT);
            }
            let kinds = ["acquire", "acquire", "poll", "extend", "release"];
            let drawn: Vec<_> = keys.iter().map(|_| (kinds[draw(5)], draw(PROCESSES))).collect();
            let ops = drawn.iter().enumerate().map(|(name, it)| keys[name].op(name, it.0, it.1));
            let ops: Vec<_> = ops.collect();
            for (name, answer) in answers(&session, way, &ops).await.iter().enumerate() {
                let fault = keys[name].judge(drawn[name], answer, now, closed_until.is_some());
                assert_eq!(fault, None, "{way:?}, step {step}: {} gives {answer}", ops[name]);
            }
        }
        assert!(keys.iter().all(|key| key.grants > 1), "{way:?}");
    }
}
