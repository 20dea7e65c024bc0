//! Runs the `Locker` tests for racing threads and abandoned futures on Redis.

#[path = "../../../lock-api/tests/it/threads/cases.rs"]
mod cases;

use std::{cell::Cell, sync::Arc, thread};

use futures::executor::block_on;
use leasehold::{Guard, wrap::QuorumBackend};

use crate::support::{RedisServer, defaults, lenient_locker, registered_count};

async fn two_clients() -> (RedisServer, cases::Clients) {
    let server = RedisServer::start();
    let connect = async || defaults(server.url()).connect().await.unwrap();
    let (first, second) = tokio::join!(connect(), connect());
    (server, [Arc::new(first), Arc::new(second)])
}

cases::enrol!(two_clients);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_poll_receives_the_responses_of_a_quorum() {
    let servers = [(); 3].map(|()| RedisServer::start());
    let connect = async || {
        let urls = servers.each_ref().map(RedisServer::url);
        let nodes = urls.map(|url| move || defaults(url.clone()).connect());
        QuorumBackend::connect(nodes).await.unwrap()
    };
    let (first, second) = tokio::join!(connect(), connect());

    cases::late_polls_still_receive_responses([Arc::new(first), Arc::new(second)]).await;
}

/// The process could exit together with that thread.
#[test]
fn thread_that_drops_the_last_guard_deregisters_before_exit() {
    fn drop_in_task(guard: Guard) {
        let tokio = tokio::runtime::Builder::new_current_thread().build().unwrap();
        tokio.block_on(tokio.spawn(async { drop(guard) })).unwrap();
    }
    thread_local! {
        static KEPT: Cell<Option<Guard>> = const { Cell::new(None) };
    }

    let server = RedisServer::start();
    let registered = || registered_count(&server);
    let empty = registered();

    for dispose in [drop_in_task, |guard| KEPT.set(Some(guard))].repeat(5) {
        let process = || {
            // Initialize this thread-local first, so that it is destroyed last.
            KEPT.set(None);
            let locker = lenient_locker(block_on(defaults(server.url()).connect()).unwrap());
            let guard = block_on(locker.lock("k")).unwrap();
            drop(locker);
            assert_ne!(registered(), empty);
            dispose(guard);
        };

        thread::scope(|scope| scope.spawn(process).join().unwrap());
        assert_eq!(registered(), empty);
    }
}
