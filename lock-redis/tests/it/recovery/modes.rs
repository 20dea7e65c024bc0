//! Leases that share a key, or have several keys.

use leasehold::Extension;

use super::*;
use crate::support::{Relay, eventually, server::until, shared};

/// The snapshot has a permit of the earlier limit, which was released.
#[test]
fn a_reclaimed_permit_with_a_new_limit_ends_no_read_lock() {
    let mut server = RedisServer::start();
    let [a, b] = [Process::start(config(&server)), Process::start(config(&server))];
    let (reader, earlier, later) = (shared("k", 1, 0), shared("k", 1, 2), shared("k", 1, 3));
    a.run(expect_granted(&*a.backend, &reader));
    b.run(expect_granted(&*b.backend, &earlier));
    server.command(&["SAVE"]);
    b.run(b.backend.release(earlier.key(), earlier.id())).unwrap();
    b.run(expect_granted(&*b.backend, &later));
    server.kill();
    server.start_again();
    for process in [&a, &b] {
        process.run(eventually("it is back", async || process.backend.health().await.is_ok()));
    }
    b.run(wait_out_quarantine(&b.backend));
    assert_eq!(b.run(b.backend.inspect(&key("k"))).unwrap().leases.len(), 2);
    for (process, lease) in [(&a, &reader), (&b, &later)] {
        let extended = process.run(process.backend.extend(lease.key(), lease.id(), lease.ttl()));
        assert_eq!(extended.unwrap(), Extension::Extended);
    }
}

/// The keys take two scripts, and the connection ends between them.
#[test]
fn a_lease_on_several_keys_is_reclaimed_whole_though_its_connection_ends() {
    let mut server = RedisServer::start();
    let relay = Relay::to(&server);
    let holder = Process::start(defaults(relay.url()));
    let names: Vec<_> = (0..5 * 63).map(|number| format!("{number:0>400}")).collect();
    for some in names.chunks(63) {
        let keys = some.iter().map(|name| key(name));
        let request = AcquireRequest::for_keys(keys, id(), ttl_ms(60_000)).unwrap();
        holder.run(expect_granted(&*holder.backend, &request));
    }
    server.restart_empty();
    // For each 16 KB, of which a script has four or more.
    let delay = SECOND / 10;
    relay.delay(delay);
    until("the first script has run", || {
        holder.run_for(Duration::from_millis(1));
        server.command(&["DBSIZE"]).int() > 100
    });
    holder.run_for(delay * 2);
    relay.disconnect();
    relay.delay(Duration::ZERO);
    holder.run(wait_out_quarantine(&holder.backend));
    for name in &names {
        holder.run(assert_held(&holder.backend, name));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_release_of_one_key_leaves_the_others_of_its_lease() {
    let mut server = RedisServer::start();
    let backend = config(&server).connect().await.unwrap();
    let both = AcquireRequest::for_keys([key("a"), key("b")], id(), ttl_ms(30_000)).unwrap();
    expect_granted(&backend, &both).await;
    backend.release(&key("a"), both.id()).await.unwrap();
    server.restart_empty();
    wait_out_quarantine(&backend).await;
    expect_granted(&backend, &lease("a", 1)).await;
    assert_held(&backend, "b").await;
}
