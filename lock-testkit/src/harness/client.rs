//! The code of one client: it makes its service, and asks it for its operations.

use std::{
    future::poll_fn,
    pin::pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures::future::BoxFuture;
use leasehold::__internal::Mutex;

use super::{SimStore, Subject, ledger::Ledger};
use crate::harness::sim::{Author, Node, RequestFaults, RetainedLease, quote_debug};

/// Runs the operations of a client, until it has done them all, crashes or is shut down. `own_ask`
/// is whether the service has a point that is named as requests are in plans. If there is
/// a list of `kept` leases, the client adds those that its requests have left behind.
pub(super) async fn serve<S: Subject>(
    subject: Arc<S>,
    node: Node,
    store: Arc<Mutex<S::Store>>,
    ledger: Arc<Ledger<S::Op, S::Out>>,
    own_ask: bool,
    kept: Option<Arc<Mutex<Vec<RetainedLease>>>>,
) {
    let service = subject.service(&node, SimStore::new(node.clone(), store, S::shows));
    S::start(&service).await;

    let mut open = Open(Vec::new());
    while ledger.has_more(&node) && !node.is_closing() {
        let faults = if own_ask { RequestFaults::default() } else { node.next_request() };
        open.run_for(&node, faults.think_time).await;
        if node.is_closing() {
            break;
        }

        let Some((number, op)) = ledger.begin(&node) else { break };
        let node = &node;
        let service = &service;
        let ledger = &ledger;
        open.0.push(Box::pin(async move {
            let request = quote_debug(&op);
            node.log(Author::Harness, format!("request {request} starts").into());
            let out = node.serve(number, faults, S::call(service, op.clone())).await.flatten();
            let ending = match &out {
                Some(out) => format!("request {request} returns {}", quote_debug(out)),
                None => format!("request {request} ends with an unknown outcome"),
            };
            node.log(Author::Harness, ending.into());
            ledger.end(number, out, node);
        }));

        match faults.overlap {
            Some(gap) => open.run_for(node, gap).await,
            None => open.finish().await,
        }
    }

    open.finish().await;
    drop(open);

    // This comes before the end of the service, which drops the guards that it has leaked.
    if let Some(kept) = kept.filter(|_| !node.is_closing()) {
        let own = node.retained_leases().await;
        kept.lock().extend(own);
    }
    S::stop(service).await;
}

/// The requests that have no answer yet. Each poll polls them all, so they cause no extra wakeups.
struct Open<'a>(Vec<BoxFuture<'a, ()>>);

impl Open<'_> {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.0.retain_mut(|request| request.as_mut().poll(context).is_pending());
        if self.0.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    }

    async fn finish(&mut self) {
        poll_fn(|context| self.poll(context)).await;
    }

    async fn run_for(&mut self, node: &Node, length: Duration) {
        if length.is_zero() {
            return;
        }

        let mut over = pin!(node.runtime().sleep(length));
        poll_fn(|context| {
            let _all_answered = self.poll(context);
            over.as_mut().poll(context)
        })
        .await;
    }
}
