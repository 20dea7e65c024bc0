//! Tests the findings for clients that hang, spin or panic.

use std::time::Duration;

use leasehold_testkit::harness::Finding;

use super::run_one_client;

#[test]
fn wait_outside_the_simulation_is_reported_as_foreign() {
    let (run, _) = run_one_client("", |node, _| async move {
        if node.number() == 1 {
            std::future::pending::<()>().await;
        }
    });

    assert_eq!(run.findings, [Finding::Foreign { clients: vec![1], at_ns: 0 }]);
    assert!(run.findings[0].to_string().contains("client 1 hangs: since"), "{}", run.findings[0]);
}

#[test]
fn retry_loop_without_backoff_is_reported_as_spinning() {
    let (run, _) = run_one_client("restart server with data for 1 ttl", |node, _| async move {
        let locker = node.locker();
        while locker.try_acquire("job").await.is_err() {}
    });

    assert_eq!(run.findings, [Finding::Spinning { clients: vec![1], at_ns: 0 }]);
}

#[test]
fn endless_loop_is_reported_as_stuck() {
    let (run, _) = run_one_client("", |node, _| async move {
        loop {
            node.runtime().sleep(Duration::from_secs(1)).await;
        }
    });

    assert!(matches!(&run.findings[..], [Finding::Stuck { clients, .. }] if *clients == [1]));
}

#[test]
fn client_panic_is_a_finding() {
    let (run, _) = run_one_client("", |_, _| async { panic!("out of stock") });
    let message = "out of stock".to_owned();
    assert_eq!(run.findings, [Finding::Panicked { client: 1, message }]);
}

#[test]
fn task_panic_is_attributed_to_its_client() {
    let (run, _) = run_one_client("", |node, _| async move {
        node.runtime().spawn(Box::pin(async { panic!("out of stock") }));
        node.point("write").await;
    });

    let message = "out of stock".to_owned();
    assert_eq!(run.findings, [Finding::Panicked { client: 1, message }]);
}

#[test]
fn destructor_panic_during_crash_is_a_finding() {
    struct Stock;
    impl Drop for Stock {
        fn drop(&mut self) {
            panic!("out of stock");
        }
    }

    let (run, _) = run_one_client("crash client 1 at 1s", |node, _| async move {
        for _ in 0..2 {
            let stock = Stock;
            node.runtime().spawn(Box::pin(async move {
                let _stock = stock;
                std::future::pending::<()>().await;
            }));
        }
        node.runtime().sleep(Duration::from_secs(2)).await;
    });

    let panicked = Finding::Panicked { client: 1, message: "out of stock".to_owned() };
    assert_eq!(run.findings, [panicked.clone(), panicked]);
}
