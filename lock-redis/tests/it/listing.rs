//! Tests `list`, which is built on `SCAN`.

use std::{collections::BTreeSet, fs, path::Path};

use leasehold::{Cursor, Effect, ErrorKind, ListRequest, LockBackend, LockKey, Locker, Release};
use leasehold_redis::RedisBackend;

use crate::support::{RedisServer, exclusive, expect_granted, fixture, shared, without_recovery};

async fn list_pages(backend: &RedisBackend, request: ListRequest) -> Vec<Vec<LockKey>> {
    let mut pages = Vec::new();
    let mut next = Some(request.clone());
    while let Some(page_request) = next {
        let page = backend.admin().unwrap().list(&page_request).await.unwrap();
        pages.push(page.keys.into_iter().map(|listed| listed.key).collect());
        next = page.next.map(|cursor| request.clone().after(cursor));
    }
    pages
}

fn key_set(keys: impl IntoIterator<Item = LockKey>) -> BTreeSet<String> {
    keys.into_iter().map(|key| key.as_str().to_owned()).collect()
}

#[tokio::test]
async fn list_returns_keys_that_resemble_internal_names_unchanged() {
    let (_server, backend) = fixture().await;
    let keys = ["a", "a:w", "a}:x", "{a}", "%61", "lh:{a}", "lh:epoch:x", "a*}", "*", "\\"];
    for key in keys {
        expect_granted(&backend, &exclusive(key)).await;
    }

    let all = list_pages(&backend, ListRequest::new("").unwrap()).await.concat();
    assert_eq!(key_set(all), keys.map(str::to_owned).into());

    let under_a = list_pages(&backend, ListRequest::new("a").unwrap()).await.concat();
    assert_eq!(key_set(under_a), ["a", "a:w", "a}:x", "a*}"].map(str::to_owned).into());
}

#[tokio::test]
async fn list_skips_foreign_values_and_leaves_them_unchanged() {
    let (server, backend) = fixture().await;
    expect_granted(&backend, &exclusive("mine")).await;
    let foreign = ["lh:{text}", "lh:{}", "lh:{%6Dine}", "lh:other", "other:{mine}", "lh:{\u{7f}}"];
    for name in foreign {
        server.command(&["SET", name, "something else"]);
    }
    server.command(&["LPUSH", "lh:{list}", "1"]);

    let all = list_pages(&backend, ListRequest::new("").unwrap()).await.concat();
    assert_eq!(key_set(all), ["mine".to_owned()].into());
    assert_eq!(server.command(&["GET", "lh:{text}"]).text(), "something else");
}

#[tokio::test]
async fn list_excludes_keys_of_other_prefixes() {
    let server = RedisServer::start();
    let one = without_recovery(&server).prefix("one").connect().await.unwrap();
    let two = without_recovery(&server).prefix("one:two").connect().await.unwrap();
    expect_granted(&one, &exclusive("a")).await;
    expect_granted(&two, &exclusive("b")).await;

    for (backend, key) in [(&one, "a"), (&two, "b")] {
        let all = list_pages(backend, ListRequest::new("").unwrap()).await.concat();
        assert_eq!(key_set(all), [key.to_owned()].into());
    }
}

#[tokio::test]
async fn list_misses_no_held_key_while_the_keyspace_changes() {
    let (server, backend) = fixture().await;
    let mut held = BTreeSet::new();
    for number in 0..300 {
        let name = format!("held:{number}");
        expect_granted(&backend, &exclusive(&name)).await;
        held.insert(name);
    }

    let request = ListRequest::new("held:").unwrap().page_size(20).unwrap();
    let mut seen = BTreeSet::new();
    let mut next = Some(request.clone());
    let mut round = 0;
    while let Some(page_request) = next {
        let page = backend.admin().unwrap().list(&page_request).await.unwrap();
        seen.extend(key_set(page.keys.into_iter().map(|listed| listed.key)));
        next = page.next.map(|cursor| request.clone().after(cursor));

        // Make the server's hash table grow and rehash between pages.
        for number in 0..400 {
            server.command(&["SET", &format!("noise:{round}:{number}"), "x"]);
        }
        let short = exclusive(&format!("other:{round}"));
        expect_granted(&backend, &short).await;
        assert_eq!(backend.release(short.key(), short.id()).await.unwrap(), Release::Released);
        round += 1;
    }

    assert!(round > 1, "the listing must span several pages");
    assert_eq!(seen, held);
}

