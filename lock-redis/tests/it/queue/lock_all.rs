//! Tests what `lock_all` costs the server, compared with nested locks.

use std::{sync::Arc, time::Duration};

use leasehold::Result;
use leasehold_test_servers::Relay;

use crate::support::{
    RedisServer, eventually, exclusive, lenient_locker, process::Process, server::until,
    without_recovery, without_recovery_at,
};

const WAIT: Duration = Duration::from_millis(500);
const LONG: Duration = Duration::from_secs(600);

/// With this ticket TTL, waiters poll too rarely to affect the number of commands.
fn start_process(server: &RedisServer) -> Process {
    Process::start(without_recovery(server).ticket_ttl(Duration::from_secs(60)))
}

/// What the server has done during a request.
#[derive(Debug)]
struct Cost {
    commands: u64,
    scripts: u64,
}

fn cost_of<T>(server: &RedisServer, request: impl FnOnce() -> T) -> Cost {
    let commands =
        || -> u64 { server.info("stats", "total_commands_processed").unwrap().parse().unwrap() };
    let scripts_before = server.calls("evalsha");
    let commands_before = commands();
    request();

    // The first `INFO` is counted too.
    let commands = commands() - commands_before - 1;
    Cost { commands, scripts: server.calls("evalsha") - scripts_before }
}

/// The lowest of three measurements, since the backend's background work can only add commands.
fn own_cost_of(server: &RedisServer, request: impl Fn()) -> Cost {
    (0..3).map(|_| cost_of(server, &request)).min_by_key(|cost| cost.commands).unwrap()
}

/// Returns the cost of `lock_all` and of nested locks that time out behind `waiters` others.
fn costs_behind(waiters: i64) -> [Cost; 2] {
    let server = RedisServer::start();
    let others = start_process(&server);
    let process = start_process(&server);
    let locker = lenient_locker(Arc::clone(&process.backend));

    let _holder = process.run(locker.lock("hot").ttl(LONG)).unwrap();
    for _ in 0..waiters {
        let _waiting = others.spawn_acquire(&exclusive("hot"), LONG);
    }
    until("all waiters are queued", || {
        others.run_for(Duration::from_millis(5));
        server.command(&["HLEN", "lh:{hot}:w"]).int() / 2 == waiters
    });

    let assert_timed_out = |result: Result<()>| assert!(result.unwrap_err().is_contended());
    let lock_all = || {
        let request = locker.lock_all(["account", "hot"]).wait(WAIT);
        assert_timed_out(process.run(request).map(drop));
    };
    let nested = || {
        let request = locker.with("account", |_| locker.lock("hot").wait(WAIT));
        assert_timed_out(process.run(request).unwrap().map(drop));
    };

    [own_cost_of(&server, lock_all), own_cost_of(&server, nested)]
}

#[test]
fn lock_all_costs_at_most_twice_as_much_as_nested_locks() {
    let [behind_few, _] = costs_behind(10);
    let [set, nested] = costs_behind(1_000);
    println!("{set:?}, nested {nested:?}, behind 10 {behind_few:?}");

    assert!(set.commands <= 2 * nested.commands, "{set:?}, and nested {nested:?}");
    assert!(set.commands <= behind_few.commands, "{set:?}, and behind 10 {behind_few:?}");
}

/// The set checks the age of the holder from time to time, which nested locks don't.
#[tokio::test]
async fn lock_all_costs_at_most_twice_as_much_in_a_moving_queue() {
    let server = RedisServer::start();
    let connect = async |url| lenient_locker(without_recovery_at(url).connect().await.unwrap());
    let others = connect(server.url()).await;
    let first = others.acquire("hot").await.unwrap();
    let take_turn = |_| {
        let runtime = others.runtime().clone();
        others.lock("hot").wait_forever().with(move |_| runtime.sleep(Duration::from_millis(100)))
    };
    let _turns: Vec<_> = (0..1_000).map(take_turn).map(tokio::spawn).collect();
    eventually("all waiters are queued", async || {
        server.command(&["HLEN", "lh:{hot}:w"]).int() / 2 == 1_000
    })
    .await;
    drop(first);

    let relays = [Relay::to(&server), Relay::to(&server)];
    let [sets, nests] = [connect(relays[0].url()).await, connect(relays[1].url()).await];
    let before = relays.each_ref().map(Relay::round_trips);
    let (set, nested) =
        tokio::join!(sets.lock_all(["a", "hot"]), nests.with("b", |_| nests.lock("hot")));
    assert!(set.unwrap_err().is_contended() && nested.unwrap().unwrap_err().is_contended());

    let [set, nested] = [0, 1].map(|index| relays[index].round_trips() - before[index]);
    println!("{set}, nested {nested}");
    assert!(set <= 2 * nested, "{set} round trips, and nested {nested}");
}

#[test]
fn lock_all_takes_free_keys_in_one_script() {
    let server = RedisServer::start();
    let process = start_process(&server);
    let locker = lenient_locker(Arc::clone(&process.backend));
    // The first request loads the script. A new subscription would cause a check of all leases.
    process.run(locker.lock_all(["a", "b"]).with(async |_| ())).unwrap();
    until("the process has subscribed", || {
        process.run_for(Duration::from_millis(5));
        !server.command(&["PUBSUB", "CHANNELS"]).list().is_empty()
    });
    process.run(locker.is_locked("a")).unwrap();

    let mut sets = Vec::new();
    let cost = cost_of(&server, || sets.push(process.run(locker.lock_all(["c", "d"])).unwrap()));
    assert_eq!(cost.scripts, 1);
}
