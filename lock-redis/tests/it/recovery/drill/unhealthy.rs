//! Tests how often a process connects to an unhealthy server, and that its locks resume afterwards.

use futures::future::join_all;
use tokio::{runtime::Handle, task::spawn_blocking};

use super::*;
use crate::support::{
    resp::Reply,
    secured::{Authority, Secured, secured},
    server::free_port,
};

/// The backoff has reached its maximum after this time.
const WARM_UP: Duration = Duration::from_secs(2);
/// For how long connections are counted.
const WINDOW: Duration = Duration::from_secs(6);
/// With this delay in each direction, a loading server counts as slow.
const SLOW: Duration = Duration::from_millis(30);

#[derive(Clone, Copy, Debug)]
enum State {
    Hung,
    Loading,
    /// Loading, with a round trip of more than 50 ms.
    LoadingSlowly,
    Busy,
    RejectingPassword,
    AtConnectionLimit,
    ReadOnly,
}

/// The maximum connections per second in each state, including knocks and the subscription.
const BOUNDS: [(State, f64); 7] = [
    (State::Hung, 3.0),
    (State::Loading, 2.5),
    (State::LoadingSlowly, 0.5),
    (State::Busy, 3.5),
    (State::RejectingPassword, 3.5),
    (State::AtConnectionLimit, 21.0),
    (State::ReadOnly, 6.0),
];

#[tokio::test(flavor = "multi_thread")]
async fn an_unhealthy_server_gets_few_connections_and_locks_resume() {
    // Each state gets a thread, since controlling a server blocks.
    let measure =
        |state| spawn_blocking(move || Handle::current().block_on(connection_rate(state)));
    let rates = join_all(BOUNDS.map(|(state, _)| measure(state))).await;

    let mut exceeded = Vec::new();
    for ((state, bound), rate) in BOUNDS.into_iter().zip(rates) {
        let rate = rate.unwrap();
        println!("{state:?}: {rate:.1} connections per second, of at most {bound}");
        exceeded.extend((rate > bound).then_some(state));
    }
    assert!(exceeded.is_empty(), "too many connections: {exceeded:?}");
}

/// Returns the connections per second of a process that holds one lock and keeps trying another.
async fn connection_rate(state: State) -> f64 {
    let mut secured = secured();
    let relay = Relay::to_port(secured.port);
    let config = RedisConfig::new(format!("rediss://localhost:{}", relay.port()));
    let config = config.root_certificate(secured.authority.clone());
    let locker = Locker::new(config.connect().await.unwrap());
    let guard = locker.lock("kept").keep_alive().await.unwrap();

    let repair = state.enter(&mut secured.server, &relay);
    assert_locks_fail_for(WARM_UP, &locker, state).await;
    let before = relay.connections();
    let ((), elapsed) = timed(assert_locks_fail_for(WINDOW, &locker, state)).await;
    let connections = relay.connections() - before;

    repair();
    eventually(&format!("locks resume after {state:?}"), async || {
        locker.try_acquire("free").await.is_ok_and(|guard| guard.is_some())
    })
    .await;
    guard.finish().await.unwrap_or_else(|error| panic!("{state:?}: {error}"));

    connections as f64 / elapsed.as_secs_f64()
}

async fn assert_locks_fail_for(duration: Duration, locker: &Locker, state: State) {
    let clock = locker.runtime();
    let deadline = clock.now() + duration;
    while clock.now() < deadline {
        let result = locker.try_acquire("wanted").await;
        assert!(result.is_err(), "{state:?}: {result:?}");
        clock.sleep(SECOND / 10).await;
    }
}

impl State {
    /// Puts the server into this state, and returns the function that repairs it.
    fn enter<'a>(
        self,
        server: &'a mut RedisServer,
        relay: &Relay,
    ) -> Box<dyn FnOnce() + Send + 'a> {
        // A new connection could not repair a server that rejects it.
        let mut admin = server.client();
        let mut run = move |command: &str| {
            let reply = admin.call(&command.split(' ').collect::<Vec<_>>()).unwrap();
            assert!(!matches!(reply, Reply::Error(_)), "{command}: {reply:?}");
        };

        let repair = match self {
            Self::Hung => {
                server.pause();
                return Box::new(|| server.resume());
            }
            Self::Loading => {
                restart_and_load(server, 11, &[]);
                return Box::new(|| {});
            }
            Self::LoadingSlowly => {
                relay.delay(SLOW);
                return Self::Loading.enter(server, relay);
            }
            Self::Busy => {
                run("CONFIG SET lua-time-limit 100");
                server.client().send(&["EVAL", "while true do end", "0"]).unwrap();
                let is_busy = || matches!(server.try_command(&["GET", "k"]), Reply::Error(_));
                until("the server is busy", is_busy);
                "SCRIPT KILL"
            }
            Self::RejectingPassword => {
                run("AUTH default any");
                run("ACL SETUSER default >changed");
                "ACL SETUSER default nopass"
            }
            Self::AtConnectionLimit => {
                run("CONFIG SET maxclients 1");
                "CONFIG SET maxclients 100"
            }
            Self::ReadOnly => {
                run(&format!("REPLICAOF 127.0.0.1 {}", free_port()));
                "REPLICAOF NO ONE"
            }
        };
        relay.disconnect();
        Box::new(move || run(repair))
    }
}