#[tokio::test]
async fn list_returns_each_key_once_in_order() {
    let (_server, backend) = fixture().await;
    let locker = Locker::new(backend);
    let mut guards = Vec::new();
    for number in 0..40 {
        guards.push(locker.acquire(format!("k:{number:02}")).await.unwrap());
    }

    let listed = locker.list("k:").await.unwrap();
    let names: Vec<_> = listed.iter().map(|listed| listed.key.as_str()).collect();
    assert_eq!(names, (0..40).map(|number| format!("k:{number:02}")).collect::<Vec<_>>());

    let first = &listed[0].state.leases[0];
    assert_eq!(first.token, guards[0].token());
    assert_eq!(&first.holder, locker.config().holder());
}

#[tokio::test]
async fn list_rejects_an_invalid_cursor() {
    let (_server, backend) = fixture().await;

    let request = ListRequest::new("").unwrap().after(Cursor::new("a:b"));
    let error = backend.admin().unwrap().list(&request).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Invalid, Effect::None));
    assert!(error.to_string().contains("cursor"), "{error}");
}

#[tokio::test]
async fn list_is_unavailable_on_a_replica() {
    let primary = RedisServer::start();
    let replica = RedisServer::replica_of(&primary);
    let backend = without_recovery(&replica).connect().await.unwrap();

    let request = ListRequest::new("").unwrap();
    let error = backend.admin().unwrap().list(&request).await.unwrap_err();
    assert_eq!((error.kind(), error.code()), (ErrorKind::Unavailable, Some("READONLY")));
}

/// Runs the script from `docs/monitoring.md`.
#[tokio::test]
async fn documented_redis_cli_script_prints_the_current_holders() {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/monitoring.md");
    let page = fs::read_to_string(page).unwrap();
    let (_, after) = page.split_once("<!-- redis-cli: holders -->").unwrap();
    let script = after.split('"').nth(1).unwrap();

    let (server, backend) = fixture().await;
    let holders = || {
        let lines = server.command(&["EVAL", script, "1", "lh:{k}"]).list();
        lines.into_iter().map(|line| line.text().trim_end().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(holders(), Vec::<String>::new());

    let writer = exclusive("k");
    expect_granted(&backend, &writer).await;
    assert_eq!(holders(), ["tester"]);

    assert_eq!(backend.release(writer.key(), writer.id()).await.unwrap(), Release::Released);
    assert_eq!(holders(), Vec::<String>::new());

    for _ in 0..2 {
        expect_granted(&backend, &shared("k", 1, 2)).await;
    }
    assert_eq!(holders(), ["tester", "tester"]);
}

#[cfg(feature = "__slow_tests")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn list_page_takes_few_round_trips_on_a_distant_server() {
    let (server, near) = fixture().await;
    expect_granted(&near, &exclusive("k")).await;
    server.command(&["EVAL", "for n = 1, 1500 do redis.call('SET', n, '') end", "0"]);
    let relay = leasehold_test_servers::Relay::to(&server);
    let far = RedisBackend::builder(relay.url()).without_quarantine().connect().await.unwrap();

    relay.delay(std::time::Duration::from_millis(50));
    let pages = list_pages(&far, ListRequest::new("").unwrap()).await;

    // One `SCAN` call covers about 100 Redis keys, and a page has time for two calls.
    assert!(pages.len() >= 7, "{}", pages.len());
    assert_eq!(key_set(pages.concat()), ["k".to_owned()].into());
}
