//! Tests that manifests scale to any number of leases, by the server's byte and command counts.

use futures::{executor::block_on, future::join_all};
use leasehold::Locker;

use super::*;
use crate::support::{runtime, server::until};

fn stat(server: &RedisServer, section: &str, name: &str) -> u64 {
    server.info(section, name).unwrap().parse().unwrap()
}

fn replicated_bytes(server: &RedisServer) -> u64 {
    stat(server, "replication", "master_repl_offset")
}

/// Connects `count` backends that share one thread.
async fn connect_backends(server: &RedisServer, count: usize) -> Vec<RedisBackend> {
    let config = config(server);
    let mut backends = Vec::new();
    for _ in 0..count {
        backends.push(config.clone().connect().await.unwrap());
    }
    backends
}

async fn hold(backend: &RedisBackend, names: impl Iterator<Item = String>, seconds: u64) {
    let requests: Vec<_> = names.map(|name| lease(&name, seconds)).collect();
    for batch in requests.chunks(500) {
        join_all(batch.iter().map(|request| expect_granted(backend, request))).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn manifest_traffic_is_constant_for_unchanged_leases() {
    for (count, leases) in [(20, 200), (4, 2_000)] {
        let server = RedisServer::start();
        let backends = connect_backends(&server, count).await;
        for (number, backend) in backends.iter().enumerate() {
            hold(backend, (0..leases).map(|index| format!("{number}:{index}")), 3_600).await;
        }
        // Within two heartbeats, each process has copied the others' manifests.
        sleep(&backends[0], SECOND * 7).await;

        let started = backends[0].runtime().now();
        let before = stat(&server, "stats", "total_net_output_bytes");
        sleep(&backends[0], SECOND * 6).await;
        let sent = stat(&server, "stats", "total_net_output_bytes") - before;
        let rate = sent as f64 / backends[0].runtime().now().since(started).as_secs_f64();
        assert!(rate < 3_000.0 * count as f64, "{rate} bytes a second for {leases} leases each");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn long_lease_is_published_before_it_is_returned_in_few_bytes() {
    let server = RedisServer::start();
    let _replica = RedisServer::replica_of(&server);
    let backend = config(&server).connect().await.unwrap();
    let locker = Locker::new(backend.clone());

    let mut guards = Vec::new();
    for others in [0, 2_000] {
        hold(&backend, (0..others).map(|index| format!("other:{index}")), 300).await;

        let before = replicated_bytes(&server);
        for number in 0..200 {
            let key = format!("payment:{others}:{number}");
            guards.push(locker.lock(&key).ttl(SECOND * 61).await.unwrap());
            if number == 0 {
                let manifests = server.command(&["HVALS", "lh:notes"]).list();
                assert!(manifests.into_iter().any(|manifest| manifest.text().contains(&key)));
            }
        }

        let per_lease = (replicated_bytes(&server) - before) / 200;
        assert!(per_lease < 1_500, "{per_lease} bytes beside {others} leases");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manifest_shrinks_with_its_leases() {
    let server = RedisServer::start();
    let backend = config(&server).connect().await.unwrap();
    let locker = Locker::new(backend.clone());
    let take = async |key: String| locker.lock(key).ttl(SECOND * 300).await.unwrap();
    let oldest = take("oldest".to_owned()).await;

    for number in 0..300 {
        take(number.to_string()).await.finish().await.unwrap();
    }
    let bytes = || -> usize {
        server
            .command(&["HVALS", "lh:notes"])
            .list()
            .into_iter()
            .map(|piece| piece.text().len())
            .sum()
    };
    until("released leases are removed", || bytes() < 6_000);

    oldest.finish().await.unwrap();
    assert_eq!(server.command(&["HLEN", "lh:notes"]).int(), 1, "only the head is left");
}

/// A restart with all data needs no witness. After an empty restart, the witness restores the
/// manifest, so that a later process can reclaim the leases too.
#[test]
fn dead_process_with_many_long_leases_blocks_only_its_own_keys() {
    let mut server = RedisServer::start();
    let dead = Process::start(config(&server));
    dead.run(hold(&dead.backend, (0..6_000).map(|index| format!("k{index}")), 3_600));
    drop(dead);

    let mut witness = None;
    // Only a witness knows that the process has been silent for longer than unlisted leases last.
    for (with_data, seconds) in [(true, 72), (false, 5), (true, 72)] {
        if with_data {
            witness = None;
        }
        restart(&mut server, with_data);

        let next = witness.get_or_insert_with(|| block_on(config(&server).connect()).unwrap());
        let took = block_on(wait_out_quarantine(next));
        assert!(took < SECOND * seconds + Duration::from_millis(1_500), "{took:?}");
        for number in (0..6_000).step_by(199) {
            block_on(assert_held(next, &format!("k{number}")));
        }

        // Let the new process read the registry again.
        block_on(sleep(next, SECOND * 4));
    }
}

/// Registers `count` copies of the only process, to simulate that many dead processes.
fn register_dead_copies(server: &RedisServer, count: usize) {
    let entry = server.command(&["ZRANGE", "lh:here", "0", "0", "WITHSCORES"]).list();
    let [name, expiry] = [0, 1].map(|index| entry[index].clone().text());
    let manifest = server.command(&["HGET", "lh:notes", &name]).text();
    let manifest = format!("{} 0 records1x0\n", manifest.rsplitn(3, ' ').last().unwrap());

    for number in 0..count {
        let name = format!("{number:016x} dead\t\t");
        server.command(&["ZADD", "lh:here", &expiry, &name]);
        server.command(&["ZADD", "lh:noted", &expiry, &name]);
        server.command(&["HSET", "lh:notes", &name, &manifest]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn extend_stays_fast_with_many_absent_processes() {
    for absent in [110, 1_100] {
        let mut server = RedisServer::start();
        let backend = config(&server).connect().await.unwrap();
        let request = lease("k", 30);
        expect_granted(&backend, &request).await;

        register_dead_copies(&server, absent);
        server.restart_with_data();
        until("the client reconnects", || server.calls("zadd") > 0);

        let started = backend.runtime().now();
        backend
            .extend(request.key(), request.id(), request.ttl())
            .await
            .unwrap()
            .or_lost()
            .unwrap();
        let took = backend.runtime().now().since(started);
        assert!(took < Duration::from_millis(1_500), "{took:?} beside {absent}");
    }
}

/// Restarts a server under `count` holders, and counts its commands during the quarantine.
async fn commands_until_open(count: usize) -> u64 {
    let mut server = RedisServer::start();
    let backends = connect_backends(&server, count).await;
    for (number, backend) in backends.iter().enumerate() {
        expect_granted(backend, &lease(&number.to_string(), 600)).await;
    }
    // Within two heartbeats, each process has copied the others' manifests.
    runtime().sleep(SECOND * 7).await;

    server.restart_with_data();
    let run_id = server.info("server", "run_id").unwrap();

    // All processes send a heartbeat as the server opens, so a count after that races with them.
    let mut commands = 0;
    until("the quarantine ends", || {
        let so_far = stat(&server, "stats", "total_commands_processed");
        let epoch = server.command(&["MGET", "lh:life"]).list().remove(0).text();
        let is_open = epoch.starts_with(&run_id[..12]) && epoch.ends_with(" 0");
        if !is_open {
            commands = so_far;
        }
        is_open
    });
    commands
}

/// The count varies with jitter and the machine's speed, so this only detects gross growth.
#[tokio::test(flavor = "multi_thread")]
async fn two_hundred_processes_recover_in_few_commands() {
    let commands = commands_until_open(200).await;
    assert!((10_000..120_000).contains(&commands), "{commands}");
}
