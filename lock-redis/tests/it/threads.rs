//! The façade's cases of threads and of futures that are left, on Redis.

#[path = "../../../lock-api/tests/it/threads/cases.rs"]
mod cases;

use std::{cell::Cell, sync::Arc, thread};

use futures::executor::block_on;
use leasehold::{Guard, wrap::QuorumBackend};

use crate::support::{RedisServer, defaults, lenient_locker};

async fn two_clients() -> (RedisServer, cases::Clients) {
    let server = RedisServer::start();
    let connect = async || defaults(server.url()).connect().await.unwrap();
    let (first, second) = tokio::join!(connect(), connect());
    (server, [Arc::new(first), Arc::new(second)])
}

cases::enrol!(two_clients);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_caller_that_polls_late_gets_the_answers_of_a_quorum() {
    let servers = [(); 3].map(|()| RedisServer::start());
    let connect = async || {
        let urls = servers.each_ref().map(RedisServer::url);
        let nodes = urls.map(|url| move || defaults(url.clone()).connect());
        QuorumBackend::connect(nodes).await.unwrap()
    };
    let (first, second) = tokio::join!(connect(), connect());
    cases::a_caller_that_polls_late_gets_the_answers([Arc::new(first), Arc::new(second)]).await;
}

/// The process could end with that thread.
#[test]
fn the_thread_that_drops_the_last_guard_ends_after_the_sign_off() {
    fn in_a_task(guard: Guard) {
        let tokio = tokio::runtime::Builder::new_current_thread().build().unwrap();
        tokio.block_on(tokio.spawn(async { drop(guard) })).unwrap();
    }
    thread_local! {
        static KEPT: Cell<Option<Guard>> = const { Cell::new(None) };
    }
    let server = RedisServer::start();
    let registered = || server.command(&["ZCARD", "lh:here"]);
    let nobody = registered();

    for end in [in_a_task, |guard| KEPT.set(Some(guard))].repeat(5) {
        let process = || {
            // Used first, so that it is destroyed last.
            KEPT.set(None);
            let locker = lenient_locker(block_on(defaults(server.url()).connect()).unwrap());
            let guard = block_on(locker.lock("k")).unwrap();
            drop(locker);
            assert_ne!(registered(), nobody);
            end(guard);
        };
        thread::scope(|scope| scope.spawn(process).join().unwrap());
        assert_eq!(registered(), nobody);
    }
}
