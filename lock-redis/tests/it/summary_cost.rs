//! What is asked often costs the server the same, however many hold a key or wait for it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use leasehold::{ListRequest, Locker};

use crate::support::{
    RedisServer, defaults, eventually, exclusive, expect_granted, process::Process, server::until,
    shared, without_recovery,
};

/// Commands that the server ran, by their names.
fn commands(server: &RedisServer) -> BTreeMap<String, u64> {
    let stats = server.command(&["INFO", "commandstats"]).text();
    let lines = stats.lines().filter_map(|line| line.strip_prefix("cmdstat_")?.split_once(':'));
    let calls = |(name, of): (&str, &str)| {
        let calls = of.split(',').next()?.strip_prefix("calls=")?.parse().ok()?;
        Some((name.to_owned(), calls))
    };
    lines.filter_map(calls).filter(|(name, _)| name != "info").collect()
}

#[test]
fn a_look_at_a_leader_and_at_permits_does_not_grow_with_the_crowd() {
    let server = RedisServer::start();
    let process = || Process::start(without_recovery(&server).ticket_ttl(Duration::from_secs(60)));
    // Stands still while the other one looks, and so sends nothing of its own.
    let (crowd, look) = (process(), process());
    let locker = Locker::new(Arc::clone(&look.backend));
    let (election, permits) = (locker.election("e"), locker.semaphore("s", 10_000));
    let cost = || {
        let before = commands(&server);
        look.run(async {
            assert!(election.leader().await.unwrap().is_some());
            permits.available().await.unwrap();
            assert!(locker.is_locked("e").await.unwrap() && locker.is_locked("s").await.unwrap());
        });
        let mut after = commands(&server);
        after.retain(|name, calls| {
            *calls -= before.get(name).copied().unwrap_or_default();
            *calls > 0
        });
        after
    };
    let grow_to = |size: usize| {
        let grown = || look.run(locker.inspect("e")).unwrap().waiters.len();
        for _ in grown()..size {
            crowd.run(expect_granted(&*crowd.backend, &shared("s", 1, 10_000)));
            let _waits = crowd.spawn_acquire(&exclusive("e"), Duration::from_secs(600));
        }
        until("all stand in the queue", || {
            crowd.run_for(Duration::from_millis(5));
            grown() == size
        });
    };
    crowd.run(expect_granted(&*crowd.backend, &exclusive("e")));
    grow_to(2);
    cost();
    let few = cost();
    grow_to(300);
    assert_eq!(look.run(permits.available()).unwrap(), 10_000 - 300);
    assert_eq!(cost(), few);
}

#[tokio::test]
async fn a_listing_looks_at_many_free_keys_at_once() {
    let server = RedisServer::start();
    let locker = Locker::new(without_recovery(&server).connect().await.unwrap());
    for number in 0..1_000 {
        locker.acquire(format!("free:{number}")).await.unwrap().release().await.unwrap();
    }
    let _held = (locker.acquire("held").await.unwrap(), locker.read("read").await.unwrap());
    let before = server.calls("evalsha") + server.calls("eval");
    assert_eq!(locker.list("").await.unwrap().len(), 2);
    let scripts = server.calls("evalsha") + server.calls("eval") - before;
    assert!(scripts < 20, "{scripts} scripts for a thousand free keys");
}

/// A cursor says nothing to another process of the server.
#[tokio::test]
async fn a_listing_that_meets_another_server_misses_nothing() {
    let mut server = RedisServer::start();
    let backend = defaults(server.url()).connect().await.unwrap();
    let locker = Locker::new(backend.clone());
    let mut held = BTreeSet::new();
    for number in 0..2_000 {
        let name = format!("k:{number}");
        expect_granted(&backend, &exclusive(&name)).await;
        held.insert(name);
    }
    let request = ListRequest::new("").unwrap().page_size(20).unwrap();
    let (mut seen, mut next, mut pages) = (BTreeSet::new(), None, 0);
    loop {
        let asked = match next.take() {
            Some(cursor) => request.clone().after(cursor),
            None => request.clone(),
        };
        let page = locker.list_page(&asked).await.unwrap();
        seen.extend(page.keys.into_iter().map(|listed| listed.key.as_str().to_owned()));
        pages += 1;
        if pages == 5 {
            server.restart_with_data();
            eventually("it is back", async || locker.is_locked("k:0").await.unwrap_or_default())
                .await;
        }
        next = page.next;
        if next.is_none() {
            break;
        }
    }
    assert!(pages > 5, "one process gave it all");
    assert_eq!(seen, held);
}
