//! Signs the process off when its backend is dropped or the process exits. That removes it from the
//! servers' registries, so that a restarted server does not wait for it.

use std::sync::Arc;

use leasehold::__internal::ExitHook;

use super::BackendState;
use crate::{ops, timing::HEARTBEAT_INTERVAL};

/// Signs off when the last clone of a backend is dropped, as at the end of `main`.
impl Drop for BackendState {
    fn drop(&mut self) {
        if let Some(core) = self.core()
            && let Some(signing_off) = ops::sign_off_once(core)
        {
            self.config.runtime.spawn_before_exit(signing_off);
        }
    }
}

/// Signs off when the process exits, since a backend in a `static` is never dropped.
impl ExitHook for BackendState {
    /// The exit waits until `in_progress` is dropped.
    fn before_exit(&self, in_progress: Box<dyn Send>) {
        let runtime = self.config.runtime.clone();
        let Some(core) = self.core() else { return };
        // `ready` fails in a forked child, where the recovery state's mutex may be locked for good.
        if runtime.ready().is_err() {
            return;
        }

        // The sign-off resets the longest TTL that this process has used. Keep it for the undo.
        let longest_ttl = self.process.longest_ttl();
        let Some(signing_off) = ops::sign_off_once(core) else { return };

        let process = Arc::downgrade(&self.process);
        self.config.runtime.spawn(Box::pin(async move {
            signing_off.await;
            drop(in_progress);

            // Normally the process ends during this sleep. If it does not, it may take more locks,
            // even on a replaced primary. The servers must then know of it, so undo the sign-off.
            runtime.sleep(HEARTBEAT_INTERVAL).await;
            if let Some(process) = process.upgrade() {
                process.undo_sign_off(longest_ttl);
            }
        }));
    }
}
