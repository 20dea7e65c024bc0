//! Records on Redis, of every kind. `records-COMMIT.jsonl` holds the commands that bring them back: that release wrote them on a
//! server of version 7.0, through its public interface. The first line says when, and in which epoch; times and epoch are moved
//! to those of the server at hand, as if it had been written a moment ago.

use std::time::{Duration, UNIX_EPOCH};

use futures::future::join_all;
use leasehold::{
    ContentionReason, Downgrade, ErrorKind, Extension, FencingToken, Holder, JobOutcome, LeaseId,
    Limit, ListRequest, LockBackend, LockKey, Locker, Mode, Release, Ttl,
    backend::{Acquire, AcquireRequest, TryAcquire},
    fenced::{Fence, FencedAccess, FencedStore},
};
use leasehold_redis::{FencedRedis, PlainRedis, RedisBackend, RedisConfig};
use serde_json::Value;

use super::text;
use crate::{
    job::{HOUR, runs_start},
    server::Server,
};

const MINUTE: Duration = Duration::from_secs(60);
const RELEASES: [&str; 5] = ["fc650c2", "f339d2c", "c414c05", "264d818", "a7b9c8e"];
/// Those whose samples have plain keys and notes.
const WITH_NOTES: [&str; 4] = ["f339d2c", "c414c05", "264d818", "a7b9c8e"];

struct Opened {
    config: RedisConfig,
    backend: RedisBackend,
    _server: Server,
}

/// Every time within a day of `written` becomes as far from `now`. The starts of a job's periods
/// are in seconds, and all other times in microseconds.
fn moved(text: &str, written: u64, now: u64) -> String {
    const SECOND: u64 = 1_000_000;
    const DAY: u64 = 86_400 * SECOND;
    let mut moved = String::new();
    for part in text.split_inclusive(|c: char| !c.is_ascii_digit()) {
        let (digits, rest) =
            part.split_at(part.trim_end_matches(|c: char| !c.is_ascii_digit()).len());
        match digits.parse::<u64>() {
            Ok(time) if digits.len() == 16 && time.abs_diff(written) < DAY => {
                moved += &format!("{:016}", time + now - written);
            }
            Ok(time) if digits.len() == 10 && (time * SECOND).abs_diff(written) < DAY => {
                moved += &(time + now / SECOND - written / SECOND).to_string();
            }
            _ => moved += digits,
        }
        moved += rest;
    }
    moved
}

/// A server with all that this release stored, and today's backend on it.
async fn opened(release: &str) -> Opened {
    restored(release, false).await
}

/// `restarted`: the server has a new epoch, and has lost the records but not the roll call.
async fn restored(release: &str, restarted: bool) -> Opened {
    restored_under("lh", release, restarted).await
}

async fn restored_under(prefix: &str, release: &str, restarted: bool) -> Opened {
    println!("what {release} stored");
    let server = Server::start();
    let mut connection = redis::Client::open(server.url()).unwrap().get_connection().unwrap();
    let (seconds, micros): (u64, u64) = redis::cmd("TIME").query(&mut connection).unwrap();
    let mut half = |section: &str, field: &str| {
        let info: String = redis::cmd("INFO").arg(section).query(&mut connection).unwrap();
        info.split_once(field).unwrap().1[..12].to_owned()
    };
    let epoch = half("server", "run_id:") + &half("replication", "master_replid:");

    let stored = text(&format!("records-{release}.jsonl"));
    let mut lines = stored.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let head = lines.next().unwrap();
    let (written, before) = (head["written"].as_u64().unwrap(), head["epoch"].as_str().unwrap());
    let epoch = if restarted { before } else { &epoch };
    let roll_call = ["life", "here", "notes", "noted", "notes:ends"]
        .map(|name| Value::from(format!("{prefix}:{name}")));
    for line in lines.filter(|line| !restarted || roll_call.contains(&line[1])) {
        let mut command = redis::Cmd::new();
        for word in line.as_array().unwrap() {
            let word = word.as_str().unwrap().replace(before, epoch);
            command.arg(moved(&word, written, seconds * 1_000_000 + micros));
        }
        command.exec(&mut connection).unwrap();
    }
    let config = RedisBackend::builder(server.url())
        .prefix(prefix)
        .max_ttl(5 * MINUTE)
        .response_timeout(Duration::from_secs(5))
        .connection_timeout(Duration::from_secs(5));
    let backend = config.clone().connect().await.unwrap();
    Opened { config, backend, _server: server }
}

