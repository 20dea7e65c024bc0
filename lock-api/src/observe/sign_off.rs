//! The warning that a locker or a backend logs if its process ends without signing off.

use super::warn;
use crate::Error;

/// Logs that a process which is ending could not deregister.
pub fn warn_not_signed_off(error: &Error) {
    let error = error as &dyn std::error::Error;
    warn!(
        error,
        "not signed off: after a restart or failover, the server waits for this process as if it had crashed"
    );
}