/// Restarts the server with a snapshot that takes this long to load. It responds every 5 ms.
pub(super) fn restart_and_load(server: &mut RedisServer, seconds: u32, options: &[&str]) {
    let fill = "for n = 1, ARGV[1] do redis.call('SET', 'fill:' .. n, string.rep('x', 1024)) end";
    server.command(&["CONFIG", "SET", "rdbcompression", "no"]);
    server.command(&["EVAL", fill, "0", &(seconds * 200).to_string()]);
    server.command(&["SAVE"]);

    server.kill();
    let slowly = ["--key-load-delay", "5000", "--loading-process-events-interval-bytes", "1024"];
    server.start_again_with(&[&slowly, options].concat());
}

/// Acquires a lock, restarts the server, and waits until the holder's calls fail with `LOADING`.
async fn hold_while_loading(
    server: &mut RedisServer,
    config: RedisConfig,
    options: &[&str],
) -> (RedisBackend, Guard) {
    let backend = config.connect().await.unwrap();
    let locker = Locker::new(backend.clone());
    let guard = locker.lock("k").ttl(SECOND * 60).keep_alive().await.unwrap();

    restart_and_load(server, 45, options);
    eventually("calls fail with LOADING", async || {
        locker.is_locked("k").await.is_err_and(|error| error.code() == Some("LOADING"))
    })
    .await;
    (backend, guard)
}

/// Asserts that the holder reclaims its lease in time, before a new process can acquire the key.
async fn assert_key_is_kept(new_server: &RedisServer, guard: Guard) {
    let rejected =
        connect_locker(new_server.url()).await.lock("k").wait(SECOND * 3).await.unwrap_err();
    assert_eq!(rejected.held().map(|held| held.reason), Some(ContentionReason::Lease));
    guard.finish().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn holder_leaves_a_loading_server_in_time_without_tls() {
    for delay in [Duration::ZERO, SLOW] {
        let [mut old, new] = [(); 2].map(|()| RedisServer::start());
        let address = Relay::to(&old);
        address.delay(delay);
        let config = RedisConfig::new(address.url());
        let (_backend, guard) = hold_while_loading(&mut old, config, &[]).await;

        address.redirect(&new);
        address.delay(Duration::ZERO);
        assert_key_is_kept(&new, guard).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn holder_reclaims_in_time_if_address_moves_from_loading_server() {
    let moved = MovedAddress::start(Duration::ZERO, &[]).await;
    assert_key_is_kept(&moved.new.server, moved.guard).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn holder_leaves_a_slow_loading_replica_in_time() {
    let primary = free_port().to_string();
    let moved = MovedAddress::start(SLOW, &["--replicaof", "127.0.0.1", &primary]).await;

    moved.address.delay(Duration::ZERO);
    assert_key_is_kept(&moved.new.server, moved.guard).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn holder_leaves_a_slow_loading_server_within_30_seconds() {
    let took = WARM_UP + time_to_follow(async |_, _| {}).await;
    // The wait is followed by a reconnection and the new server's quarantine.
    assert!(took < SECOND * 34 + ALLOWANCE, "{took:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn holder_follows_moved_address_once_loading_server_hangs() {
    let took = time_to_follow(async |old, _| old.pause()).await;
    assert!(took < SECOND * 8 + ALLOWANCE, "{took:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn holder_leaves_a_slow_loading_server_after_a_new_connection() {
    let took = time_to_follow(async |_, backend| drop(backend.preflight().await.unwrap())).await;
    assert!(took < SECOND * 4 + ALLOWANCE, "{took:?}");
}

/// Moves the address of a slow loading server, and returns how long after `event` locks resume.
/// That includes the new server's quarantine of 2 s.
async fn time_to_follow(event: impl AsyncFnOnce(&RedisServer, &RedisBackend)) -> Duration {
    let moved = MovedAddress::start(SLOW, &[]).await;
    runtime().sleep(WARM_UP).await;
    assert_eq!(moved.new.server.command(&["DBSIZE"]).int(), 0, "the holder did not wait");

    event(&moved.old.server, &moved.backend).await;
    let took = wait_out_quarantine(&moved.backend).await;
    moved.guard.finish().await.unwrap();
    took
}

/// A holder that uses TLS, and whose address has just moved from a loading server to an empty one.
struct MovedAddress {
    guard: Guard,
    backend: RedisBackend,
    address: Relay,
    old: Secured,
    new: Secured,
}

impl MovedAddress {
    /// The address has this `delay`, and the old server restarts with these `options`.
    async fn start(delay: Duration, options: &[&str]) -> Self {
        let authority = Authority::default();
        let identity = authority.issue(&["localhost"]);
        let [mut old, new] =
            [(); 2].map(|()| Secured::start(&identity, &authority, &["--tls-auth-clients", "no"]));

        let address = Relay::to_port(old.port);
        address.delay(delay);
        // The relay's own latency could make a responsive server count as slow.
        let port = if delay.is_zero() { old.port } else { address.port() };
        let config = RedisConfig::new(format!("rediss://localhost:{port}"));
        let config = config.root_certificate(authority.certificate.clone());
        let (backend, guard) = hold_while_loading(&mut old.server, config, options).await;

        // Open connections stay with the old server.
        old.server.command(&["CONFIG", "SET", "tls-port", &free_port().to_string()]);
        new.server.command(&["CONFIG", "SET", "tls-port", &old.port.to_string()]);
        Self { guard, backend, address, old, new }
    }
}