fn key(name: &str) -> LockKey {
    LockKey::new(name).unwrap()
}

fn id(byte: u8) -> LeaseId {
    LeaseId::from_bytes([byte; 16])
}

fn ask(name: &str, byte: u8) -> AcquireRequest {
    AcquireRequest::new(key(name), id(byte), Ttl::new(MINUTE).unwrap())
}

fn shared(name: &str, byte: u8, limit: Limit, permits: u32) -> AcquireRequest {
    ask(name, byte).with_mode(Mode::Shared { limit }, permits).unwrap()
}

impl Opened {
    /// The processes of a sample are absent and have long TTLs, so this takes about 72 s.
    async fn wait_out_quarantine(&self) {
        let deadline = self.backend.runtime().now() + Duration::from_secs(90);
        let free = self.backend.acquire(&ask("free", 1), deadline).await;
        assert!(matches!(free, Ok(Acquire::Granted(_))), "{free:?}");
    }

    /// Asserts a quarantine longer than that of a server which awaits no process.
    async fn assert_stays_closed(&self) {
        let deadline = self.backend.runtime().now() + Duration::from_secs(5);
        let waited = self.backend.acquire(&ask("free", 1), deadline).await.unwrap();
        let Acquire::TimedOut(held) = waited else { panic!("{waited:?}") };
        assert_eq!(held.reason, ContentionReason::Quarantine);
    }

    async fn granted(&self, request: &AcquireRequest) -> FencingToken {
        match self.backend.try_acquire(request).await {
            Ok(TryAcquire::Granted(grant)) => grant.token,
            other => panic!("{}: {other:?}", request.key()),
        }
    }

    async fn held(&self, request: &AcquireRequest) -> ContentionReason {
        match self.backend.try_acquire(request).await {
            Ok(TryAcquire::Held(held)) => held.reason,
            other => panic!("{}: {other:?}", request.key()),
        }
    }

    async fn refused(&self, request: &AcquireRequest) -> ErrorKind {
        match self.backend.try_acquire(request).await {
            Err(error) => error.kind(),
            other => panic!("{}: {other:?}", request.key()),
        }
    }

    async fn released(&self, name: &str, byte: u8) {
        let released = self.backend.release(&key(name), id(byte)).await;
        assert!(matches!(released, Ok(Release::Released)), "{name}: {released:?}");
    }
}

/// The epoch is one that was seen long ago: nothing is in quarantine.
#[tokio::test]
async fn an_exclusive_lease_is_held_extended_and_released() {
    for release in RELEASES {
        let opened = opened(release).await;
        assert_eq!(opened.backend.health().await.unwrap().quarantine, Duration::ZERO);
        let state = opened.backend.inspect(&key("held")).await.unwrap();
        let [lease] = &state.leases[..] else { panic!("{state:?}") };
        let holder = Holder::new("worker").unwrap().with_host("web-1").unwrap().with_pid(42);
        assert_eq!((&lease.holder, lease.mode, lease.permits), (&holder, Mode::Exclusive, 1));
        assert!(lease.remaining > 4 * MINUTE && lease.remaining <= 5 * MINUTE);
        assert_eq!(opened.held(&ask("held", 1)).await, ContentionReason::Lease);
        let ttl = Ttl::new(5 * MINUTE).unwrap();
        let extended = opened.backend.extend(&key("held"), id(0x10), ttl).await;
        assert!(matches!(extended, Ok(Extension::Extended)), "{extended:?}");
        opened.released("held", 0x10).await;
        assert!(opened.granted(&ask("held", 1)).await > lease.token);
        opened.granted(&ask("over", 1)).await;
    }
}

