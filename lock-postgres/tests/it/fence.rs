//! `leasehold.fence`, installed alone.

use leasehold::{
    FencingToken, Lease, LeaseId, Locker,
    fenced::{Admission, Fence, FenceGate},
    wrap::Prefix,
};
use leasehold_postgres::{FENCE_SQL, STALE_FENCE};
use tokio_postgres::Client;

use crate::support::{Database, connect, new_user, number, run, session, soon, until};

/// A database with the fence and a table `notes`, and two sessions of it.
async fn fenced() -> (Database, Client, Client) {
    let database = Database::new();
    run(&database.url(), &format!("{FENCE_SQL} CREATE TABLE notes (n serial, token bigint)")).await;
    let (old, new) = (session(&database.url()).await, session(&database.url()).await);
    (database, old, new)
}

/// The SQLSTATE and the message with which these statements fail.
async fn refusal(session: &Client, sql: &str) -> (String, String) {
    let error = session.batch_execute(sql).await.expect_err(sql);
    let error = error.as_db_error().unwrap();
    (error.code().code().to_owned(), error.message().to_owned())
}

async fn until_one_is_blocked(database: &Database) {
    let watcher = session(&database.url()).await;
    let blocked = "SELECT count(*) FROM pg_stat_activity
        WHERE datname = current_database() AND wait_event_type = 'Lock'";
    until("a fence waits", || async { number(&watcher, blocked).await == 1 }).await;
}

#[cfg(feature = "__slow_tests")]
#[tokio::test]
async fn the_fence_decides_as_the_gate_does_on_every_sequence_of_three() {
    let (_database, session, _) = fenced().await;
    session.batch_execute("SET synchronous_commit = off").await.unwrap();
    let check = session.prepare("SELECT leasehold.fence($1, $2, $3, $4)").await.unwrap();
    // Of three tokens, two owners and two modes.
    for sequence in 0..12_u16.pow(3) {
        let mut gate = FenceGate::default();
        for n in [sequence % 12, sequence / 12 % 12, sequence / 144] {
            let token = FencingToken::new((n / 4 + 1).into()).unwrap();
            let owner = LeaseId::from_bytes([u8::from(n & 1 > 0); 16]);
            let (key, shared) = (sequence.to_string(), n & 2 > 0);
            let (number, id) = (i64::from(n / 4 + 1), owner.expose_hex());
            let said = session.execute(&check, &[&key, &number, &id, &shared]).await;
            let said = said.map(drop).map_err(|error| {
                let error = error.as_db_error().unwrap();
                assert_eq!(error.code().code(), STALE_FENCE);
                error.detail().unwrap().to_owned()
            });
            match gate.admit(Fence { token, owner, shared }) {
                Admission::Admitted => assert_eq!(said, Ok(()), "{sequence}"),
                Admission::Refused(stale) => assert_eq!(said, Err(stale.newest.to_string())),
            }
        }
    }
}

#[tokio::test]
async fn a_holder_who_ignores_the_refusal_writes_nothing() {
    let (_database, old, new) = fenced().await;
    new.batch_execute("SELECT leasehold.fence('a', 8)").await.unwrap();
    old.batch_execute("BEGIN; INSERT INTO notes (token) VALUES (7)").await.unwrap();
    let (code, message) = refusal(&old, "SELECT leasehold.fence('a', 7)").await;
    assert_eq!(
        (&*code, &*message),
        (STALE_FENCE, "stale fence: token 7 after 8 was seen, key=`a`")
    );
    refusal(&old, "INSERT INTO notes (token) VALUES (7)").await;
    old.batch_execute("COMMIT").await.unwrap();
    assert_eq!(number(&new, "SELECT count(*) FROM notes").await, 0);
}

