//! Revoking, and extending many at once.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use leasehold::{
    ErrorKind, FencingToken, LeaseId, LockBackend, Timestamp, Ttl,
    backend::{AcquireRequest, AdminBackend, RevocationListener},
};

use super::{expect_released, two_processes, wait_for_revocation_subscription};
use crate::support::{
    RedisServer, exclusive, expect_granted, id, key, process::Process, server::until, shared,
    ttl_ms, without_recovery,
};

#[derive(Debug, Default)]
struct Heard(Mutex<Vec<LeaseId>>);

impl RevocationListener for Heard {
    fn revoked(&self, id: LeaseId) {
        self.0.lock().unwrap().push(id);
    }

    fn clock_stepped(&self, _by: Duration, _seen: Timestamp) {}
}

#[test]
fn a_revocation_that_finds_nothing_live_leaves_nothing_in_the_way() {
    let (_server, holder, operator) = two_processes(without_recovery);
    let long = shared("k", 1, 0);
    let short = AcquireRequest::new(key("k"), id(), ttl_ms(50)).with_mode(long.mode(), 1).unwrap();
    for lease in [&long, &short] {
        holder.run(expect_granted(&*holder.backend, lease));
    }
    expect_released(&holder, &long);
    holder.run_for(Duration::from_millis(60));
    assert_eq!(operator.run(operator.backend.revoke(&key("k"))).unwrap().leases, 0);
    holder.run(expect_granted(&*holder.backend, &exclusive("k")));
}

#[test]
fn a_revocation_reaches_the_holders_process() {
    let (server, holder, operator) = two_processes(without_recovery);
    let heard = Arc::new(Heard::default());
    let listener: Arc<dyn RevocationListener> = Arc::clone(&heard) as _;
    holder.run(async { holder.backend.watch_revocations(Arc::downgrade(&listener)) });
    wait_for_revocation_subscription(&holder, &server);
    let leases = [shared("k", 1, 0), shared("k", 1, 0)];
    for lease in &leases {
        holder.run(expect_granted(&*holder.backend, lease));
    }
    let revoked = operator.run(operator.backend.revoke(&key("k"))).unwrap();
    assert_eq!(revoked.leases, 2);
    until("both were told", || {
        holder.run_for(Duration::from_millis(5));
        heard.0.lock().unwrap().len() == 2
    });
    let mut told = heard.0.lock().unwrap().clone();
    told.sort();
    let mut ids: Vec<_> = leases.iter().map(AcquireRequest::id).collect();
    ids.sort();
    assert_eq!(told, ids);
}

#[test]
fn a_minimum_hold_does_not_outlive_a_revocation() {
    let (_server, holder, operator) = two_processes(without_recovery);
    let first = exclusive("k").with_min_hold(Duration::from_secs(50)).unwrap();
    let before = holder.run(expect_granted(&*holder.backend, &first)).token;
    expect_released(&holder, &first);
    assert_eq!(operator.run(operator.backend.revoke(&key("k"))).unwrap().leases, 1);
    let again = holder.run(holder.backend.try_acquire(&first)).unwrap_err();
    assert_eq!(again.kind(), ErrorKind::IdReused, "it was released before it was revoked");
    let token: FencingToken =
        operator.run(expect_granted(&*operator.backend, &exclusive("k"))).token;
    assert!(token > before);
}

#[test]
fn many_leases_are_extended_in_few_commands_each_for_itself() {
    let server = RedisServer::start();
    let process = Process::start(without_recovery(&server).lanes(2));
    let batch = |request: &AcquireRequest, ttl: Ttl| leasehold::backend::ExtendRequest {
        key: request.key().clone(),
        id: request.id(),
        ttl,
    };
    let requests: Vec<_> = (0..600).map(|n| exclusive(&format!("k{n}"))).collect();
    for request in &requests {
        process.run(process.backend.try_acquire(request)).map(drop).unwrap();
    }
    server.command(&["SET", "lh:{k7}", "foreign"]);
    process.run(process.backend.release(&key("k8"), requests[8].id())).unwrap();
    let leases: Vec<_> = requests.iter().map(|request| batch(request, ttl_ms(90_000))).collect();
    let extend =
        || process.run(process.backend.batch().unwrap().extend_many(&leases, Timestamp::MAX));
    extend();
    server.command(&["CONFIG", "RESETSTAT"]);
    let outcomes = extend();
    assert!(server.calls("evalsha") <= 4, "{}", server.calls("evalsha"));
    for (index, outcome) in outcomes.iter().enumerate() {
        match (index, outcome) {
            (7, Err(error)) => {
                assert_eq!((error.kind(), error.key()), (ErrorKind::Foreign, Some(&key("k7"))));
            }
            (8, Ok(leasehold::Extension::Lost)) => {}
            (7 | 8, other) => panic!("{index}: {other:?}"),
            (_, outcome) => {
                assert!(matches!(outcome, Ok(leasehold::Extension::Extended)), "{index}");
            }
        }
    }
}