#[tokio::test]
async fn ids_that_are_gone_stay_gone() {
    for release in RELEASES {
        let opened = opened(release).await;
        // The record remembers its last four, a set beside it those that were given up.
        for (name, byte) in [("released", 0x21), ("released", 0x24), ("given-up", 0x70)] {
            assert_eq!(
                opened.refused(&ask(name, byte)).await,
                ErrorKind::IdReused,
                "{name} {byte:x}"
            );
        }
        for name in ["released", "given-up", "revoked"] {
            opened.granted(&ask(name, 1)).await;
        }
    }
}

#[tokio::test]
async fn a_minimum_hold_goes_on() {
    for release in RELEASES {
        let opened = opened(release).await;
        opened.released("min-hold", 0x30).await;
        for (name, byte) in [("min-hold", 0x30), ("min-hold-released", 0x31)] {
            let again = opened.backend.release(&key(name), id(byte)).await;
            assert!(matches!(again, Ok(Release::NotHeld)), "{name}: {again:?}");
            assert_eq!(opened.held(&ask(name, 1)).await, ContentionReason::Lease);
            assert!(opened.backend.inspect(&key(name)).await.unwrap().leases[0].released);
        }
    }
}

#[tokio::test]
async fn a_minimum_hold_outlasts_its_expired_lease() {
    let opened = opened("96f8b08-holds").await;
    for name in ["expired", "expired-reader"] {
        let state = opened.backend.inspect(&key(name)).await.unwrap();
        assert!(state.leases[0].released && state.leases[0].remaining > 55 * MINUTE, "{state:?}");
        assert_eq!(opened.held(&ask(name, 1)).await, ContentionReason::Lease);
    }
}

#[tokio::test]
async fn shared_leases_count() {
    for release in RELEASES {
        let opened = opened(release).await;
        for (name, byte) in [("readers", 0x40), ("downgraded", 0x60)] {
            assert_eq!(opened.held(&ask(name, 1)).await, ContentionReason::Lease);
            opened.granted(&shared(name, 2, Limit::UNLIMITED, 1)).await;
            opened.released(name, 2).await;
            opened.released(name, byte).await;
        }
        opened.released("readers", 0x41).await;
        opened.granted(&ask("readers", 3)).await;

        // Three of four permits are out.
        let (four, five) = (Limit::new(4).unwrap(), Limit::new(5).unwrap());
        assert_eq!(opened.held(&shared("permits", 1, four, 2)).await, ContentionReason::Lease);
        assert_eq!(opened.refused(&shared("permits", 1, five, 1)).await, ErrorKind::LimitMismatch);
        opened.released("permits", 0x50).await;
        opened.granted(&shared("permits", 2, four, 3)).await;
    }
}

#[tokio::test]
async fn several_keys_and_odd_names() {
    for release in RELEASES {
        let opened = opened(release).await;
        let (from, to) = (key("from"), key("to"));
        let token = opened.backend.inspect(&from).await.unwrap().leases[0].token;
        assert_eq!(opened.backend.inspect(&to).await.unwrap().leases[0].token, token);
        for name in [from, to] {
            let downgraded = opened.backend.downgrader().unwrap().downgrade(&name, id(0x80)).await;
            assert!(matches!(downgraded, Ok(Downgrade::Downgraded)), "{downgraded:?}");
        }
        let all = ListRequest::new("{odd").unwrap();
        let found = opened.backend.admin().unwrap().list(&all).await.unwrap().keys;
        assert_eq!(
            found.iter().map(|found| found.key.as_str()).collect::<Vec<_>>(),
            ["{odd} key*, ключ/100%"]
        );
    }
}