#[tokio::test]
async fn the_next_fence_waits_for_a_holder_who_is_past_its_own() {
    let (database, old, new) = fenced().await;
    for (key, level) in ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"].iter().enumerate() {
        let begin = format!("BEGIN ISOLATION LEVEL {level}; SELECT leasehold.fence('{key}'");
        old.batch_execute(&format!("{begin}, 7)")).await.unwrap();
        let next = format!("{begin}, 8)");
        let commit = async {
            until_one_is_blocked(&database).await;
            old.batch_execute("INSERT INTO notes (token) VALUES (7); COMMIT").await.unwrap();
        };
        let (passed, ()) = tokio::join!(new.batch_execute(&next), commit);
        if key > 0 {
            // Its snapshot is older than that commit.
            assert_eq!(passed.unwrap_err().code().unwrap().code(), "40001", "{level}");
            new.batch_execute("ROLLBACK").await.unwrap();
            new.batch_execute(&next).await.unwrap();
        }
        let seen = number(&new, "SELECT count(*) FROM notes").await;
        assert_eq!(usize::try_from(seen), Ok(key + 1), "{level}");
        new.batch_execute("COMMIT").await.unwrap();
    }
}

#[tokio::test]
async fn a_holder_who_pauses_in_its_transaction_is_rolled_back_after_max_idle() {
    let (_database, old, new) = fenced().await;
    let paused = "BEGIN; SELECT leasehold.fence('a', 7, max_idle => '200ms');
        INSERT INTO notes (token) VALUES (7)";
    old.batch_execute(paused).await.unwrap();
    soon("the next passes", new.batch_execute("SELECT leasehold.fence('a', 8)")).await.unwrap();
    old.batch_execute("COMMIT").await.unwrap_err();
    assert_eq!(number(&new, "SELECT count(*) FROM notes").await, 0);
}

#[tokio::test]
async fn max_idle_lasts_for_the_transaction_and_never_lengthens_the_users_own() {
    let (_database, session, _) = fenced().await;
    let idle = "SELECT setting::bigint FROM pg_settings WHERE name LIKE 'idle_in_transaction%'";
    for (own, argument, expected) in
        [(0, "", 30_000), (20_000, "", 20_000), (0, ", max_idle => '0'", 0)]
    {
        let set = format!("SET idle_in_transaction_session_timeout = {own}");
        session.batch_execute(&set).await.unwrap();
        let fence = format!("BEGIN; SELECT leasehold.fence('a', 7{argument})");
        session.batch_execute(&fence).await.unwrap();
        assert_eq!(number(&session, idle).await, expected);
        session.batch_execute("COMMIT").await.unwrap();
        assert_eq!(number(&session, idle).await, own);
    }
}

#[tokio::test]
async fn a_holder_who_pauses_inside_copy_blocks_the_next_until_it_is_terminated() {
    let (database, old, new) = fenced().await;
    let pid = number(&old, "SELECT pg_backend_pid()::bigint").await;
    old.batch_execute("BEGIN; SELECT leasehold.fence('a', 7)").await.unwrap();
    let _paused = old.copy_in::<_, &[u8]>("COPY notes (token) FROM STDIN").await.unwrap();
    let terminate = async {
        until_one_is_blocked(&database).await;
        run(&database.url(), &format!("SELECT pg_terminate_backend({pid})")).await;
    };
    let (passed, ()) = tokio::join!(new.batch_execute("SELECT leasehold.fence('a', 8)"), terminate);
    passed.unwrap();
}

#[tokio::test]
async fn bad_arguments_and_a_read_only_transaction_are_errors() {
    let (_database, session, _) = fenced().await;
    for (arguments, words) in [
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
            refusal(&session, &format!("SELECT leasehold.fence({arguments})")).await;
        assert!(code.starts_with("22") && message.contains(words), "{arguments}: {code} {message}");
    }
    assert_eq!(
        refusal(&session, "BEGIN READ ONLY; SELECT leasehold.fence('a', 7)").await.0,
        "25006"
    );
}

