//! Tests recovery when an address moves to another server.

use std::{os::unix::fs::symlink, path::PathBuf};

use leasehold::Extension;

use super::*;

/// A symlink to a server's socket, which the test can point to another server.
pub(super) struct Address(tempfile::TempDir);

impl Address {
    pub(super) fn of(server: &RedisServer) -> Self {
        let address = Self(tempfile::tempdir().unwrap());
        address.point_to(server);
        address
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("s")
    }

    pub(super) fn point_to(&self, server: &RedisServer) {
        let _may_not_exist = std::fs::remove_file(self.path());
        symlink(server.url().replace("redis+unix://", ""), self.path()).unwrap();
    }

    pub(super) fn url(&self) -> String {
        format!("redis+unix://{}", self.path().display())
    }

    fn config(&self) -> RedisConfig {
        defaults(self.url()).quarantine_margin(SECOND * 6)
    }
}

/// Closes all client connections, as the demotion of a primary does.
fn kill_connections(server: &RedisServer) {
    server.command(&["CLIENT", "KILL", "TYPE", "normal"]);
    server.command(&["CLIENT", "KILL", "TYPE", "pubsub"]);
}

#[test]
fn leases_are_reclaimed_when_the_address_moves_to_another_server() {
    let old = RedisServer::start();
    let new = RedisServer::start();
    let address = Address::of(&old);
    let holder = Process::start(address.config());
    let request = lease("k", 30);
    holder.run(expect_granted(&*holder.backend, &request));

    address.point_to(&new);
    kill_connections(&old);
    holder.run_for(SECOND);

    let next = Process::start(address.config());
    next.run(assert_held(&next.backend, "k"));
    let extended = holder.run(holder.backend.extend(&key("k"), request.id(), ttl_ms(40_000)));
    assert_eq!(extended.unwrap(), Extension::Extended);
}
