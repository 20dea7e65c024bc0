//! A client that stands still while its answer arrives.

use std::{
    env, io,
    process::{Command, Stdio},
    time::Duration,
};

use futures::future::join_all;
use leasehold::{Effect, LockBackend, Release};

use crate::support::{
    self, RedisServer, exclusive, expect_granted, key,
    server::{pause, resume, until},
    without_recovery, without_recovery_at,
};

const TIMEOUT: Duration = Duration::from_secs(1);

/// The answer and the end of its time are noticed together, when the executor goes on.
#[tokio::test]
async fn an_answer_that_came_in_time_counts_although_it_is_read_late() {
    let server = RedisServer::start();
    let config = without_recovery(&server).runtime(support::runtime()).response_timeout(TIMEOUT);
    let (backend, request) = (config.connect().await.unwrap(), exclusive("k"));
    expect_granted(&backend, &request).await;
    server.pause();
    let mut releasing = backend.release(request.key(), request.id());
    assert!(futures::poll!(&mut releasing).is_pending());
    // The socket's task writes it.
    tokio::task::yield_now().await;
    let end = backend.runtime().now() + TIMEOUT + TIMEOUT / 10;
    server.resume();
    until("its time is over", || backend.runtime().now() > end);
    assert_eq!(releasing.await.unwrap(), Release::Released);
}

/// After SIGCONT, tokio fires its timers before it looks at its sockets again.
#[tokio::test(flavor = "multi_thread")]
async fn an_answer_counts_although_the_process_was_stopped() {
    if let Ok(url) = env::var("STOPPED_URL") {
        let backend = without_recovery_at(url).response_timeout(TIMEOUT).connect().await.unwrap();
        expect_granted(&backend, &exclusive("connected")).await;
        io::stdin().read_line(&mut String::new()).unwrap();
        expect_granted(&backend, &exclusive("k")).await;
        return;
    }
    let server = RedisServer::start();
    let mut same = Command::new(env::current_exe().unwrap());
    same.args(["paused_client::an_answer_counts_although_the_process_was_stopped", "--exact"]);
    same.env("STOPPED_URL", server.url()).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut client = same.spawn().unwrap();
    until("it has connected", || server.names().iter().any(|name| name.contains("connected")));
    server.command(&["CLIENT", "PAUSE", "60000", "WRITE"]);
    drop(client.stdin.take());
    until("it has asked", || server.info("clients", "blocked_clients").unwrap() == "1");
    pause(&client.id().to_string());
    server.command(&["CLIENT", "UNPAUSE"]);
    support::runtime().sleep(TIMEOUT + TIMEOUT / 10).await;
    resume(&client.id().to_string());
    let said = String::from_utf8(client.wait_with_output().unwrap().stdout).unwrap();
    assert!(said.contains("1 passed"), "{said}");
}

/// Answers are taken in their order, so a last look for each would add up.
#[tokio::test(flavor = "multi_thread")]
async fn calls_that_get_no_answer_fail_together() {
    let server = RedisServer::start();
    let backend =
        without_recovery(&server).response_timeout(TIMEOUT).lanes(1).connect().await.unwrap();
    let (clock, key) = (backend.runtime(), &key("k"));
    let ask = async |_| (backend.inspect(key).await, clock.now());
    // Quick answers widen the window.
    join_all((0..2_000).map(ask)).await;
    server.pause();
    let mut ends = Vec::new();
    for (answer, end) in join_all((0..500).map(ask)).await {
        assert_eq!(answer.unwrap_err().effect(), Effect::Unknown);
        ends.push(end);
    }
    let spread = ends[499].since(ends[0]);
    assert!(spread < TIMEOUT / 2, "{spread:?}");
}
