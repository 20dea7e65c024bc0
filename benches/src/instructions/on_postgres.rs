//! Counts the server's instructions for an operation on PostgreSQL, in a warm session of an owner
//! without special privileges.

use leasehold_postgres::BACKEND_SQL;
use leasehold_test_servers::PostgresServer;
use serde_json::{Value, json};

use super::valgrind::{self, Count, per_iteration};
use crate::Outcome;

const KEYS: u64 = 16;
const WAITERS: u64 = 1_000;
const HOUR_IN_MICROS: u64 = 3_600_000_000;

#[derive(Clone, Copy)]
pub(super) enum Calls {
    Pair,
    /// A waiter joins the queue, the holder releases, and the waiter accepts with a poll.
    Handoff,
    /// Of an exclusive key with a long queue.
    Summary,
}

impl Calls {
    fn setup(self) -> Vec<Value> {
        let waiters = (1..=WAITERS).map(|id| waiting("acquire", id));
        match self {
            Self::Pair => Vec::new(),
            Self::Handoff => vec![request("acquire", 0, 0)],
            Self::Summary => [request("acquire", 0, 0)].into_iter().chain(waiters).collect(),
        }
    }

    fn iteration(self, number: u64) -> Vec<Value> {
        let release = |key: u64| json!({"op": "release", "keys": [name(key)], "id": id(number)});
        match self {
            Self::Pair => vec![request("acquire", number % KEYS, number), release(number % KEYS)],
            Self::Handoff => {
                vec![waiting("acquire", number + 1), release(0), waiting("poll", number + 1)]
            }
            Self::Summary => vec![json!({"op": "summary", "keys": [name(0)]})],
        }
    }

    /// The text that each successful iteration prints once.
    const fn proof(self) -> &'static str {
        match self {
            Self::Pair | Self::Handoff => r#""granted""#,
            Self::Summary => r#""held""#,
        }
    }
}

fn name(key: u64) -> String {
    format!("order:{key}")
}

fn id(number: u64) -> String {
    format!("{number:032x}")
}

/// Two processes take turns.
fn client(number: u64) -> String {
    format!("leasehold_polls_{:016x}", number % 2)
}

fn request(op: &str, key: u64, number: u64) -> Value {
    json!({"op": op, "keys": [name(key)], "id": id(number), "ttl": HOUR_IN_MICROS, "permits": 1,
        "lim": 0, "holder": "\thost\t1", "client": client(number)})
}

fn waiting(op: &str, number: u64) -> Value {
    let mut waiter = request(op, 0, number);
    waiter["wait"] = HOUR_IN_MICROS.into();
    waiter
}

/// The client's statement for one operation.
fn call(op: &Value) -> String {
    format!("CALL leasehold.run('{}', '{}');\n", client(0), json!({"ops": [op]}))
}

/// The name of the server with its major version, such as `PostgreSQL 15`.
pub(super) fn server() -> String {
    let major = "SELECT current_setting('server_version_num')::int / 10000";
    format!("PostgreSQL {}", PostgresServer::shared().sql(major))
}

pub(super) fn server_count(calls: Calls) -> Outcome<f64> {
    per_iteration([20, 120], |iterations| {
        let server = PostgresServer::start();
        // The tickets outlast the measurement, however slow Valgrind is.
        let setup = format!(
            "CREATE ROLE shop; GRANT CREATE ON DATABASE postgres TO shop; SET ROLE shop;
            {BACKEND_SQL}
            INSERT INTO leasehold.clients
            SELECT unnest(ARRAY['{}', '{}']), leasehold.clock() + {HOUR_IN_MICROS};
            {}",
            client(0),
            client(1),
            calls.setup().iter().map(call).collect::<String>(),
        );
        server.write("setup.sql", &setup);
        server.run("psql", &["-Xq", "--set=ON_ERROR_STOP=1", "--file=setup.sql", &server.url()]);

        let ops = (0..iterations).flat_map(|number| calls.iteration(number));
        let statements: String = ops.map(|op| call(&op)).collect();
        let output = server
            .run_single_user(
                &Count::Instructions.command(),
                &format!("SET ROLE shop\n{statements}"),
            )
            .map_err(|error| valgrind::cannot_run(&error))?;

        let proofs = String::from_utf8_lossy(&output.stdout).matches(calls.proof()).count();
        if proofs != usize::try_from(iterations)? {
            let log = String::from_utf8_lossy(&output.stderr);
            return Err(format!("{proofs} of {iterations} iterations succeeded: {log}").into());
        }
        Count::Instructions.read(&output)
    })
}
