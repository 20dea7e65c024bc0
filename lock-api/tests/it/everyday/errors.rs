//! What ends work early goes up by `?`, whatever the function's error is.

use std::{error::Error as StdError, io};

use leasehold::{
    Effect, Error, ErrorKind, FencingToken, Guard, LockKey, Locker, Loss, Result,
    fenced::StaleFence,
};
use leasehold_memory::MemoryBackend;

async fn write_while_locked(guard: &Guard) -> Result<(), Loss> {
    tokio::select! {
        biased;
        loss = guard.lost() => Err(loss),
        () = std::future::pending() => Ok(()),
    }
}

#[tokio::test]
async fn a_loss_is_an_error_of_its_own_and_one_of_the_library() {
    async fn ours(guard: &Guard) -> Result<()> {
        write_while_locked(guard).await?;
        Ok(())
    }
    async fn boxed(guard: &Guard) -> Result<(), Box<dyn StdError + Send + Sync>> {
        write_while_locked(guard).await?;
        Ok(())
    }
    let locker = Locker::new(MemoryBackend::new());
    let guard = locker.acquire("report").await.unwrap();
    locker.revoke("report").await.unwrap();
    let error = ours(&guard).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::LeaseLost, Effect::Unknown));
    assert_eq!(boxed(&guard).await.unwrap_err().downcast_ref(), Some(&Loss::Revoked));
}

#[tokio::test]
async fn the_loss_of_several_keys_names_one() {
    let locker = Locker::new(MemoryBackend::new());
    let guards = locker.acquire_all(["a", "b"]).await.unwrap();
    locker.revoke("a").await.unwrap();
    let error = Error::from(guards.lost().await);
    assert_eq!(error.key().map(LockKey::as_str), Some("a"));
    assert!(error.is_lease_lost());
}

#[test]
fn a_stale_fence_is_an_error() {
    fn boxed(stale: StaleFence) -> Result<(), Box<dyn StdError>> {
        Err(stale)?
    }
    let token = |number| FencingToken::new(number).unwrap();
    let stale = StaleFence { shown: token(1), newest: token(2) };
    assert_eq!(
        boxed(stale).unwrap_err().to_string(),
        Error::from(stale).to_string().split(", ").next().unwrap()
    );
}

#[test]
fn an_io_error_says_what_kind_it_is_and_keeps_ours() {
    fn io(kind: ErrorKind) -> io::Result<()> {
        Err(Error::new(kind, Effect::None, "as it was"))?
    }
    for (ours, theirs) in [
        (ErrorKind::Contended, io::ErrorKind::TimedOut),
        (ErrorKind::Denied, io::ErrorKind::PermissionDenied),
        (ErrorKind::Invalid, io::ErrorKind::InvalidInput),
        (ErrorKind::Unsupported, io::ErrorKind::Unsupported),
        (ErrorKind::LeaseLost, io::ErrorKind::Other),
    ] {
        let error = io(ours).unwrap_err();
        assert_eq!((error.kind(), error.to_string().as_str()), (theirs, "as it was"));
        assert_eq!(error.downcast::<Error>().unwrap().kind(), ours);
    }
}

#[test]
fn debug_shows_the_kind_by_its_documented_name_and_only_what_is_set() {
    let error = Error::new(ErrorKind::Contended, Effect::None, "held").with_operation("acquire");
    let shown = r#"Error { kind: Contended, effect: None, message: "held", operation: "acquire" }"#;
    assert_eq!(format!("{error:?}"), shown);
}

#[cfg(unix)]
#[test]
fn a_file_without_an_end_is_refused_with_the_limit() {
    let error = leasehold::setting::read_file("/dev/zero").unwrap_err();
    assert_eq!(error.to_string(), "it is larger than the limit of 16 MiB");
}
