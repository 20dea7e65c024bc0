//! Tests `response_timeout` in a client that is paused while its response arrives.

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

/// When the executor resumes, it finds the response and the expired timer at the same time.
#[tokio::test]
async fn timely_response_is_accepted_even_if_read_after_the_timeout() {
    let server = RedisServer::start();
    let config = without_recovery(&server).runtime(support::runtime()).response_timeout(TIMEOUT);
    let backend = config.connect().await.unwrap();
    let request = exclusive("k");
    expect_granted(&backend, &request).await;

    server.pause();
    let mut releasing = backend.release(request.key(), request.id());
    assert!(futures::poll!(&mut releasing).is_pending());
    // Let the connection's task write the request.
    tokio::task::yield_now().await;

    let deadline = backend.runtime().now() + TIMEOUT + TIMEOUT / 10;
    server.resume();
    until("the timeout has passed", || backend.runtime().now() > deadline);
    assert_eq!(releasing.await.unwrap(), Release::Released);
}

/// After SIGCONT, tokio fires its timers before it polls its sockets.
#[tokio::test(flavor = "multi_thread")]
async fn response_that_arrives_during_sigstop_is_accepted() {
    // The test runs itself in a subprocess, which takes this branch.
    if let Ok(url) = env::var("STOPPED_URL") {
        let backend = without_recovery_at(url).response_timeout(TIMEOUT).connect().await.unwrap();
        expect_granted(&backend, &exclusive("connected")).await;
        io::stdin().read_line(&mut String::new()).unwrap();
        expect_granted(&backend, &exclusive("k")).await;
        return;
    }

    let server = RedisServer::start();
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["paused_client::response_that_arrives_during_sigstop_is_accepted", "--exact"]);
    command.env("STOPPED_URL", server.url()).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut client = command.spawn().unwrap();
    until("the client connects", || server.names().iter().any(|name| name.contains("connected")));

    server.command(&["CLIENT", "PAUSE", "60000", "WRITE"]);
    // Closing stdin makes the client send its next request.
    drop(client.stdin.take());
    until("the request arrives", || server.info("clients", "blocked_clients").unwrap() == "1");

    pause(&client.id().to_string());
    server.command(&["CLIENT", "UNPAUSE"]);
    support::runtime().sleep(TIMEOUT + TIMEOUT / 10).await;
    resume(&client.id().to_string());

    let stdout = String::from_utf8(client.wait_with_output().unwrap().stdout).unwrap();
    assert!(stdout.contains("1 passed"), "{stdout}");
}

/// Responses are read in order, so the delays would add up if each call made its own final check of
/// the socket.
#[tokio::test(flavor = "multi_thread")]
async fn calls_without_a_response_time_out_together() {
    let server = RedisServer::start();
    let backend =
        without_recovery(&server).response_timeout(TIMEOUT).lanes(1).connect().await.unwrap();
    let clock = backend.runtime();
    let key = &key("k");
    let inspect = async |_| (backend.inspect(key).await, clock.now());

    // Fast responses raise the limit on requests in flight.
    join_all((0..2_000).map(inspect)).await;

    server.pause();
    let mut ends = Vec::new();
    for (result, end) in join_all((0..500).map(inspect)).await {
        assert_eq!(result.unwrap_err().effect(), Effect::Unknown);
        ends.push(end);
    }

    let spread = ends[499].since(ends[0]);
    assert!(spread < TIMEOUT / 2, "{spread:?}");
}
