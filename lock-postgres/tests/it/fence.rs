//! Tests `leasehold.fence`, installed without the backend.

use leasehold::{
    FencingToken, Lease, LeaseId, Locker,
    fenced::{Admission, Fence, FenceGate},
    wrap::Prefix,
};
use leasehold_postgres::{FENCE_SQL, STALE_FENCE};
use tokio_postgres::Client;

use crate::support::{
    Database, connect, execute, expect_in_time, new_user, query_i64, session, wait_until,
};

/// Creates a database with the fence and a table `notes`, and opens two sessions.
async fn fenced_database() -> (Database, Client, Client) {
    let database = Database::new();
    execute(&database.url(), &format!("{FENCE_SQL} CREATE TABLE notes (n serial, token bigint)"))
        .await;
    let old = session(&database.url()).await;
    let new = session(&database.url()).await;
    (database, old, new)
}

/// Returns the SQLSTATE and the message with which `sql` fails.
async fn expect_error(session: &Client, sql: &str) -> (String, String) {
    let error = session.batch_execute(sql).await.expect_err(sql);
    let error = error.as_db_error().unwrap();
    (error.code().code().to_owned(), error.message().to_owned())
}

async fn wait_for_blocked_session(database: &Database) {
    let watcher = session(&database.url()).await;
    let blocked = "SELECT count(*) FROM pg_stat_activity
        WHERE datname = current_database() AND wait_event_type = 'Lock'";
    wait_until("a fence waits", || async { query_i64(&watcher, blocked).await == 1 }).await;
}

#[cfg(feature = "__slow_tests")]
#[tokio::test]
async fn fence_agrees_with_fence_gate_on_all_sequences_of_three() {
    let (_database, session, _) = fenced_database().await;
    session.batch_execute("SET synchronous_commit = off").await.unwrap();
    let check = session.prepare("SELECT leasehold.fence($1, $2, $3, $4)").await.unwrap();

    // Each call is one of 12 combinations: three tokens, two owners and two modes.
    for sequence in 0..12_u16.pow(3) {
        let mut gate = FenceGate::default();
        for n in [sequence % 12, sequence / 12 % 12, sequence / 144] {
            let token = FencingToken::new((n / 4 + 1).into()).unwrap();
            let owner = LeaseId::from_bytes([u8::from(n & 1 > 0); 16]);
            let key = sequence.to_string();
            let shared = n & 2 > 0;
            let number = i64::from(n / 4 + 1);
            let id = owner.expose_hex();

            let outcome = session.execute(&check, &[&key, &number, &id, &shared]).await;
            let outcome = outcome.map(drop).map_err(|error| {
                let error = error.as_db_error().unwrap();
                assert_eq!(error.code().code(), STALE_FENCE);
                error.detail().unwrap().to_owned()
            });

            match gate.admit(Fence { token, owner, shared }) {
                Admission::Admitted => assert_eq!(outcome, Ok(()), "{sequence}"),
                Admission::Refused(stale) => assert_eq!(outcome, Err(stale.newest.to_string())),
            }
        }
    }
}

#[tokio::test]
async fn stale_holder_writes_nothing_even_if_it_ignores_the_error() {
    let (_database, old, new) = fenced_database().await;
    new.batch_execute("SELECT leasehold.fence('a', 8)").await.unwrap();

    old.batch_execute("BEGIN; INSERT INTO notes (token) VALUES (7)").await.unwrap();
    let (code, message) = expect_error(&old, "SELECT leasehold.fence('a', 7)").await;
    assert_eq!(
        (&*code, &*message),
        (STALE_FENCE, "stale fence: token 7 after 8 was seen, key=`a`")
    );

    expect_error(&old, "INSERT INTO notes (token) VALUES (7)").await;
    old.batch_execute("COMMIT").await.unwrap();
    assert_eq!(query_i64(&new, "SELECT count(*) FROM notes").await, 0);
}

#[tokio::test]
async fn fence_waits_for_open_transaction_of_previous_holder() {
    let (database, old, new) = fenced_database().await;

    for (key, level) in ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"].iter().enumerate() {
        let begin = format!("BEGIN ISOLATION LEVEL {level}; SELECT leasehold.fence('{key}'");
        old.batch_execute(&format!("{begin}, 7)")).await.unwrap();

        let next = format!("{begin}, 8)");
        let commit = async {
            wait_for_blocked_session(&database).await;
            old.batch_execute("INSERT INTO notes (token) VALUES (7); COMMIT").await.unwrap();
        };
        let (passed, ()) = tokio::join!(new.batch_execute(&next), commit);
        if key > 0 {
            // The new holder's snapshot predates the old holder's commit.
            assert_eq!(passed.unwrap_err().code().unwrap().code(), "40001", "{level}");
            new.batch_execute("ROLLBACK").await.unwrap();
            new.batch_execute(&next).await.unwrap();
        }

        let seen = query_i64(&new, "SELECT count(*) FROM notes").await;
        assert_eq!(usize::try_from(seen), Ok(key + 1), "{level}");
        new.batch_execute("COMMIT").await.unwrap();
    }
}

