//! Grants of an old primary, which must end no lease on the next one.

use leasehold::{
    Extension,
    backend::{HandoverBackend as _, Resume, ResumeRequest},
};
use leasehold_redis::PlainRedis;

use super::{
    callers::{Caller, both_kinds, none_is_granted},
    *,
};
use crate::{
    recovery::failover::{Address, hang_up},
    support::shared,
};

impl Zones {
    /// Sets the commands with which the near side may ask the far Sentinels.
    fn allow_near_at_far_sentinels(&self, commands: &str) {
        for number in [1, 2] {
            self.sentinels.command(number, &["ACL", "SETUSER", "near", commands]);
        }
    }

    /// `name`: that of the key `free` on the server.
    fn until_far_grants(&self, backend: &dyn LockBackend, name: &str) {
        until("the next primary grants", || {
            is_granted(backend, "free") && self.far.command(&["EXISTS", name]).int() == 1
        });
    }
}

/// No caller may have that grant. But this one is blocked, so the grant is reclaimed before it is
/// judged, and its token is the greater one.
#[test]
fn a_grant_of_an_old_primary_ends_no_lease_of_the_next() {
    let zones = Zones::start(0);
    let near = both_kinds(zones.near_config());
    zones.split();
    let far = both_kinds(at(zones.sentinels.url_of(1..3)));
    let (held, stale) = (lease("k", 60), lease("k", 60));
    for far in &far {
        let acquired = block_on(far.acquire(&held, far.runtime().now() + SECOND * 40)).unwrap();
        assert!(matches!(acquired, Acquire::Granted(_)), "{acquired:?}");
    }
    let mut blocked = near.each_ref().map(|near| near.try_acquire(&stale));
    for (near, trying) in near.iter().zip(&mut blocked) {
        until("the old primary has granted it", || {
            assert!(futures::FutureExt::now_or_never(&mut *trying).is_none());
            block_on(near.inspect(stale.key())).unwrap().is_locked()
        });
    }
    zones.allow_near_at_far_sentinels("+@all");
    for near in &near {
        until("it uses the next primary", || is_granted(&**near, "free"));
    }
    let extend = |far: &dyn LockBackend| block_on(far.extend(held.key(), held.id(), held.ttl()));
    assert_eq!(far.map(|far| extend(&*far).unwrap()), [Extension::Extended; 2]);
    for trying in blocked {
        assert!(!matches!(block_on(trying), Ok(TryAcquire::Granted(_))));
    }
}

/// As above. This grant would end no lease, but stand beside it.
#[test]
fn a_permit_of_an_old_primary_exceeds_no_limit_on_the_next() {
    let zones = Zones::start(0);
    let near = zones.near_process();
    zones.split();
    let far = block_on(at(zones.sentinels.url_of(1..3)).connect()).unwrap();
    let [held, stale] = [(); 2].map(|()| shared("k", 2, 3));
    let acquired = block_on(far.acquire(&held, far.runtime().now() + SECOND * 40)).unwrap();
    assert!(matches!(acquired, Acquire::Granted(_)), "{acquired:?}");
    let mut trying = near.try_acquire(&stale);
    until("the old primary has granted it", || {
        assert!(futures::FutureExt::now_or_never(&mut trying).is_none());
        block_on(near.inspect(stale.key())).unwrap().is_locked()
    });
    zones.allow_near_at_far_sentinels("+@all");
    until("it uses the next primary", || is_granted(&near, "free"));
    let tried = block_on(trying);
    assert!(!matches!(tried, Ok(TryAcquire::Granted(_))), "{tried:?}");
    assert_eq!(block_on(far.inspect(held.key())).unwrap().leases.len(), 1);
}

/// As above, where the lease on the next primary comes from a handover.
#[test]
fn a_grant_of_an_old_primary_ends_no_lease_that_was_resumed_on_the_next() {
    let zones = Zones::start(0);
    let (near, detached) = (zones.near_process(), lease("k", 60));
    block_on(granted(&near, &detached));
    let extension = block_on(near.detach(detached.key(), detached.id(), detached.ttl()));
    assert_eq!(extension.unwrap(), Extension::Extended);
    until("the replica has it", || zones.far.command(&["EXISTS", "lh:{k}"]).int() == 1);
    let stale = zones.near_process();
    drop(near);
    zones.split();
    let far = block_on(at(zones.sentinels.url_of(1..3)).connect()).unwrap();
    block_on(opens(&far));
    let [held, again] =
        [(); 2].map(|()| ResumeRequest::new(detached.id(), lease("k", 60)).unwrap());
    let Resume::Granted(grant) = block_on(far.resume(&held)).unwrap() else { panic!("lost") };
    let mut resuming = stale.resume(&again);
    until("the old primary has granted it", || {
        assert!(futures::FutureExt::now_or_never(&mut resuming).is_none());
        block_on(stale.inspect(detached.key())).unwrap().leases[0].token > grant.token
    });
    zones.allow_near_at_far_sentinels("+@all");
    until("it uses the next primary", || is_granted(&stale, "also free"));
    let extended = block_on(far.extend(detached.key(), held.to().id(), detached.ttl()));
    assert_eq!(extended.unwrap(), Extension::Extended);
    assert!(!matches!(block_on(resuming), Ok(Resume::Granted(_))));
}

