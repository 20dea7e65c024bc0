//! Another server takes over, or the address leads to another one.

use std::{os::unix::fs::symlink, path::PathBuf};

use leasehold::Extension;

use super::*;

/// An address that leads now to one server, now to another.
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

/// Every connection to the server ends, as when it steps down.
fn hang_up(server: &RedisServer) {
    server.command(&["CLIENT", "KILL", "TYPE", "normal"]);
    server.command(&["CLIENT", "KILL", "TYPE", "pubsub"]);
}

#[test]
fn leases_come_along_when_an_address_moves_to_another_server() {
    let (old, new) = (RedisServer::start(), RedisServer::start());
    let address = Address::of(&old);
    let holder = Process::start(address.config());
    let request = lease("k", 30);
    holder.run(expect_granted(&*holder.backend, &request));
    address.point_to(&new);
    hang_up(&old);
    holder.run_for(SECOND);
    let next = Process::start(address.config());
    next.run(assert_held(&next.backend, "k"));
    let extended = holder.run(holder.backend.extend(&key("k"), request.id(), ttl_ms(40_000)));
    assert_eq!(extended.unwrap(), Extension::Extended);
}