#[tokio::test]
async fn max_idle_rolls_back_paused_holder() {
    let (_database, old, new) = fenced_database().await;
    let paused = "BEGIN; SELECT leasehold.fence('a', 7, max_idle => '200ms');
        INSERT INTO notes (token) VALUES (7)";
    old.batch_execute(paused).await.unwrap();

    expect_in_time("the new holder passes", new.batch_execute("SELECT leasehold.fence('a', 8)"))
        .await
        .unwrap();
    old.batch_execute("COMMIT").await.unwrap_err();
    assert_eq!(query_i64(&new, "SELECT count(*) FROM notes").await, 0);
}

#[tokio::test]
async fn max_idle_is_transaction_local_and_keeps_shorter_timeout() {
    let (_database, session, _) = fenced_database().await;
    let idle = "SELECT setting::bigint FROM pg_settings WHERE name LIKE 'idle_in_transaction%'";

    for (session_timeout, argument, expected) in
        [(0, "", 30_000), (20_000, "", 20_000), (0, ", max_idle => '0'", 0)]
    {
        let set = format!("SET idle_in_transaction_session_timeout = {session_timeout}");
        session.batch_execute(&set).await.unwrap();

        let fence = format!("BEGIN; SELECT leasehold.fence('a', 7{argument})");
        session.batch_execute(&fence).await.unwrap();
        assert_eq!(query_i64(&session, idle).await, expected);

        session.batch_execute("COMMIT").await.unwrap();
        assert_eq!(query_i64(&session, idle).await, session_timeout);
    }
}

#[tokio::test]
async fn holder_paused_in_copy_blocks_fence_until_terminated() {
    let (database, old, new) = fenced_database().await;
    let pid = query_i64(&old, "SELECT pg_backend_pid()::bigint").await;
    old.batch_execute("BEGIN; SELECT leasehold.fence('a', 7)").await.unwrap();
    let _paused = old.copy_in::<_, &[u8]>("COPY notes (token) FROM STDIN").await.unwrap();

    let terminate = async {
        wait_for_blocked_session(&database).await;
        execute(&database.url(), &format!("SELECT pg_terminate_backend({pid})")).await;
    };
    let (passed, ()) = tokio::join!(new.batch_execute("SELECT leasehold.fence('a', 8)"), terminate);
    passed.unwrap();
}

#[tokio::test]
async fn bad_arguments_and_a_read_only_transaction_are_errors() {
    let (_database, session, _) = fenced_database().await;

    for (arguments, expected) in [
        ("NULL, 7", "no argument may be null"),
        ("'a', NULL", "no argument may be null"),
        ("'a', 7, max_idle => NULL", "no argument may be null"),
        ("'', 7", "invalid key: must be 1 to 1024 bytes, value=`0 bytes`"),
        ("repeat('ä', 513), 7", "value=`1026 bytes`"),
        ("'a', 0", "invalid token: must be 1 to "),
        ("'a', 9000000000000000", "an hour ahead of this server's clock, value=`9000000000000000`"),
        ("'a', 7, max_idle => '-1s'", "invalid max_idle: must be 0 to 24 days"),
    ] {
        let (code, message) =
            expect_error(&session, &format!("SELECT leasehold.fence({arguments})")).await;
        assert!(
            code.starts_with("22") && message.contains(expected),
            "{arguments}: {code} {message}"
        );
    }

    assert_eq!(
        expect_error(&session, "BEGIN READ ONLY; SELECT leasehold.fence('a', 7)").await.0,
        "25006"
    );
}

#[tokio::test]
async fn stale_token_is_rejected_after_forget_fences_even_in_old_snapshot() {
    let (_database, old, new) = fenced_database().await;
    let now = "(date_part('epoch', now()) * 1000000)::bigint";
    let fences = format!(
        "SELECT leasehold.fence('idle', 8), leasehold.fence('fresh', {now}),
            leasehold.fence('busy', 8), leasehold.fence('busy', 8)"
    );
    new.batch_execute(&fences).await.unwrap();
    old.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await.unwrap();

    assert_eq!(query_i64(&new, "SELECT leasehold.forget_fences('1 day')").await, 1);
    assert_eq!(expect_error(&old, "SELECT leasehold.fence('idle', 7)").await.0, STALE_FENCE);

    let passing = format!(
        "SELECT leasehold.fence('busy', 8), leasehold.fence('idle', {now}, shared => true)"
    );
    new.batch_execute(&passing).await.unwrap();
    let old_reader = "SELECT leasehold.fence('idle', 7, shared => true)";
    assert_eq!(expect_error(&new, old_reader).await.0, STALE_FENCE);
}