#[tokio::test]
async fn a_waiter_keeps_its_place() {
    for release in RELEASES {
        let opened = opened(release).await;
        let state = opened.backend.inspect(&key("queue")).await.unwrap();
        let modes: Vec<_> =
            state.waiters.iter().map(|waiter| (waiter.mode, waiter.permits)).collect();
        let four = Mode::Shared { limit: Limit::new(4).unwrap() };
        assert_eq!(modes, [(Mode::Exclusive, 1), (four, 2), (Mode::Exclusive, 1)]);
        opened.released("queue", 0xc0).await;
        // The second comes back, and is behind the first.
        let second = shared("queue", 0xc2, Limit::new(4).unwrap(), 2);
        let deadline = opened.backend.runtime().now() + MINUTE;
        let first = opened.backend.acquire(&ask("queue", 0xc1), deadline).await;
        assert!(matches!(first, Ok(Acquire::Granted(_))), "{first:?}");
        opened.released("queue", 0xc1).await;
        let second = opened.backend.acquire(&second, deadline).await;
        assert!(matches!(second, Ok(Acquire::Granted(_))), "{second:?}");
    }
}

#[tokio::test]
async fn fenced_values_keep_their_fence() {
    for release in RELEASES {
        let opened = opened(release).await;
        let store = FencedRedis::connect(opened.config.clone()).await.unwrap();
        for (name, byte, value) in [("stock", 0xb0, "41 apples"), ("page", 0xb1, "read together")] {
            let old =
                Fence { token: FencingToken::new(1).unwrap(), owner: id(byte), shared: false };
            let late = store.read(name, old).await;
            assert!(matches!(late, Ok(FencedAccess::Stale(_))), "{name}: {late:?}");
            opened.released(name, byte).await;
            let new =
                Fence { token: opened.granted(&ask(name, 1)).await, owner: id(1), shared: false };
            let read = store.read(name, new).await.unwrap();
            assert_eq!(read, FencedAccess::Done(Some(value.as_bytes().to_vec())));
        }
    }
}

#[tokio::test]
async fn a_lease_on_a_plain_key_is_held_extended_and_released() {
    for release in WITH_NOTES {
        let opened = opened(release).await;
        let plain = PlainRedis::connect(opened.config.clone()).await.unwrap();
        let taken = plain.try_acquire(&ask("plain:held", 1)).await;
        assert!(matches!(taken, Ok(TryAcquire::Held(_))), "{taken:?}");
        let extended = plain.extend(&key("plain:held"), id(0xd0), Ttl::new(MINUTE).unwrap()).await;
        assert_eq!(extended.unwrap(), Extension::Extended);
        assert_eq!(plain.release(&key("plain:held"), id(0xd0)).await.unwrap(), Release::Released);
        let late = plain.try_acquire(&ask("plain:released", 0xd1)).await;
        assert_eq!(late.unwrap_err().kind(), ErrorKind::IdReused);
    }
}

#[tokio::test]
async fn the_leases_of_an_absent_process_are_restated_from_its_note() {
    join_all(WITH_NOTES.map(async |release| {
        let opened = restored(release, true).await;
        // Only a process on plain keys reads the note of another one.
        let plain = PlainRedis::connect(opened.config.clone()).await.unwrap();
        opened.wait_out_quarantine().await;
        assert!(plain.inspect(&key("plain:held")).await.unwrap().is_locked());
        for (name, byte) in [("held", 0x10), ("downgraded", 0x60)] {
            assert_eq!(opened.held(&ask(name, 1)).await, ContentionReason::Lease, "{name}");
            opened.released(name, byte).await;
        }
    }))
    .await;
}

/// The server has restarted empty under a large fleet. One process has returned, and has reclaimed for those that it can name.
#[tokio::test]
async fn an_epoch_that_awaits_unnamed_processes_stays_closed() {
    let opened = opened("264d818-fleet").await;
    opened.assert_stays_closed().await;
    for (name, byte) in [("held", 0x10), ("known", 0x11)] {
        opened.released(name, byte).await;
    }
}

/// The server has loaded an old snapshot. The stored entry of its only holder has expired, so only
/// the field `lag` makes the server wait.
#[tokio::test]
async fn an_epoch_with_a_lag_awaits_an_expired_entry() {
    opened("5c3e87c-lag").await.assert_stays_closed().await;
}

