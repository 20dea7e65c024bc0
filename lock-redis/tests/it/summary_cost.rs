//! Tests that frequent queries cost the server the same for any number of holders and waiters.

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

/// Returns how often the server has run each command.
fn command_counts(server: &RedisServer) -> BTreeMap<String, u64> {
    let stats = server.command(&["INFO", "commandstats"]).text();
    let lines = stats.lines().filter_map(|line| line.strip_prefix("cmdstat_")?.split_once(':'));
    let calls = |(name, fields): (&str, &str)| {
        let calls = fields.split(',').next()?.strip_prefix("calls=")?.parse().ok()?;
        Some((name.to_owned(), calls))
    };
    lines.filter_map(calls).filter(|(name, _)| name != "info").collect()
}

#[test]
fn leader_and_available_queries_have_constant_cost() {
    let server = RedisServer::start();
    let process = || Process::start(without_recovery(&server).ticket_ttl(Duration::from_secs(60)));
    // `clients` is paused while `observer` runs, so it adds no commands to the count.
    let clients = process();
    let observer = process();
    let locker = Locker::new(Arc::clone(&observer.backend));
    let election = locker.election("e");
    let permits = locker.semaphore("s", 10_000);

    let cost = || {
        let before = command_counts(&server);
        observer.run(async {
            assert!(election.leader().await.unwrap().is_some());
            permits.available().await.unwrap();
            assert!(locker.is_locked("e").await.unwrap() && locker.is_locked("s").await.unwrap());
        });
        let mut after = command_counts(&server);
        after.retain(|name, calls| {
            *calls -= before.get(name).copied().unwrap_or_default();
            *calls > 0
        });
        after
    };

    let grow_to = |size: usize| {
        let queue_len = || observer.run(locker.inspect("e")).unwrap().waiters.len();
        for _ in queue_len()..size {
            clients.run(expect_granted(&*clients.backend, &shared("s", 1, 10_000)));
            let _waiting = clients.spawn_acquire(&exclusive("e"), Duration::from_secs(600));
        }
        until("all waiters are queued", || {
            clients.run_for(Duration::from_millis(5));
            queue_len() == size
        });
    };

    clients.run(expect_granted(&*clients.backend, &exclusive("e")));
    grow_to(2);
    // The first run loads the scripts.
    cost();
    let baseline = cost();

    grow_to(300);
    assert_eq!(observer.run(permits.available()).unwrap(), 10_000 - 300);
    assert_eq!(cost(), baseline);
}

#[tokio::test]
async fn list_checks_free_keys_in_batches() {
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

/// A `SCAN` cursor is meaningless to a restarted server.
#[tokio::test]
async fn list_page_misses_no_key_across_a_restart() {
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
    let mut seen = BTreeSet::new();
    let mut next = None;
    let mut pages = 0;
    loop {
        let page_request = match next.take() {
            Some(cursor) => request.clone().after(cursor),
            None => request.clone(),
        };
        let page = locker.list_page(&page_request).await.unwrap();
        seen.extend(page.keys.into_iter().map(|listed| listed.key.as_str().to_owned()));

        pages += 1;
        if pages == 5 {
            server.restart_with_data();
            eventually("the quarantine ends", async || locker.is_locked("free").await.is_ok())
                .await;
        }

        next = page.next;
        if next.is_none() {
            break;
        }
    }

    assert!(pages > 5, "the listing ended before the restart");
    assert_eq!(seen, held);
}