#[tokio::test]
async fn two_grants_allow_fence_but_no_table_access() {
    let (database, owner, _) = fenced_database().await;
    let user = new_user();
    let application = session(&database.url_as(&user)).await;
    let fence = "SELECT leasehold.fence('a', 7)";

    for privilege in ["USAGE ON SCHEMA leasehold", "EXECUTE ON FUNCTION leasehold.fence"] {
        assert_eq!(expect_error(&application, fence).await.0, "42501");
        owner.batch_execute(&format!("GRANT {privilege} TO {user}")).await.unwrap();
    }
    application.batch_execute(fence).await.unwrap();

    for sql in ["DELETE FROM leasehold.fences", "SELECT leasehold.forget_fences('0')"] {
        assert_eq!(expect_error(&application, sql).await.0, "42501");
    }
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "it needs Linux's TCP_USER_TIMEOUT")]
async fn max_idle_rolls_back_holder_paused_while_receiving_result() {
    let (database, _, new) = fenced_database().await;
    let (old, mut socket) =
        tokio_postgres::connect(&database.url(), tokio_postgres::NoTls).await.unwrap();
    tokio::select! {
        passed = old.batch_execute("BEGIN; SELECT leasehold.fence('a', 7, max_idle => '2s')") => {
            passed.unwrap();
        }
        ended = &mut socket => panic!("{ended:?}"),
    }

    // The query is sent, and then the socket is never read again.
    let large = "SELECT repeat('x', 10000) FROM generate_series(1, 20000)";
    let mut reading = Box::pin(old.batch_execute(large));
    assert!(futures::poll!(&mut reading).is_pending() && futures::poll!(&mut socket).is_pending());
    expect_in_time("the new holder passes", new.batch_execute("SELECT leasehold.fence('a', 8)"))
        .await
        .unwrap();
}

#[tokio::test]
async fn fence_name_identifies_one_lock_across_prefixes() {
    let (database, session, _) = fenced_database().await;
    let backend = connect(database.url()).await;
    let with_prefix = |prefix| Locker::new(Prefix::new(backend.clone(), prefix).unwrap());
    let passes = async |lease: &Lease| {
        let name = lease.fence_name();
        let token = i64::try_from(lease.token().get()).unwrap();
        session.execute("SELECT leasehold.fence($1, $2)", &[&name, &token]).await.is_ok()
    };

    let shop = with_prefix("shop:").acquire("report").await.unwrap();
    let billing = with_prefix("billing:").acquire("report").await.unwrap();
    assert!(passes(&billing).await && passes(&shop).await);

    let unprefixed = Locker::new(backend.clone());
    unprefixed.revoke("shop:report").await.unwrap();
    let next = unprefixed.acquire("shop:report").await.unwrap();
    assert!(passes(&next).await && !passes(&shop).await);

    let both = with_prefix("shop:").lock_all(["a", "b"]).acquire().await.unwrap();
    assert_eq!(both.fence_name("b").as_deref(), Some("shop:b"));
}

#[tokio::test]
async fn lock_all_example_of_the_guide_fences_both_keys() -> Result<(), Box<dyn std::error::Error>>
{
    let url = Database::new().url();
    let locker = Locker::new(connect(&url).await);
    let mut client = session(&url).await;
    client.batch_execute("CREATE TABLE accounts (name text, balance int)").await?;
    let stale_token = locker.lock("account:b").await?.token();

    let set = locker.lock_all(["account:a", "account:b"]).await?;
    let transaction = client.transaction().await?;
    // The keys come in sorted order, so two transfers can't deadlock.
    for (key, token) in set.tokens() {
        let name = set.fence_name(key.as_str());
        transaction
            .execute("SELECT leasehold.fence($1, $2)", &[&name, &i64::try_from(token)?])
            .await?;
    }
    transaction.execute("UPDATE accounts SET balance = balance - 10 WHERE name = 'a'", &[]).await?;
    transaction.execute("UPDATE accounts SET balance = balance + 10 WHERE name = 'b'", &[]).await?;
    transaction.commit().await?;

    let refused =
        client.batch_execute(&format!("SELECT leasehold.fence('account:b', {stale_token})")).await;
    assert_eq!(refused.unwrap_err().code().unwrap().code(), STALE_FENCE);
    Ok(())
}
