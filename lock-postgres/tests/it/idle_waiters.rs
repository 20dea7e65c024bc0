//! Tests how often waiters poll behind a long-lived holder, if a pooler keeps notifications away.

use futures::future::join_all;
use leasehold_test_servers::{PostgresServer, Relay, postgres::Pooler};

use crate::support::{LONG, RUNTIME, SECOND, connect_locker, expect_in_time, wait_until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "in `./test setups`: it needs PgBouncer"]
async fn idle_queue_slows_polling_except_for_first_waiter_and_readers() {
    let server = PostgresServer::start();
    let pooler = Pooler::in_front_of(&server);
    let leader = connect_locker(server.url()).await;
    let guard = leader.lock("k").keep_alive().await.unwrap();

    let port = pooler.url().parse::<tokio_postgres::Config>().unwrap().get_ports()[0];
    let relays = [port; 3].map(Relay::to_port);
    let url = |relay: &Relay| format!("postgres://postgres@127.0.0.1:{}/postgres", relay.port());
    let requests = [
        connect_locker(url(&relays[0])).await.lock("k"),
        connect_locker(url(&relays[1])).await.lock("k"),
        connect_locker(url(&relays[2])).await.read("k"),
    ];
    let mut waiters = Vec::new();
    for request in requests {
        waiters.push(tokio::spawn(async { request.wait(LONG * 2).await.unwrap().token() }));
        let waits = || async { leader.inspect("k").await.unwrap().waiters.len() == waiters.len() };
        wait_until("the waiter is queued", waits).await;
    }

    let calls_within = async |time| {
        let before = relays.each_ref().map(|relay| relay.round_trips());
        RUNTIME.sleep(time).await;
        [0, 1, 2].map(|index| relays[index].round_trips() - before[index])
    };

    // Polling slows down only after the queue has not moved for 10 s.
    let [first, second, _] = calls_within(SECOND * 11).await;
    assert!(second * 2 > first, "{first}, {second}");

    let [first, second, reader] = calls_within(SECOND * 5).await;
    assert!(second <= 8 && first.min(reader) > second * 2, "{first}, {second}, {reader}");

    drop(guard);
    let tokens = expect_in_time("all waiters are served", join_all(waiters)).await;
    assert!(tokens.into_iter().map(Result::unwrap).is_sorted(), "waiters were reordered");
}
