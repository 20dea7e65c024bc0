//! Tests `revoke` and `extend_many`.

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
struct RevokedIds(Mutex<Vec<LeaseId>>);

impl RevocationListener for RevokedIds {
    fn revoked(&self, id: LeaseId) {
        self.0.lock().unwrap().push(id);
    }

    fn clock_stepped(&self, _by: Duration, _seen: Timestamp) {}
}

#[test]
fn revoke_without_live_leases_leaves_the_key_free() {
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
fn revoke_notifies_the_holders_process() {
    let (server, holder, operator) = two_processes(without_recovery);
    let revoked_ids = Arc::new(RevokedIds::default());
    let listener: Arc<dyn RevocationListener> = Arc::clone(&revoked_ids) as _;
    holder.run(async { holder.backend.watch_revocations(Arc::downgrade(&listener)) });
    wait_for_revocation_subscription(&holder, &server);

    let leases = [shared("k", 1, 0), shared("k", 1, 0)];
    for lease in &leases {
        holder.run(expect_granted(&*holder.backend, lease));
    }

    let revoked = operator.run(operator.backend.revoke(&key("k"))).unwrap();
    assert_eq!(revoked.leases, 2);
    until("both revocations arrive", || {
        holder.run_for(Duration::from_millis(5));
        revoked_ids.0.lock().unwrap().len() == 2
    });

    let mut notified = revoked_ids.0.lock().unwrap().clone();
    notified.sort();
    let mut ids: Vec<_> = leases.iter().map(AcquireRequest::id).collect();
    ids.sort();
    assert_eq!(notified, ids);
}

#[test]
fn revoke_ends_a_min_hold() {
    let (_server, holder, operator) = two_processes(without_recovery);
    let first = exclusive("k").with_min_hold(Duration::from_secs(50)).unwrap();
    let before = holder.run(expect_granted(&*holder.backend, &first)).token;
    expect_released(&holder, &first);

    assert_eq!(operator.run(operator.backend.revoke(&key("k"))).unwrap().leases, 1);
    let error = holder.run(holder.backend.try_acquire(&first)).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::IdReused, "the id was released before the revocation");

    let token: FencingToken =
        operator.run(expect_granted(&*operator.backend, &exclusive("k"))).token;
    assert!(token > before);
}

#[test]
fn extend_many_batches_commands_and_reports_each_outcome() {
    let server = RedisServer::start();
    let process = Process::start(without_recovery(&server).lanes(2));
    let extend_request = |request: &AcquireRequest, ttl: Ttl| leasehold::backend::ExtendRequest {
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

    let leases: Vec<_> =
        requests.iter().map(|request| extend_request(request, ttl_ms(90_000))).collect();
    let extend =
        || process.run(process.backend.batch().unwrap().extend_many(&leases, Timestamp::MAX));

    // The first call loads the script.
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
