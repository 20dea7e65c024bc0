//! The example's transactions in the harness: on a real PostgreSQL, under simulated faults.

use std::sync::Arc;

use leasehold::{Config, Locker};
use leasehold_test_servers::PostgresServer;
use leasehold_testkit::{
    harness::{Case, Harness, Node, Scenario, SimRedis, SimStore, Subject},
    proptest::strategy::Just,
};
use sqlx::PgPool;
use tokio::runtime::Runtime;

use crate::{ACCOUNTS, Error, FENCE, balance, is_stale, set_balance};

/// A fence that accepts every token, to run the same program without protection.
const NO_FENCE: &str = "
    CREATE SCHEMA leasehold;
    CREATE TABLE leasehold.fences ();
    CREATE FUNCTION leasehold.fence(text, bigint) RETURNS void LANGUAGE sql AS ''";

/// The database and its driver, which stay outside of the simulation.
struct Database {
    pool: PgPool,
    runtime: Runtime,
    _server: PostgresServer,
}

impl Database {
    fn start(fence: &'static str) -> Arc<Self> {
        let server = PostgresServer::start();
        server.sql("ALTER ROLE ALL SET synchronous_commit = off");
        let runtime = Runtime::new().unwrap();
        let pool = runtime.block_on(PgPool::connect(&server.url())).unwrap();

        let database = Self { pool, runtime, _server: server };
        database.execute(fence);
        Arc::new(database)
    }

    fn execute(&self, sql: &'static str) {
        self.runtime.block_on(sqlx::raw_sql(sql).execute(&self.pool)).unwrap();
    }
}

struct Bank {
    locker: Locker,
    store: SimStore<()>,
    database: Arc<Database>,
}

impl Bank {
    /// Withdraws 1, and returns the balance that is left.
    async fn withdraw(&self) -> Result<i64, Error> {
        let guard = self.locker.acquire("account:1").await?;
        let runtime = self.database.runtime.handle();
        let arguments = || (self.database.pool.clone(), guard.lease().clone());

        let (pool, lease) = arguments();
        let read = async move { balance(&pool, &lease).await };
        let left = self.store.access_on(runtime, "read", read).await? - 1;

        let (pool, lease) = arguments();
        let write = async move { set_balance(&pool, &lease, left).await };
        self.store.try_access_on(runtime, "write", write).await??;
        Ok(left)
    }
}

fn harness(fence: &'static str) -> Harness<impl Subject<Op = (), Out = i64>> {
    let database = Database::start(fence);
    let shared = Arc::clone(&database);

    // Each run has a new lock server, whose tokens start over.
    let reset = move || {
        database.execute(ACCOUNTS);
        database.execute("DELETE FROM leasehold.fences");
    };
    let start = move |node: Node, store| {
        let locker = node.locker_with(Config::default());
        std::future::ready(Bank { locker, store, database: Arc::clone(&shared) })
    };

    let bank = Scenario::new(reset, start, Just(()), |bank, ()| async move {
        let is_expected = |error: &Error| error.is::<leasehold::Error>() || is_stale(error);
        bank.withdraw().await.inspect_err(|error| assert!(is_expected(error), "{error}")).ok()
    });
    let bank = bank.holds(|end| {
        let mut left: Vec<_> = end.outputs().collect();
        left.sort();
        let are_distinct = left.is_sorted_by(|one, next| one < next);
        if are_distinct { Ok(()) } else { Err(format!("a withdrawal was lost: {left:?}")) }
    });

    Harness::new(bank).ttl(Config::default().ttl().get()).clients(2).operations(2)
}

#[test]
fn withdrawal_is_lost_only_without_the_fence() {
    let failure = harness(NO_FENCE).hunt(0, 30).failure.expect("a late write is found");
    let report = failure.to_string();
    assert!(report.starts_with("a withdrawal was lost"), "{report}");
    assert!(report.contains(&format!("`write` at {}:", file!())), "{report}");

    let fenced = harness(FENCE);
    assert_eq!(fenced.run(&failure.case).run.findings, []);
    fenced.check(30);
}

#[test]
fn fence_rejects_stale_token_of_simulated_redis() {
    let plan = "pause holder for 2 ttl before write; start client 2 at 1.5 ttl".parse().unwrap();
    let case = Case { seed: 0, plan, choices: None, programs: vec![vec![()]; 2] };

    let outcome = harness(FENCE).on_redis(SimRedis::one_server()).run(&case);
    assert_eq!(outcome.run.findings, []);
    assert_eq!(Vec::from_iter(outcome.calls.iter().map(|call| call.out)), [None, Some(99)]);
}