/// The lease is from before the failover, and its renewals go to the next primary. The old one
/// grants its key to this caller.
fn outlives_a_grant_without_a_confirmation(caller: Caller) {
    let zones = Zones::start(0);
    let near = both_kinds(zones.near_config());
    let far = both_kinds(at(zones.sentinels.url_of(1..3)));
    let (held, stale) = (lease("k", 60), lease("k", 50));
    let again = AcquireRequest::new(stale.key().clone(), stale.id(), held.ttl());
    for far in &far {
        block_on(granted(&**far, &held));
    }
    zones.split();
    // By then the last confirmation of the old one has run out.
    for (far, name) in far.iter().zip(["lh:{free}", "free"]) {
        zones.until_far_grants(&**far, name);
    }
    // Does at once what the end of the ttl does there.
    zones.near[0].command(&["DEL", "lh:{k}", "k"]);
    let blocked = near.each_ref().map(|near| caller.asks(&**near, &stale, &again));
    zones.allow_near_at_far_sentinels("+@all");
    for near in &near {
        until("it uses the next primary", || is_granted(&**near, "also free"));
    }
    // Releases are reclaimed with a heartbeat.
    block_on(near[0].runtime().sleep(SECOND * 4));
    let extend = |far: &dyn LockBackend| block_on(far.extend(held.key(), held.id(), held.ttl()));
    assert_eq!(far.map(|far| extend(&*far).unwrap()), [Extension::Extended; 2]);
    none_is_granted(blocked);
}

#[test]
fn a_grant_without_a_confirmation_ends_no_lease_from_before_the_failover() {
    outlives_a_grant_without_a_confirmation(Caller::IsBlocked);
}

#[test]
fn the_release_of_a_grant_without_a_confirmation_ends_no_lease_from_before_the_failover() {
    outlives_a_grant_without_a_confirmation(Caller::GivesUp);
}

#[test]
fn a_repeated_grant_without_a_confirmation_ends_no_lease_from_before_the_failover() {
    outlives_a_grant_without_a_confirmation(Caller::Repeats);
}

/// The request is sent while the old primary has its confirmation, and executed after the failover.
#[test]
fn a_delayed_grant_ends_no_lease_from_before_the_failover() {
    let zones = Zones::start(0);
    let patient = zones.near_config().response_timeout(SECOND * 60).tombstone_ttl(SECOND * 120);
    let near = block_on(patient.connect()).unwrap();
    let far = block_on(at(zones.sentinels.url_of(1..3)).connect()).unwrap();
    let (held, stale) = (lease("k", 60), lease("k", 60));
    block_on(granted(&far, &held));
    // Without a locker, the next primary would wait for it as long as its lease lasts.
    let locker = Locker::new(near.clone());
    let _first = block_on(locker.acquire("first")).unwrap();
    // The server gets both scripts for an acquire, or the delayed one would be refused and
    // repeated.
    assert!(is_granted(&near, "second") && is_granted(&near, "third"));
    // Does at once what the end of the ttl does there.
    zones.near[0].command(&["DEL", "lh:{k}"]);
    zones.near[0].command(&["CLIENT", "PAUSE", "60000", "WRITE"]);
    let mut trying = near.try_acquire(&stale);
    until("it is sent", || {
        assert!(futures::FutureExt::now_or_never(&mut trying).is_none());
        zones.near[0].info("clients", "blocked_clients").is_some_and(|count| count != "0")
    });
    zones.split();
    zones.until_far_grants(&far, "lh:{free}");
    zones.near[0].command(&["CLIENT", "UNPAUSE"]);
    until("the old primary has granted it", || {
        block_on(near.inspect(stale.key())).unwrap().is_locked()
    });
    zones.allow_near_at_far_sentinels("+@all");
    until("it uses the next primary", || is_granted(&near, "also free"));
    let extended = block_on(far.extend(held.key(), held.id(), held.ttl()));
    assert_eq!(extended.unwrap(), Extension::Extended);
    assert!(!matches!(block_on(trying), Ok(TryAcquire::Granted(_))));
}

