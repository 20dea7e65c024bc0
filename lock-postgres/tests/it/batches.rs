//! An operation does the same, whatever else is in its batch.

use leasehold_postgres::BACKEND_SQL;
use serde_json::{Value, json};
use tokio_postgres::{Client, types::Type};

use crate::support::{Database, session};

/// A ttl that is over at the last step of a program. Until then the clock stands still.
const SHORT: u32 = 5;
const LONG: u32 = 1_000;

/// What `leasehold.apply` tells apart.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Way {
    /// A second operation on the key leaves both to the general functions.
    General,
    Lone,
    /// With operations on other keys.
    Bulk,
}

/// A database whose clock moves only when the test says so.
pub(crate) async fn database() -> Client {
    let session = session(&Database::new().url()).await;
    session.batch_execute(BACKEND_SQL).await.unwrap();
    let clock = "CREATE OR REPLACE FUNCTION leasehold.clock() RETURNS bigint LANGUAGE sql AS
        $$ SELECT current_setting('test.now')::bigint $$";
    session.batch_execute(clock).await.unwrap();
    session
}

async fn ask(session: &Client, sql: &str, parameter: &str) -> Vec<Value> {
    let rows = session.query_typed(sql, &[(&parameter, Type::TEXT)]).await.unwrap();
    rows.iter().map(|row| serde_json::from_str(row.get(0)).unwrap()).collect()
}

/// The answers to these operations, which have a key each.
pub(crate) async fn answers(session: &Client, way: Way, ops: &[Value]) -> Vec<Value> {
    let batches = match way {
        Way::General => {
            let looks = ops.iter().map(|op| json!({"op": "health", "keys": op["keys"]}));
            json!([ops.iter().cloned().chain(looks).collect::<Value>()])
        }
        Way::Lone => ops.iter().map(|op| json!([op])).collect(),
        Way::Bulk => json!([ops]),
    };
    let sql = "SELECT unnest(answers)::text
        FROM json_array_elements($1::json) AS batch, leasehold.apply(batch)";
    ask(session, sql, &batches.to_string()).await[..ops.len()].to_vec()
}

fn on_key(program: &[Value], step: usize, key: usize) -> Value {
    let mut op = program[step].clone();
    op["keys"] = json!([key.to_string()]);
    op
}

/// Runs programs of one length, each on its own key. Returns their answers and the rows they leave.
async fn run(way: Way, programs: &[Vec<Value>]) -> (Vec<Vec<Value>>, Vec<Value>) {
    let (session, steps) = (database().await, programs[0].len());
    let mut said = vec![Vec::new(); programs.len()];
    let keys: Vec<_> = (0..programs.len()).collect();
    for step in 0..steps {
        let now = if step + 1 < steps { 10 } else { 10 + 2 * SHORT };
        session.batch_execute(&format!("SET test.now = {now}")).await.unwrap();
        // Few enough for the server's table of locks.
        for keys in keys.chunks(200) {
            let ops: Vec<_> = keys.iter().map(|key| on_key(&programs[*key], step, *key)).collect();
            for (key, answer) in keys.iter().zip(answers(&session, way, &ops).await) {
                said[*key].push(answer);
            }
        }
    }
    // Any bound below the open claims will do.
    let rows = "SELECT (to_jsonb(claims) - $1)::text FROM leasehold.claims ORDER BY key, id";
    (said, ask(&session, rows, "low").await)
}

fn acquire(id: u8, lim: u32, ttl: u32, hold: Option<u32>) -> Value {
    json!({"op": "acquire", "id": format!("{id:032}"), "lim": lim, "permits": 1, "ttl": ttl,
        "hold": hold, "wait": LONG, "holder": id.to_string(), "client": "client"})
}

fn release(id: u8) -> Value {
    json!({"op": "release", "id": format!("{id:032}")})
}

/// Compares the ways on all programs that go on for so many steps after their `start`.
async fn compare(start: Vec<Value>, steps: usize) {
    let choices = [
        acquire(1, 0, SHORT, None),
        acquire(1, 0, LONG, Some(LONG / 2)),
        acquire(1, 2, LONG, None),
        acquire(2, 2, LONG, None),
        acquire(3, 0, LONG, None),
        release(1),
        release(2),
    ];
    let longer = |start: Vec<Value>| choices.clone().map(|op| [&start[..], &[op]].concat());
    let programs =
        (0..steps).fold(vec![start], |all, _| all.into_iter().flat_map(longer).collect());

    let (expected, expected_rows) = run(Way::General, &programs).await;
    assert_eq!(expected[0][0], json!({"granted": {"token": 10, "age": 0}}));
    for way in [Way::Lone, Way::Bulk] {
        let (said, rows) = run(way, &programs).await;
        for (n, program) in programs.iter().enumerate() {
            assert_eq!(said[n], expected[n], "{way:?}: {program:?}");
        }
        assert_eq!(rows.iter().zip(&expected_rows).find(|(row, expected)| row != expected), None);
        assert_eq!(rows.len(), expected_rows.len());
    }
}

#[cfg(feature = "__slow_tests")]
#[tokio::test]
async fn all_short_programs_do_the_same_alone_in_bulk_and_in_general() {
    compare(Vec::new(), 4).await;
}

#[tokio::test]
async fn programs_do_the_same_beside_a_holder_who_has_outlasted_others() {
    let shared = |id| acquire(id, 2, LONG, None);
    compare(vec![shared(7), shared(8), release(8), shared(9), release(9)], 2).await;
}
