//! Where a process listens, when a connection or its server is no longer the right one.

use std::time::Duration;

use leasehold::{
    LockBackend,
    backend::{AcquireRequest, AdminBackend},
};
use leasehold_redis::RedisBackend;

use super::{hold, subscribe_to_grants};
use crate::support::{RedisServer, Relay, process::Process, server::until, without_recovery};

/// Two servers, and an address that leads to the first of them, until it is said to lead to the
/// other. Connections stay where they are.
struct Moving {
    old: RedisServer,
    new: RedisServer,
    folder: tempfile::TempDir,
}

impl Moving {
    fn start() -> Self {
        let old = RedisServer::start();
        let new = RedisServer::replica_of(&old);
        let moving = Self { old, new, folder: tempfile::tempdir().unwrap() };
        moving.point_to(&moving.old);
        moving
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

    /// By a process without quarantine: others wait for those that are still at the old server.
    fn held_at_the_new_server(&self) -> AcquireRequest {
        hold(&Process::start(without_recovery(&self.new)), "k")
    }
}

/// The old server goes on as before: it was cut off, or the address was changed under it.
#[test]
fn commands_do_not_stay_on_another_server_than_grants() {
    let moving = Moving::start();
    let (holder, waiter) = (moving.process(), moving.process());
    subscribe_to_grants(&waiter, &holder);
    moving.new.command(&["REPLICAOF", "NO", "ONE"]);
    moving.point_to(&moving.new);
    moving.old.command(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    let lease = moving.held_at_the_new_server();
    until("it sees what is held at the new server", || {
        waiter.run_for(Duration::from_millis(50));
        let state = waiter.run(waiter.backend.inspect(lease.key())).unwrap();
        !state.leases.is_empty()
    });
}

#[test]
fn a_revocation_is_heard_at_a_replica_too() {
    let moving = Moving::start();
    let mut there = moving.new.client();
    there.call(&["PSUBSCRIBE", "lh:*"]).unwrap();
    let holder = moving.process();
    let lease = hold(&holder, "k");
    holder.run(holder.backend.revoke(lease.key())).unwrap();
    moving.old.command(&["PUBLISH", "lh:end", "end"]);
    let mut messages = std::iter::repeat_with(|| there.read().unwrap().list().pop().unwrap());
    assert_eq!(messages.next().unwrap().text(), "epoch");
    assert!(messages.next().unwrap().text().starts_with("revoked "));
}

#[test]
fn after_a_failover_a_process_listens_where_its_commands_go() {
    let moving = Moving::start();
    let (holder, waiter) = (moving.process(), moving.process());
    subscribe_to_grants(&waiter, &holder);
    let Moving { old, new, .. } = &moving;
    new.command(&["REPLICAOF", "NO", "ONE"]);
    old.command(&["REPLICAOF", "127.0.0.1", &new.listen().to_string()]);
    moving.point_to(new);
    until("it listens at the new primary", || {
        waiter.run_for(Duration::from_millis(50));
        !new.command(&["PUBSUB", "CHANNELS", "lh:process:*"]).list().is_empty()
    });
}

/// The server still counts it among those who hear: only a ping without an answer tells.
#[test]
fn a_subscription_that_fell_silent_is_made_anew() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let config = RedisBackend::builder(relay.url())
        .without_quarantine()
        .response_timeout(Duration::from_secs(5))
        .connection_timeout(Duration::from_secs(3))
        .ticket_ttl(Duration::from_millis(600));
    let (holder, waiter) = (Process::start(config.clone()), Process::start(config));
    subscribe_to_grants(&waiter, &holder);
    relay.silence_subscriptions();
    let before = relay.subscriptions();
    until("it listens anew", || {
        waiter.run_for(Duration::from_millis(5));
        relay.subscriptions() > before
    });
}

/// A primary that must have replicas refuses all scripts once it has lost them, and goes on
/// counting those who listen.
#[test]
fn a_process_does_not_stay_with_a_primary_that_lost_its_replicas() {
    let moving = Moving::start();
    let (holder, waiter) = (moving.process(), moving.process());
    subscribe_to_grants(&waiter, &holder);
    moving.old.command(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    moving.new.command(&["REPLICAOF", "NO", "ONE"]);
    moving.point_to(&moving.new);
    let lease = moving.held_at_the_new_server();
    until("it sees what is held at the new server", || {
        waiter.run_for(Duration::from_millis(50));
        let state = waiter.run(waiter.backend.inspect(lease.key()));
        state.is_ok_and(|state| !state.leases.is_empty())
    });
}
