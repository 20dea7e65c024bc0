//! Tests that commands and subscriptions move to the right server after a failure.

use std::time::Duration;

use leasehold::{
    LockBackend,
    backend::{AcquireRequest, AdminBackend},
};
use leasehold_redis::RedisBackend;

use super::{hold, subscribe_to_grants};
use crate::support::{RedisServer, Relay, process::Process, server::until, without_recovery};

/// A primary and its replica, with an address that the test can point to either. Changing the
/// address does not affect open connections.
struct MovableAddress {
    old: RedisServer,
    new: RedisServer,
    folder: tempfile::TempDir,
}

impl MovableAddress {
    fn start() -> Self {
        let old = RedisServer::start();
        let new = RedisServer::replica_of(&old);
        let servers = Self { old, new, folder: tempfile::tempdir().unwrap() };
        servers.point_to(&servers.old);
        servers
    }

    fn point_to(&self, server: &RedisServer) {
        let address = self.folder.path().join("primary");
        let _may_not_exist = std::fs::remove_file(&address);
        let socket = server.url().replace("redis+unix://", "");
        std::os::unix::fs::symlink(socket, &address).unwrap();
    }

    fn process(&self) -> Process {
        let address = self.folder.path().join("primary");
        let config = RedisBackend::builder(format!("redis+unix://{}", address.display()));
        Process::start(config.ticket_ttl(Duration::from_millis(600)))
    }

    /// Acquires `k` without recovery, since a quarantine would wait for the old server's clients.
    fn hold_on_new_server(&self) -> AcquireRequest {
        hold(&Process::start(without_recovery(&self.new)), "k")
    }
}

/// The old server keeps serving, as it would after a partition or a change of address.
#[test]
fn commands_follow_the_subscription_to_a_new_server() {
    let servers = MovableAddress::start();
    let holder = servers.process();
    let waiter = servers.process();
    subscribe_to_grants(&waiter, &holder);

    servers.new.command(&["REPLICAOF", "NO", "ONE"]);
    servers.point_to(&servers.new);
    servers.old.command(&["CLIENT", "KILL", "TYPE", "pubsub"]);

    let lease = servers.hold_on_new_server();
    until("commands reach the new server", || {
        waiter.run_for(Duration::from_millis(50));
        let state = waiter.run(waiter.backend.inspect(lease.key())).unwrap();
        !state.leases.is_empty()
    });
}

#[test]
fn revocation_message_is_replicated() {
    let servers = MovableAddress::start();
    let mut subscriber = servers.new.client();
    subscriber.call(&["PSUBSCRIBE", "lh:*"]).unwrap();
    let holder = servers.process();
    let lease = hold(&holder, "k");

    holder.run(holder.backend.revoke(lease.key())).unwrap();
    servers.old.command(&["PUBLISH", "lh:end", "end"]);

    let mut messages = std::iter::repeat_with(|| subscriber.read().unwrap().list().pop().unwrap());
    assert_eq!(messages.next().unwrap().text(), "epoch");
    assert!(messages.next().unwrap().text().starts_with("entered "));
    assert!(messages.next().unwrap().text().starts_with("revoked "));
}

#[test]
fn subscription_follows_commands_after_a_failover() {
    let servers = MovableAddress::start();
    let holder = servers.process();
    let waiter = servers.process();
    subscribe_to_grants(&waiter, &holder);

    let MovableAddress { old, new, .. } = &servers;
    new.command(&["REPLICAOF", "NO", "ONE"]);
    old.command(&["REPLICAOF", "127.0.0.1", &new.listen().to_string()]);
    servers.point_to(new);

    until("the waiter subscribes at the new primary", || {
        waiter.run_for(Duration::from_millis(50));
        !new.command(&["PUBSUB", "CHANNELS", "lh:process:*"]).list().is_empty()
    });
}

/// The server still counts the subscriber, so only a ping without a response reveals the fault.
#[test]
fn silent_subscription_is_replaced() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let config = RedisBackend::builder(relay.url())
        .without_quarantine()
        .response_timeout(Duration::from_secs(5))
        .connection_timeout(Duration::from_secs(3))
        .ticket_ttl(Duration::from_millis(600));
    let holder = Process::start(config.clone());
    let waiter = Process::start(config);
    subscribe_to_grants(&waiter, &holder);

    relay.silence_subscriptions();
    let before = relay.subscriptions();
    until("the client resubscribes", || {
        waiter.run_for(Duration::from_millis(5));
        relay.subscriptions() > before
    });
}

/// With `min-replicas-to-write`, such a primary rejects all scripts but keeps its subscribers.
#[test]
fn process_leaves_a_primary_that_lost_its_replicas() {
    let servers = MovableAddress::start();
    let holder = servers.process();
    let waiter = servers.process();
    subscribe_to_grants(&waiter, &holder);

    servers.old.command(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    servers.new.command(&["REPLICAOF", "NO", "ONE"]);
    servers.point_to(&servers.new);

    let lease = servers.hold_on_new_server();
    until("commands reach the new server", || {
        waiter.run_for(Duration::from_millis(50));
        let state = waiter.run(waiter.backend.inspect(lease.key()));
        state.is_ok_and(|state| !state.leases.is_empty())
    });
}
