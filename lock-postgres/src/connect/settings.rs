//! The settings of the connections.

use leasehold::__internal::Timeout;

use super::Dialer;
use crate::schema::LockSchema;

/// The settings in the form in which they are used.
#[derive(Clone)]
pub(crate) struct Checked {
    pub(crate) dialer: Dialer,
    pub(crate) listener: Option<Dialer>,
    pub(crate) schema: LockSchema,
    /// The statement for all operations, in that schema.
    pub(crate) run: String,
    pub(crate) response_timeout: Timeout,
    pub(crate) install: bool,
    pub(crate) allow_fsync_off: bool,
}
