//! Tests what `lock_all` costs the server, compared with nested locks.

use std::{sync::Arc, time::Duration};

use leasehold::Result;

use crate::support::{
    RedisServer, exclusive, lenient_locker, process::Process, server::until, without_recovery,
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
