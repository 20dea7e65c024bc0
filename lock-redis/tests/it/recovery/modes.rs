//! Tests recovery of shared leases and multi-key leases.

use leasehold::Extension;

use super::*;
use crate::support::{Relay, eventually, server::until, shared};

/// The snapshot contains a permit with the earlier limit, which has since been released.
#[test]
fn reclaiming_a_permit_with_a_new_limit_keeps_read_locks() {
    let mut server = RedisServer::start();
    let a = Process::start(config(&server));
    let b = Process::start(config(&server));
    let reader = shared("k", 1, 0);
    let earlier = shared("k", 1, 2);
    let later = shared("k", 1, 3);
    a.run(expect_granted(&*a.backend, &reader));
    b.run(expect_granted(&*b.backend, &earlier));

    server.command(&["SAVE"]);
    b.run(b.backend.release(earlier.key(), earlier.id())).unwrap();
    b.run(expect_granted(&*b.backend, &later));

    server.kill();
    server.start_again();
    for process in [&a, &b] {
        process.run(eventually("the client reconnects", async || {
            process.backend.health().await.is_ok()
        }));
    }
    b.run(wait_out_quarantine(&b.backend));

    assert_eq!(b.run(b.backend.inspect(&key("k"))).unwrap().leases.len(), 2);
    for (process, lease) in [(&a, &reader), (&b, &later)] {
        let extended = process.run(process.backend.extend(lease.key(), lease.id(), lease.ttl()));
        assert_eq!(extended.unwrap(), Extension::Extended);
    }
}

/// Reclaiming these keys takes two script calls, and the connection is closed between them.
#[test]
fn multi_key_lease_is_fully_reclaimed_despite_a_disconnect() {
    let mut server = RedisServer::start();
    let relay = Relay::to(&server);
    let holder = Process::start(defaults(relay.url()));
    let names: Vec<_> = (0..5 * 63).map(|number| format!("{number:0>400}")).collect();
    for batch in names.chunks(63) {
        let keys = batch.iter().map(|name| key(name));
        let request = AcquireRequest::for_keys(keys, id(), ttl_ms(60_000)).unwrap();
        holder.run(expect_granted(&*holder.backend, &request));
    }

    server.restart_empty();
    // The relay applies this delay per 16 KB, and each script call has at least 64 KB.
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
async fn partly_released_multi_key_lease_reclaims_its_other_keys() {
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