/// The server has lost its data, and one process has reclaimed `held` for another one, which the field `absent` names.
#[tokio::test]
async fn a_lease_that_was_reclaimed_for_an_absent_process_outlasts_the_next_restart_too() {
    join_all([false, true].map(async |restarted| {
        let opened = restored("a7b9c8e-absent", restarted).await;
        opened.wait_out_quarantine().await;

        assert_eq!(opened.held(&ask("held", 2)).await, ContentionReason::Lease);
        opened.released("held", 0x10).await;
    }))
    .await;
}

#[tokio::test]
async fn the_mark_of_a_job_keeps_its_run_from_being_repeated() {
    let opened = opened("a7b9c8e").await;
    let locker = Locker::new(opened.backend.clone());
    let work = async |_lease| Ok::<(), String>(());

    for job in [locker.job("report", MINUTE), locker.job("billing", MINUTE).until_done()] {
        let marked = job.once("march", work).await;
        assert!(matches!(marked, Ok(JobOutcome::DoneElsewhere)), "{marked:?}");
        let next = job.once("april", work).await;
        assert!(matches!(next, Ok(JobOutcome::Ran(Ok(())))), "{next:?}");
    }
}

/// Each job of the sample has a period of six hours, and its run began four hours ago. The last two
/// then moved by an hour, which left a mark and an `overlapped` entry. That entry is not a run.
#[tokio::test]
async fn the_record_of_a_job_keeps_a_deployment_from_repeating_its_run() {
    let opened = opened("39d1643-jobs").await;
    let locker = Locker::new(opened.backend.clone());
    let job = |name| locker.job(name, HOUR * 6);

    let deployments = [
        ("report", job("report"), HOUR, false),
        ("billing", job("billing").until_done(), HOUR, false),
        ("failed", job("failed").until_done(), HOUR, true),
        ("moved", job("moved"), HOUR, false),
        ("moved-again", job("moved-again"), HOUR * 2, true),
    ];
    join_all(deployments.map(async |(name, job, shift, runs)| {
        let record = locker.inspect(format!("{name}:job-record")).await.unwrap();
        let label = record.leases[0].holder.label().unwrap();
        let seconds = label.split(' ').nth(2).unwrap().parse().unwrap();

        let start = UNIX_EPOCH + Duration::from_secs(seconds) + shift;
        assert_eq!(runs_start(&locker, job, start).await.unwrap(), runs, "{name}");
    }))
    .await;
}

#[tokio::test]
async fn leases_under_a_hash_tag_are_read_from_records_and_from_a_manifest() {
    join_all([false, true].map(async |restarted| {
        let opened = restored_under("{lh}", "fca3761-hash-tag", restarted).await;
        opened.wait_out_quarantine().await;

        for (name, byte) in [("stock", 0xb0), ("{odd} [key]*", 0x90), ("permits", 0x50)] {
            assert_eq!(opened.held(&ask(name, 2)).await, ContentionReason::Lease, "{name}");
            opened.released(name, byte).await;
        }
    }))
    .await;
}

#[tokio::test]
async fn a_fenced_value_under_a_hash_tag_is_read() {
    let opened = restored_under("{lh}", "fca3761-hash-tag", false).await;
    let store = FencedRedis::connect(opened.config.clone()).await.unwrap();
    opened.released("stock", 0xb0).await;

    let token = opened.granted(&ask("stock", 1)).await;
    let read = store.read("stock", Fence { token, owner: id(1), shared: false }).await.unwrap();
    assert_eq!(read, FencedAccess::Done(Some(b"41 apples".to_vec())));
}

#[tokio::test]
async fn a_handover_is_resumed_once() {
    let opened = opened("c414c05").await;
    let (locker, handover) = (Locker::new(opened.backend.clone()), text("handover-c414c05.txt"));
    let resume = || locker.resume(handover.parse().unwrap());
    let guard = resume().await.unwrap();
    assert_eq!(guard.key().as_str(), "handed-over");
    assert_eq!(resume().await.unwrap_err().kind(), ErrorKind::LeaseLost);
}
