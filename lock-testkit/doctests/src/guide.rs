//! Runs the examples of `docs/guide.md` as they are printed, with cancellations and lost leases.
#![allow(clippy::disallowed_methods, reason = "examples are a user's code")]

mod spawned_task {
    use std::cell::Cell;

    use leasehold_memory::MemoryBackend;
    use tokio::time::{error::Elapsed, sleep};

    include!(concat!(env!("OUT_DIR"), "/pay_in_task.rs"));

    thread_local! {
        static CHARGES: Cell<u32> = const { Cell::new(0) };
    }

    /// Takes `order` seconds. Like a database's write, it continues if its caller is dropped.
    async fn charge_unless_paid(order: u64) -> anyhow::Result<()> {
        if CHARGES.get() == 0 {
            let write = tokio::spawn(async move {
                sleep(Duration::from_secs(order)).await;
                CHARGES.set(CHARGES.get() + 1);
            });
            write.await?;
        }
        Ok(())
    }

    #[tokio::test(start_paused = true)]
    async fn retry_after_cancellation_does_not_charge_twice() {
        let locker = Locker::new(MemoryBackend::paused());
        timeout(Duration::from_secs(1), pay_in_task(&locker, 5)).await.unwrap_err();

        pay_in_task(&locker, 5).await.unwrap();
        assert_eq!(CHARGES.get(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn time_limit_releases_the_lock_of_hung_work() {
        let locker = Locker::new(MemoryBackend::paused());

        let error = pay_in_task(&locker, 3600).await.unwrap_err();
        assert!(error.is::<Elapsed>(), "{error}");
        assert!(!locker.is_locked("order:3600").await.unwrap());
    }
}

mod stopping_leader {
    use leasehold_memory::MemoryBackend;
    use tokio::time::error::Elapsed;

    include!(concat!(env!("OUT_DIR"), "/relay_until.rs"));

    const HOUR: Duration = Duration::from_secs(3_600);

    async fn send_batch(_lease: &Lease) {
        std::future::pending::<()>().await;
    }

    #[tokio::test(start_paused = true)]
    async fn hung_batch_ends_the_leadership() {
        let locker = Locker::new(MemoryBackend::paused());

        let ended = timeout(HOUR, relay_until(locker.clone(), CancellationToken::new())).await;
        assert!(ended.unwrap().unwrap_err().is::<Elapsed>());
        assert!(!locker.is_locked("relay").await.unwrap());
    }
}

#[cfg(all(unix, feature = "__slow_tests"))]
mod resumable_work {
    use std::cell::RefCell;

    use leasehold::ErrorKind;
    use leasehold_memory::MemoryBackend;
    use leasehold_test_servers::RedisServer;
    use tokio::time::timeout;

    include!(concat!(env!("OUT_DIR"), "/pay_out.rs"));

    const HUNG_PAYOUT: usize = 3;

    thread_local! {
        static ATTEMPTS: RefCell<Vec<usize>> = const { RefCell::new(Vec::new()) };
    }

    /// Hangs in the first attempt at one payout, and pauses the clock so that the hours pass.
    async fn pay(number: usize) {
        ATTEMPTS.with_borrow_mut(|attempts| attempts.push(number));
        if ATTEMPTS.with_borrow(Vec::len) == HUNG_PAYOUT + 1 {
            tokio::time::pause();
            std::future::pending::<()>().await;
        }
    }

    #[tokio::test]
    async fn next_worker_continues_from_a_hung_payout() {
        let server = RedisServer::start();
        let store = FencedRedis::connect(server.url()).await.unwrap();
        let locker = Locker::new(MemoryBackend::new());

        let hung = timeout(Duration::from_secs(2 * 3_600), pay_out(&locker, &store)).await;
        assert_eq!(hung.unwrap().unwrap_err().kind(), ErrorKind::LeaseLost);

        tokio::time::resume();
        pay_out(&locker, &store).await.unwrap();
        let expected: Vec<_> = (0..=HUNG_PAYOUT).chain(HUNG_PAYOUT..1_000).collect();
        assert_eq!(ATTEMPTS.take(), expected);
    }
}

#[cfg(all(unix, feature = "__slow_tests"))]
mod fenced {
    use std::time::Duration;

    use leasehold_memory::MemoryBackend;
    use leasehold_test_servers::PostgresServer;
    use tokio::time::{sleep, timeout};
    use tokio_postgres::{Client, NoTls};

    /// A commit that has changed either table waits for advisory lock 1.
    const SCHEMA: &str = "
        CREATE TABLE accounts AS SELECT unnest(ARRAY['a', 'b']) AS name, 100 AS balance;
        CREATE TABLE payments (order_id bigint);
        CREATE FUNCTION delay() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END';
        CREATE CONSTRAINT TRIGGER delay AFTER UPDATE ON accounts INITIALLY DEFERRED
            FOR EACH ROW EXECUTE FUNCTION delay();
        CREATE CONSTRAINT TRIGGER delay AFTER INSERT ON payments INITIALLY DEFERRED
            FOR EACH ROW EXECUTE FUNCTION delay()";

    async fn connect(server: &PostgresServer) -> Client {
        let (client, connection) = tokio_postgres::connect(&server.url(), NoTls).await.unwrap();
        tokio::spawn(connection);
        client
    }

    /// Returns a server, and a client that blocks its commits until it is dropped.
    async fn start_blocked_database() -> (PostgresServer, Client) {
        let server = PostgresServer::start();
        let blocker = connect(&server).await;
        let fence = include_str!("../../../lock-postgres/sql/fence.sql");
        for sql in [fence, SCHEMA, "SELECT pg_advisory_lock(1)"] {
            blocker.batch_execute(sql).await.unwrap();
        }
        (server, blocker)
    }

    async fn wait_for_blocked_sessions(client: &Client, count: u64) {
        let blocked = "SELECT FROM pg_locks WHERE NOT granted";
        let polling = async {
            while client.execute(blocked, &[]).await.unwrap() < count {
                sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(Duration::from_secs(60), polling).await.unwrap();
    }

    mod transfer {
        use super::{MemoryBackend, connect, start_blocked_database, wait_for_blocked_sessions};

        include!(concat!(env!("OUT_DIR"), "/transfer.rs"));

        #[tokio::test]
        async fn succeeds_if_the_lease_is_lost_during_the_commit() {
            let (server, blocker) = start_blocked_database().await;
            let mut client = connect(&server).await;
            let locker = Locker::new(MemoryBackend::new());

            let revoke = async {
                wait_for_blocked_sessions(&blocker, 1).await;
                locker.revoke("account:a").await?;
                drop(blocker);
                Ok(())
            };
            tokio::try_join!(transfer(&locker, &mut client), revoke).unwrap();
            assert_eq!(server.sql("SELECT balance FROM accounts ORDER BY name"), "90\n110");
        }
    }

    mod leader {
        use tokio::time::error::Elapsed;

        use super::{MemoryBackend, connect, start_blocked_database, wait_for_blocked_sessions};

        include!(concat!(env!("OUT_DIR"), "/serve_and_lead.rs"));

        async fn serve_requests() {
            std::future::pending::<()>().await;
        }

        #[tokio::test]
        async fn hung_statement_ends_the_leadership() {
            let (server, blocker) = start_blocked_database().await;
            server
                .sql("CREATE PROCEDURE send_outbox() LANGUAGE sql AS 'SELECT pg_advisory_lock(1)'");
            let locker = Locker::new(MemoryBackend::new());
            let service = tokio::spawn(serve_and_lead(locker.clone(), connect(&server).await));
            wait_for_blocked_sessions(&blocker, 1).await;

            tokio::time::pause();
            let ended = tokio::time::timeout(Duration::from_secs(3_600), service).await;
            assert!(ended.unwrap().unwrap().unwrap_err().is::<Elapsed>());
            assert!(!locker.is_locked("relay").await.unwrap());
        }
    }

    mod payment {
        use super::{MemoryBackend, connect, start_blocked_database, wait_for_blocked_sessions};

        include!(concat!(env!("OUT_DIR"), "/pay_fenced.rs"));

        #[tokio::test]
        async fn retry_after_cancelled_commit_does_not_pay_twice() {
            let (server, blocker) = start_blocked_database().await;
            let mut first = connect(&server).await;
            let mut second = connect(&server).await;
            let locker = Locker::new(MemoryBackend::new());

            tokio::select! {
                result = pay_fenced(&locker, &mut first, 7) => panic!("not blocked: {result:?}"),
                () = wait_for_blocked_sessions(&blocker, 1) => {}
            }

            let unblock = async {
                wait_for_blocked_sessions(&blocker, 2).await;
                drop(blocker);
                Ok(())
            };
            tokio::try_join!(pay_fenced(&locker, &mut second, 7), unblock).unwrap();
            assert_eq!(server.sql("SELECT order_id FROM payments"), "7");
        }
    }
}

#[cfg(all(unix, feature = "__slow_tests"))]
mod held_by_a_person {
    use leasehold_memory::MemoryBackend;
    use leasehold_test_servers::PostgresServer;
    use tokio_postgres::NoTls;

    include!(concat!(env!("OUT_DIR"), "/take_hold.rs"));

    async fn roll_out() {
        tokio::task::yield_now().await;
    }

    async fn connect(server: &PostgresServer) -> anyhow::Result<Client> {
        let (client, connection) = tokio_postgres::connect(&server.url(), NoTls).await?;
        tokio::spawn(connection);
        Ok(client)
    }

    #[tokio::test]
    async fn hold_survives_a_restart_and_repeated_calls() -> anyhow::Result<()> {
        let mut server = PostgresServer::start();
        server.sql(HOLDS);
        let db = connect(&server).await?;
        assert_eq!(take_hold(&db, "state", "1", "first apply").await?, None);

        server.restart();
        let db = connect(&server).await?;
        assert_eq!(take_hold(&db, "state", "1", "first apply").await?, None);
        assert_eq!(take_hold(&db, "state", "2", "next").await?.as_deref(), Some("first apply"));

        end_hold(&db, "state", "1").await?;
        assert_eq!(take_hold(&db, "state", "2", "next").await?, None);
        end_hold(&db, "state", "1").await?;
        assert_eq!(take_hold(&db, "state", "3", "last").await?.as_deref(), Some("next"));
        Ok(())
    }

    #[tokio::test]
    async fn freeze_stops_a_deployment_that_was_queued_before_it() -> anyhow::Result<()> {
        let server = PostgresServer::start();
        server.sql(HOLDS);
        let db = connect(&server).await?;
        let locker = Locker::new(MemoryBackend::new());
        let running = locker.lock("deploy").await?;

        let mut queued = std::pin::pin!(deploy(&locker, &db));
        assert!(futures::poll!(&mut queued).is_pending());
        take_hold(&db, "freeze", "1", "until Monday").await?;
        drop(running);
        assert_eq!(queued.await.unwrap_err().to_string(), "frozen: until Monday");

        end_hold(&db, "freeze", "1").await?;
        deploy(&locker, &db).await
    }
}
