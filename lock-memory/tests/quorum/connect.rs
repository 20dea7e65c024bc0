//! Tests `QuorumBackend::connect` while some nodes are down.

use std::{future::ready, sync::Arc};

use leasehold::{Effect, Error, ErrorKind, LockBackend, Release, wrap::QuorumBackend};

use crate::{
    node::{Node, Outage},
    support::{expect_granted, key, manual_nodes, ms, new_request, node_tokens, secs},
};

/// Returns a connect function for each node, which fails while that node is down.
fn connectors(
    nodes: &[Node],
) -> Vec<impl Fn() -> std::future::Ready<leasehold::Result<Node>> + use<>> {
    let connect = |node: &Node| {
        let node = node.clone();
        move || ready(if node.is_down() { Err(connection_refused()) } else { Ok(node.clone()) })
    };
    nodes.iter().map(connect).collect()
}

fn connection_refused() -> Error {
    Error::new(ErrorKind::Unavailable, Effect::None, "connection refused")
}

#[tokio::test]
async fn node_that_is_down_during_connect_joins_later() {
    let (nodes, clock) = manual_nodes(3, 1);
    nodes[1].fail(Outage::Refusing);

    let quorum = QuorumBackend::connect(connectors(&nodes)).await.unwrap();
    let first = new_request(&quorum);
    expect_granted(quorum.try_acquire(&first).await);
    assert_eq!(quorum.release(&key(), first.id()).await.unwrap(), Release::Released);

    nodes[2].fail(Outage::Refusing);
    let error = quorum.try_acquire(&new_request(&quorum)).await.unwrap_err();
    assert!(error.to_string().contains("node 2: connection refused; node 3: nobody"), "{error}");

    nodes[1].recover();
    clock.advance(secs(1)).await;
    expect_granted(quorum.try_acquire(&new_request(&quorum)).await);
    assert!(node_tokens(&nodes).await[1].is_some());
}

#[tokio::test]
async fn connect_does_not_wait_for_a_hanging_node() {
    let (nodes, clock) = manual_nodes(3, 1);
    let silent = nodes[0].clone();
    let connect = move |node: Node| {
        let silent = silent.clone();
        move || {
            let node = node.clone();
            let hangs = silent.is_same_server(&node);
            async move {
                if hangs {
                    std::future::pending::<()>().await;
                }
                leasehold::Result::Ok(node)
            }
        }
    };

    let connectors = nodes.clone().into_iter().map(connect);
    let connecting = tokio::spawn(QuorumBackend::connect(connectors.collect::<Vec<_>>()));
    clock.advance(ms(500)).await;
    expect_granted({
        let quorum = connecting.await.unwrap().unwrap();
        quorum.try_acquire(&new_request(&quorum)).await
    });
}

#[tokio::test]
async fn connect_fails_without_a_majority_or_on_a_permanent_error() {
    let (nodes, _clock) = manual_nodes(3, 1);
    nodes[0].fail(Outage::Refusing);
    nodes[2].fail(Outage::Refusing);

    let error = QuorumBackend::connect(connectors(&nodes)).await.unwrap_err();
    let expected =
        "2 of 3 nodes must answer; node 1: connection refused; node 3: connection refused";
    assert_eq!((error.kind(), error.to_string().as_str()), (ErrorKind::Unavailable, expected));

    let connect = Arc::new(|number| {
        let denied = Error::new(ErrorKind::Denied, Effect::None, "wrong password");
        ready(if number == 2 { Err(denied) } else { Ok(leasehold_memory::MemoryBackend::new()) })
    });
    let connectors = (0..3).map(|number| {
        let connect = Arc::clone(&connect);
        move || connect(number)
    });

    let error = QuorumBackend::connect(connectors).await.unwrap_err();
    assert_eq!(
        (error.kind(), error.to_string().as_str()),
        (ErrorKind::Denied, "node 3: wrong password")
    );
}

#[tokio::test]
async fn nodes_returns_each_backend_or_its_error() {
    let (nodes, clock) = manual_nodes(3, 1);
    nodes[1].fail(Outage::Refusing);
    let quorum = QuorumBackend::connect(connectors(&nodes)).await.unwrap();
    let node_results = || {
        let nodes = quorum.nodes::<Node>().into_iter();
        nodes.map(|node| node.cloned().map_err(|error| error.to_string())).collect::<Vec<_>>()
    };

    let results = node_results();
    assert!(
        matches!(&results[..], [Ok(_), Err(error), Ok(_)] if error.contains("refused")),
        "{results:?}"
    );
    assert!(results[2].as_ref().is_ok_and(|node| node.is_same_server(&nodes[2])));

    nodes[1].recover();
    clock.advance(secs(1)).await;
    assert!(node_results().iter().all(Result::is_ok));

    let erased = nodes.iter().map(|node| Arc::new(node.clone()) as Arc<dyn LockBackend>);
    let erased = QuorumBackend::new(erased).unwrap();
    assert!(erased.nodes::<Node>().iter().all(Result::is_ok));
    let other = erased.nodes::<leasehold_memory::MemoryBackend>().remove(0).unwrap_err();
    assert_eq!(other.kind(), ErrorKind::Unsupported);
}
