//! Tests that an operation's result does not depend on the rest of its batch.

use leasehold_postgres::BACKEND_SQL;
use serde_json::{Value, json};
use tokio_postgres::{Client, types::Type};

use crate::support::{Database, session};

/// A TTL that has expired at the last step of a program. The clock is frozen until then.
const SHORT: u32 = 5;
const LONG: u32 = 1_000;

/// The code paths of `leasehold.apply`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum CodePath {
    /// A second operation on the same key forces both through the general functions.
    General,
    /// The operation is alone in its batch.
    Lone,
    /// The batch also has operations on other keys.
    Bulk,
}

/// Opens a session on a new database, whose clock is the setting `test.now`.
pub(crate) async fn manual_clock_session() -> Client {
    let session = session(&Database::new().url()).await;
    session.batch_execute(BACKEND_SQL).await.unwrap();

    let clock = "CREATE OR REPLACE FUNCTION leasehold.clock() RETURNS bigint LANGUAGE sql AS
        $$ SELECT current_setting('test.now')::bigint $$";
    session.batch_execute(clock).await.unwrap();
    session
}

async fn query_json(session: &Client, sql: &str, parameter: &str) -> Vec<Value> {
    let rows = session.query_typed(sql, &[(&parameter, Type::TEXT)]).await.unwrap();
    rows.iter().map(|row| serde_json::from_str(row.get(0)).unwrap()).collect()
}

/// Applies operations on distinct keys, and returns their responses.
pub(crate) async fn apply(session: &Client, path: CodePath, ops: &[Value]) -> Vec<Value> {
    let batches = match path {
        CodePath::General => {
            let health_checks = ops.iter().map(|op| json!({"op": "health", "keys": op["keys"]}));
            json!([ops.iter().cloned().chain(health_checks).collect::<Value>()])
        }
        CodePath::Lone => ops.iter().map(|op| json!([op])).collect(),
        CodePath::Bulk => json!([ops]),
    };

    let sql = "SELECT unnest(answers)::text
        FROM json_array_elements($1::json) AS batch, leasehold.apply(batch)";
    query_json(session, sql, &batches.to_string()).await[..ops.len()].to_vec()
}

fn on_key(program: &[Value], step: usize, key: usize) -> Value {
    let mut op = program[step].clone();
    op["keys"] = json!([key.to_string()]);
    op
}

/// Runs programs of equal length, each on its own key. Returns the responses and the final rows.
async fn run_programs(path: CodePath, programs: &[Vec<Value>]) -> (Vec<Vec<Value>>, Vec<Value>) {
    let session = manual_clock_session().await;
    let steps = programs[0].len();
    let mut responses = vec![Vec::new(); programs.len()];
    let keys: Vec<_> = (0..programs.len()).collect();

    for step in 0..steps {
        let now = if step + 1 < steps { 10 } else { 10 + 2 * SHORT };
        session.batch_execute(&format!("SET test.now = {now}")).await.unwrap();
        // A larger batch could overflow the server's lock table.
        for keys in keys.chunks(200) {
            let ops: Vec<_> = keys.iter().map(|key| on_key(&programs[*key], step, *key)).collect();
            for (key, response) in keys.iter().zip(apply(&session, path, &ops).await) {
                responses[*key].push(response);
            }
        }
    }

    // The column `low` is left out, since any bound below the open claims is valid.
    let rows = "SELECT (to_jsonb(claims) - $1)::text FROM leasehold.claims ORDER BY key, id";
    (responses, query_json(&session, rows, "low").await)
}

fn acquire(id: u8, lim: u32, ttl: u32, hold: Option<u32>) -> Value {
    json!({"op": "acquire", "id": format!("{id:032}"), "lim": lim, "permits": 1, "ttl": ttl,
        "hold": hold, "wait": LONG, "holder": id.to_string(), "client": "client"})
}

fn release(id: u8) -> Value {
    json!({"op": "release", "id": format!("{id:032}")})
}

/// Compares the code paths on every program that extends `start` by `steps` operations.
async fn assert_paths_agree(start: Vec<Value>, steps: usize) {
    let choices = [
        acquire(1, 0, SHORT, None),
        acquire(1, 0, LONG, Some(LONG / 2)),
        acquire(1, 2, LONG, None),
        acquire(2, 2, LONG, None),
        acquire(3, 0, LONG, None),
        release(1),
        release(2),
    ];
    let extensions = |start: Vec<Value>| choices.clone().map(|op| [&start[..], &[op]].concat());
    let programs =
        (0..steps).fold(vec![start], |all, _| all.into_iter().flat_map(extensions).collect());

    let (expected, expected_rows) = run_programs(CodePath::General, &programs).await;
    assert_eq!(expected[0][0], json!({"granted": {"token": 10, "age": 0}}));

    for path in [CodePath::Lone, CodePath::Bulk] {
        let (responses, rows) = run_programs(path, &programs).await;
        for (n, program) in programs.iter().enumerate() {
            assert_eq!(responses[n], expected[n], "{path:?}: {program:?}");
        }
        assert_eq!(rows.iter().zip(&expected_rows).find(|(row, expected)| row != expected), None);
        assert_eq!(rows.len(), expected_rows.len());
    }
}

#[cfg(feature = "__slow_tests")]
#[tokio::test]
async fn code_paths_agree_on_all_short_programs() {
    assert_paths_agree(Vec::new(), 4).await;
}

#[tokio::test]
async fn code_paths_agree_beside_long_lived_holder() {
    let shared = |id| acquire(id, 2, LONG, None);
    assert_paths_agree(vec![shared(7), shared(8), release(8), shared(9), release(9)], 2).await;
}
