//! Signs this process off: removes it from each server's registry, so that a restarted server does
//! not wait for it.
//!
//! Both functions decide at once whether there is anything to do, and return that work as a future
//! which borrows nothing. So a `Drop` can spawn it.

use std::sync::Arc;

use leasehold::{
    __internal::{join_all, warn_not_signed_off},
    Result,
};

use super::core::Core;
use crate::node::Node;

/// Begins a sign-off. `None` if this process still holds a lease, or is not registered anywhere.
pub(crate) fn sign_off(core: &Core) -> Option<impl Future<Output = Result<()>> + Send + use<>> {
    // `ready` fails after a fork, where the registry entries are the parent's.
    core.runtime.ready().ok()?;
    let mut nodes = core.nodes.all();
    nodes.retain(|node| may_be_registered_at(node));

    let process = Arc::clone(&core.process);
    let has_begun = process.begin_sign_off();
    if !has_begun || nodes.is_empty() {
        return None;
    }

    Some(async move {
        for result in join_all(nodes.iter().map(|node| node.sign_off())).await {
            result?;
        }
        process.finish_sign_off();
        Ok(())
    })
}

/// Like [`sign_off`], for a drop or an exit, where nobody reads an error. So a failure is logged.
///
/// A drop and an exit may follow each other. To avoid a second attempt, this returns `None` unless
/// the process has taken a lock since the last one.
pub(crate) fn sign_off_once(core: &Core) -> Option<impl Future<Output = ()> + Send + use<>> {
    // Check for a fork here too, since `longest_ttl` takes a mutex that may have stayed locked.
    core.runtime.ready().ok()?;
    // Each lock raises the longest TTL, and each sign-off resets it to zero.
    let has_locked_since_sign_off = !core.process.longest_ttl().is_zero();
    if !has_locked_since_sign_off {
        return None;
    }

    let signing_off = sign_off(core)?;
    Some(async move {
        if let Err(error) = signing_off.await {
            warn_not_signed_off(&error);
        }
    })
}

fn may_be_registered_at(node: &Node) -> bool {
    node.registration().is_some_and(|registration| registration.may_be_registered())
}