/// The process that has the grant stands still, and another one reads its manifest on the old
/// primary.
#[test]
fn no_witness_reclaims_a_grant_without_a_confirmation() {
    let zones = Zones::start(0);
    let far = block_on(at(zones.sentinels.url_of(1..3)).connect()).unwrap();
    let held = lease("k", 60);
    block_on(granted(&far, &held));
    zones.split();
    zones.until_far_grants(&far, "lh:{free}");
    // Does at once what the end of the ttl does there.
    zones.near[0].command(&["DEL", "lh:{k}"]);
    let near = Process::start(zones.near_config());
    let locker = Locker::new(std::sync::Arc::clone(&near.backend));
    let mut blocked = Box::pin(locker.lock("k").ttl(SECOND * 60).acquire());
    until("the old primary has granted it", || {
        assert!(near.run(async { futures::poll!(&mut blocked) }).is_pending());
        near.live(SECOND / 2);
        zones.near[0].command(&["EXISTS", "lh:{k}"]).int() == 1
    });
    // The manifest is written, and then read, within a heartbeat.
    near.live(SECOND * 4);
    let witness = zones.near_process();
    block_on(pass(&witness, SECOND * 4));
    zones.allow_near_at_far_sentinels("+@all");
    until("it uses the next primary", || is_granted(&witness, "also free"));
    let extended = block_on(far.extend(held.key(), held.id(), held.ttl()));
    assert_eq!(extended.unwrap(), Extension::Extended);
}

/// The replica hangs, so the confirmation comes from the Sentinels, after the heartbeat for the
/// grant.
#[test]
fn a_long_lease_that_needs_a_new_confirmation_is_published_before_it_is_returned() {
    let zones = Zones::start(0);
    let process = Process::start(zones.near_config());
    let locker = Locker::new(std::sync::Arc::clone(&process.backend));
    process.run(async { locker.acquire("first").await.unwrap().finish().await.unwrap() });
    zones.far.pause();
    zones.allow_near_at_far_sentinels("-@all");
    process.live(SECOND * 4);
    zones.allow_near_at_far_sentinels("+@all");
    let _long = process.run(locker.lock("long").ttl(SECOND * 100).acquire()).unwrap();
    let manifests = zones.near[0].command(&["HVALS", "lh:notes"]).list();
    assert!(manifests.into_iter().any(|piece| piece.text().contains("lh:{long}")));
}

/// There all its grants count, so they are reclaimed. Their tokens are the greater ones.
#[test]
fn behind_one_address_an_old_primary_takes_nothing_from_holders_on_the_next() {
    let old = RedisServer::start();
    let (new, address) = (RedisServer::replica_of(&old), Address::of(&old));
    let config = |url| at(url).quarantine_margin(SECOND * 5);
    let connect = |url| block_on(config(url).connect()).unwrap();
    let (giver, detached) = (connect(address.url()), lease("handed over", 60));
    // Without a locker, the next primary would wait for it as long as the lease lasts.
    let locker = Locker::new(giver.clone());
    block_on(async { locker.acquire("first").await.unwrap().finish().await.unwrap() });
    block_on(granted(&giver, &detached));
    let extension = block_on(giver.detach(detached.key(), detached.id(), detached.ttl()));
    assert_eq!(extension.unwrap(), Extension::Extended);
    old.command(&["WAIT", "1", "5000"]);
    new.command(&["REPLICAOF", "NO", "ONE"]);

    let [far, near] = [new.url(), address.url()].map(|url| {
        let records = connect(url.clone());
        block_on(opens(&records));
        let plain = block_on(PlainRedis::connect(config(url))).unwrap();
        let resume = ResumeRequest::new(detached.id(), lease("handed over", 60)).unwrap();
        assert!(matches!(block_on(records.resume(&resume)).unwrap(), Resume::Granted(_)));
        let resumed = AcquireRequest::new(detached.key().clone(), resume.to().id(), detached.ttl());
        let mut all: Vec<(Box<dyn LockBackend>, _)> = vec![
            (Box::new(records.clone()), lease("k", 60)),
            (Box::new(records.clone()), shared("permits", 2, 3)),
            (Box::new(plain), lease("k", 60)),
        ];
        for (backend, request) in &all {
            block_on(granted(&**backend, request));
        }
        all.push((Box::new(records), resumed));
        all
    });
    address.lead_to(&new);
    hang_up(&old);
    for (side, expected) in [(near, Extension::Lost), (far, Extension::Extended)] {
        for (backend, request) in &side {
            let extended = block_on(backend.extend(request.key(), request.id(), request.ttl()));
            assert_eq!(extended.unwrap(), expected, "{}", request.key());
        }
    }
}
