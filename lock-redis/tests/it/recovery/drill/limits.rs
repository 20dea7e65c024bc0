//! Drills on the length and the cost of a quarantine that waits for dead processes.

use super::*;

const HOUR: Duration = Duration::from_secs(3_600);

/// Starts processes that each take a lease on their number, and are then paused for good.
fn start_paused_fleet(server: &RedisServer, size: usize, ttl: Duration) -> Vec<Process> {
    let start = |number: usize| {
        let process = Process::start(config(server));
        process.run(expect_granted(&*process.backend, &lease(&number.to_string(), ttl.as_secs())));
        process
    };
    (0..size).map(start).collect()
}

fn registered(server: &RedisServer) -> Vec<String> {
    let names = server.command(&["ZRANGE", "lh:here", "0", "-1"]).list();
    names.into_iter().map(|name| name.text()).collect()
}

/// The server loses every lease. Its registry keeps the first process's manifest, but only the head
/// of the second's, and nothing of the others.
#[test]
fn long_leases_that_nobody_can_name_pause_locks_for_72_s() {
    let mut server = RedisServer::start();
    let _paused = start_paused_fleet(&server, 10, HOUR);
    let names = registered(&server);
    let (second_id, _holder) = names[1].split_once(' ').unwrap();
    server.command(&["HDEL", "lh:notes", second_id, &format!("{second_id} 1")]);
    for (number, name) in names.iter().enumerate() {
        server.command(&["DEL", &format!("lh:{{{number}}}")]);
        if number > 1 {
            server.command(&["HDEL", "lh:notes", name]);
        }
    }
    server.restart_with_data();

    let survivor = Locker::new(block_on(config(&server).connect()).unwrap());
    let error = block_on(survivor.lock("free").wait(SECOND * 10).acquire()).unwrap_err();
    assert!((SECOND * 50..SECOND * 63).contains(&error.retry_after().unwrap()), "{error}");

    let guard = block_on(survivor.lock("free").wait(SECOND * 90).acquire()).unwrap();
    let servers = Servers::Single(server);
    let pause = Duration::from_micros(guard.token().get() - servers.epoch_began());
    assert!((SECOND * 72..SECOND * 72 + ALLOWANCE).contains(&pause), "{pause:?}");
    assert!(block_on(survivor.is_locked("0")).unwrap());
}

#[test]
fn waiting_processes_do_not_each_examine_every_absent_one() {
    const ABSENT: u64 = 60;
    const LIVE: u64 = 12;

    let mut server = RedisServer::start();
    let _paused = start_paused_fleet(&server, 60, SECOND * 50);
    server.restart_with_data();
    let live: Vec<_> = (0..LIVE).map(|_| config(&server).connect_lazy().unwrap()).collect();
    block_on(futures::future::join_all(live.iter().map(|backend| backend.check_health())));
    until("every absent process is reclaimed for", || registered(&server).len() as u64 >= ABSENT);

    let clock = leasehold::Runtime::background();
    let started = clock.now();
    let before = server.calls("zscore");
    block_on(clock.sleep(SECOND * 6));
    let lookups = server.calls("zscore") - before;
    let seconds = clock.now().since(started).as_secs() + 1;

    // Each second has one survey, and each process may read the registry every other second.
    let limit = seconds * (ABSENT + LIVE * (10 + (ABSENT + LIVE) / 2));
    assert!(lookups <= limit, "{lookups} lookups in {seconds} s");
}

/// Moves the times in the registry back, as if its processes had died that much earlier.
fn age_registry(server: &RedisServer, age: Duration) {
    let script = "
        for _, key in ipairs({ 'lh:here', 'lh:noted' }) do
          for _, process in ipairs(redis.call('ZRANGE', key, 0, -1)) do
            redis.call('ZINCRBY', key, -ARGV[1], process)
          end
        end
        for _, process in ipairs(redis.call('ZRANGE', 'lh:here', 0, -1)) do
          local written, rest = string.match(redis.call('HGET', 'lh:notes', process), '^n1 (%d+)(.*)')
          redis.call('HSET', 'lh:notes', process, string.format('n1 %d', written - ARGV[1]) .. rest)
        end
        return 0";
    assert_eq!(server.command(&["EVAL", script, "0", &age.as_micros().to_string()]).int(), 0);
}

/// Returns how long a new process would wait after a restart, if the last one died `age` before.
fn pause_after_death(age: Duration, had_replica: bool) -> Duration {
    let mut server = RedisServer::start();
    // A server that has had a replica looks promoted after it has loaded its snapshot.
    drop(had_replica.then(|| RedisServer::replica_of(&server)));
    let _dead = start_paused_fleet(&server, 1, SECOND * 30);
    age_registry(&server, age);
    server.restart_with_data();

    let next = Locker::new(block_on(config(&server).connect()).unwrap());
    block_on(next.health()).unwrap().quarantine
}

#[test]
fn restart_awaits_no_process_that_died_over_15_minutes_ago() {
    for had_replica in [false, true] {
        assert_eq!(pause_after_death(SECOND * 16 * 60, had_replica), Duration::ZERO);
        assert!(pause_after_death(SECOND * 14 * 60, had_replica) > SECOND * 20);
    }
}
