//! Tests which fences and value names a fenced store accepts.

use leasehold::{ErrorKind, Mode, fenced::FencedAccess};

use super::{Processes, on_both};

#[tokio::test]
async fn the_fence_of_a_shared_lease_can_read_but_not_write() {
    on_both(async |Processes { one, other, store, .. }| {
        let first = one.read("n").await.unwrap();
        let second = other.read("n").await.unwrap();
        let permit = one.semaphore("s", 2).acquire().await.unwrap();

        for fence in [first.fence(), second.fence(), permit.fence()] {
            assert_eq!(store.read("n", fence).await.unwrap(), FencedAccess::Done(None));
            let results = [store.write("n", fence, b"1").await, store.remove("n", fence).await];
            for result in results {
                let error = result.unwrap_err();
                assert_eq!(error.kind(), ErrorKind::Invalid);
                assert!(error.to_string().contains("exclusive"), "{error}");
            }
        }
        assert_eq!(store.read("n", second.fence()).await.unwrap(), FencedAccess::Done(None));

        // A lease with all permits is effectively exclusive, so it may write.
        let all = one.lock("all").mode(Mode::Shared { limit: leasehold::Limit::new(2).unwrap() });
        let all = all.permits(2).await.unwrap();
        assert_eq!(store.write("m", all.fence(), b"1").await.unwrap(), FencedAccess::Done(()));
    })
    .await;
}

#[tokio::test]
async fn value_name_can_be_any_text_of_1_to_512_bytes() {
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
