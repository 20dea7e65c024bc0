//! Tests the lease ids and holders that a key's record stores. The conformance suite covers the
//! behaviour that all backends share.

use leasehold::{Downgrade, Effect, ErrorKind, LockBackend, Mode, Release};

use crate::support::{exclusive, expect_granted, expect_held, fixture, key, long_ttl, shared};

#[tokio::test]
async fn a_released_id_is_never_granted_again() {
    let (_server, backend) = fixture().await;
    let first = exclusive("k");
    expect_granted(&backend, &first).await;
    assert_eq!(backend.release(&key("k"), first.id()).await.unwrap(), Release::Released);

    // The record stores the last four ids, so the id stays rejected while other leases follow.
    for _ in 0..4 {
        let error = backend.try_acquire(&first).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::IdReused);
        let other = exclusive("k");
        expect_granted(&backend, &other).await;
        backend.release(&key("k"), other.id()).await.unwrap();
    }

    let reader = shared("k", 1, 0);
    expect_granted(&backend, &reader).await;
    backend.release(&key("k"), reader.id()).await.unwrap();
    let error = backend.try_acquire(&reader).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::IdReused);
}

#[tokio::test]
async fn downgrade_keeps_released_ids_and_retires_its_own_on_release() {
    let (_server, backend) = fixture().await;
    let earlier = exclusive("k");
    let writer = exclusive("k");
    expect_granted(&backend, &earlier).await;
    backend.release(&key("k"), earlier.id()).await.unwrap();

    let token = expect_granted(&backend, &writer).await.token;
    let downgraded = backend.downgrader().unwrap().downgrade(&key("k"), writer.id()).await;
    assert_eq!(downgraded.unwrap(), Downgrade::Downgraded);

    let as_reader = writer.clone().with_mode(Mode::READ, 1).unwrap();
    assert_eq!(expect_granted(&backend, &as_reader).await.token, token);
    for retry in [&earlier, &writer] {
        let error = backend.try_acquire(retry).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::IdReused, Effect::None));
    }

    let state = backend.inspect(&key("k")).await.unwrap();
    assert_eq!(state.leases[0].holder, *writer.holder());

    assert_eq!(backend.release(&key("k"), writer.id()).await.unwrap(), Release::Released);
    for retry in [&earlier, &writer, &as_reader] {
        let error = backend.try_acquire(retry).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::IdReused, Effect::None));
    }
    assert!(expect_granted(&backend, &exclusive("k")).await.token > token);
}

#[tokio::test]
async fn unlimited_readers_share_a_key_and_exclude_a_writer() {
    let (_server, backend) = fixture().await;
    let readers: Vec<_> = (0..10).map(|_| shared("k", 1, 0)).collect();
    for reader in &readers {
        expect_granted(&backend, reader).await;
    }

    let writer = exclusive("k");
    // A `Held` outcome lists at most five holders.
    assert_eq!(expect_held(&backend, &writer).await.holders.len(), 5);

    for reader in &readers {
        backend.release(&key("k"), reader.id()).await.unwrap();
    }
    expect_granted(&backend, &writer).await;
    expect_held(&backend, &shared("k", 1, 0)).await;
}

#[tokio::test]
async fn inspect_reports_live_leases_and_writes_nothing() {
    let (server, backend) = fixture().await;

    assert_eq!(backend.inspect(&key("k")).await.unwrap(), leasehold::KeyState::default());
    assert!(server.names().is_empty());

    let request = shared("k", 2, 5);
    let grant = expect_granted(&backend, &request).await;
    let before = server.command(&["GET", "lh:{k}"]);

    let state = backend.inspect(&key("k")).await.unwrap();
    let lease = &state.leases[0];
    assert_eq!((lease.token, lease.permits, lease.mode), (grant.token, 2, request.mode()));
    assert_eq!(&lease.holder, request.holder());
    assert!(!lease.released && lease.remaining <= long_ttl().get());
    assert_eq!(server.command(&["GET", "lh:{k}"]), before);
}
