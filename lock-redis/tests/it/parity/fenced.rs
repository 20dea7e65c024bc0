//! Who may write to a fenced store.

use leasehold::{ErrorKind, Mode, fenced::FencedAccess};

use super::{Processes, on_both};

#[tokio::test]
async fn the_fence_of_a_shared_lease_can_read_but_not_write() {
    on_both(async |Processes { one, other, store, .. }| {
        let (first, second) = (one.read("n").await.unwrap(), other.read("n").await.unwrap());
        let permit = one.semaphore("s", 2).acquire().await.unwrap();
        for fence in [first.fence(), second.fence(), permit.fence()] {
            assert_eq!(store.read("n", fence).await.unwrap(), FencedAccess::Done(None));
            let refused = [store.write("n", fence, b"1").await, store.remove("n", fence).await];
            for refused in refused {
                let error = refused.unwrap_err();
                assert_eq!(error.kind(), ErrorKind::Invalid);
                assert!(error.to_string().contains("exclusive"), "{error}");
            }
        }
        assert_eq!(store.read("n", second.fence()).await.unwrap(), FencedAccess::Done(None));
        // Nobody else can have a permit beside these.
        let all = one.lock("all").mode(Mode::Shared { limit: leasehold::Limit::new(2).unwrap() });
        let all = all.permits(2).await.unwrap();
        assert_eq!(store.write("m", all.fence(), b"1").await.unwrap(), FencedAccess::Done(()));
    })
    .await;
}

#[tokio::test]
async fn a_value_is_called_by_any_text() {
    on_both(async |Processes { one, store, .. }| {
        let fence = one.acquire("n").await.unwrap().fence();
        for name in ["", &"x".repeat(513)] {
            let error = store.read(name, fence).await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Invalid, "{name:?}");
            assert_eq!(error.argument(), Some("name"), "{name:?}");
        }
        let long = "\n".repeat(512);
        for name in ["line\nbreak", "line\\nbreak", "line\tbreak", "a b/{c}*é", "\u{7f}", &long] {
            assert_eq!(
                store.read(name, fence).await.unwrap(),
                FencedAccess::Done(None),
                "{name:?}"
            );
            store.write(name, fence, b"1").await.unwrap().or_lost().unwrap();
        }
    })
    .await;
}