#[tokio::test]
async fn a_forgotten_key_still_refuses_its_old_holders_also_in_an_older_snapshot() {
    let (_database, old, new) = fenced().await;
    let now = "(date_part('epoch', now()) * 1000000)::bigint";
    let fences = format!(
        "SELECT leasehold.fence('idle', 8), leasehold.fence('fresh', {now}),
            leasehold.fence('busy', 8), leasehold.fence('busy', 8)"
    );
    new.batch_execute(&fences).await.unwrap();
    old.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await.unwrap();
    assert_eq!(number(&new, "SELECT leasehold.forget_fences('1 day')").await, 1);
    assert_eq!(refusal(&old, "SELECT leasehold.fence('idle', 7)").await.0, STALE_FENCE);

    let passing = format!(
        "SELECT leasehold.fence('busy', 8), leasehold.fence('idle', {now}, shared => true)"
    );
    new.batch_execute(&passing).await.unwrap();
    let old_reader = "SELECT leasehold.fence('idle', 7, shared => true)";
    assert_eq!(refusal(&new, old_reader).await.0, STALE_FENCE);
}

#[tokio::test]
async fn an_application_needs_two_grants_and_can_then_not_touch_the_table() {
    let ((database, owner, _), user) = (fenced().await, new_user());
    let application = session(&database.url_as(&user)).await;
    let fence = "SELECT leasehold.fence('a', 7)";
    for what in ["USAGE ON SCHEMA leasehold", "EXECUTE ON FUNCTION leasehold.fence"] {
        assert_eq!(refusal(&application, fence).await.0, "42501");
        owner.batch_execute(&format!("GRANT {what} TO {user}")).await.unwrap();
    }
    application.batch_execute(fence).await.unwrap();
    for sql in ["DELETE FROM leasehold.fences", "SELECT leasehold.forget_fences('0')"] {
        assert_eq!(refusal(&application, sql).await.0, "42501");
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_holder_who_pauses_while_it_receives_a_result_is_rolled_back_after_max_idle() {
    let (database, _, new) = fenced().await;
    let (old, mut socket) =
        tokio_postgres::connect(&database.url(), tokio_postgres::NoTls).await.unwrap();
    tokio::select! {
        passed = old.batch_execute("BEGIN; SELECT leasehold.fence('a', 7, max_idle => '2s')") => {
            passed.unwrap();
        }
        ended = &mut socket => panic!("{ended:?}"),
    }
    // The query is sent, and then nobody reads the socket.
    let large = "SELECT repeat('x', 10000) FROM generate_series(1, 20000)";
    let mut reading = Box::pin(old.batch_execute(large));
    assert!(futures::poll!(&mut reading).is_pending() && futures::poll!(&mut socket).is_pending());
    soon("the next passes", new.batch_execute("SELECT leasehold.fence('a', 8)")).await.unwrap();
}

#[tokio::test]
async fn under_prefixes_each_lock_has_one_name_to_fence_and_no_other_has_it() {
    let (database, session, _) = fenced().await;
    let backend = connect(database.url()).await;
    let under = |prefix| Locker::new(Prefix::new(backend.clone(), prefix).unwrap());
    let passes = async |lease: &Lease| {
        let (name, token) = (lease.fence_name(), i64::try_from(lease.token().get()).unwrap());
        session.execute("SELECT leasehold.fence($1, $2)", &[&name, &token]).await.is_ok()
    };
    let shop = under("shop:").acquire("report").await.unwrap();
    let billing = under("billing:").acquire("report").await.unwrap();
    assert!(passes(&billing).await && passes(&shop).await);

    let command = Locker::new(backend.clone());
    command.revoke("shop:report").await.unwrap();
    let next = command.acquire("shop:report").await.unwrap();
    assert!(passes(&next).await && !passes(&shop).await);
    let both = under("shop:").lock_all(["a", "b"]).acquire().await.unwrap();
    assert_eq!(both.fence_name("b").as_deref(), Some("shop:b"));
}

#[tokio::test]
async fn the_transfer_of_the_guide_fences_both_keys() -> Result<(), Box<dyn std::error::Error>> {
    let url = Database::new().url();
    let locker = Locker::new(connect(&url).await);
    let mut client = session(&url).await;
    client.batch_execute("CREATE TABLE accounts (name text, balance int)").await?;
    let late = locker.lock("account:b").await?.token();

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
        client.batch_execute(&format!("SELECT leasehold.fence('account:b', {late})")).await;
    assert_eq!(refused.unwrap_err().code().unwrap().code(), STALE_FENCE);
    Ok(())
}
