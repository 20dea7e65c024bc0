//! The validated configuration that all connections of a backend share.

use leasehold_net::Timeout;

use super::Dialer;
use crate::schema::LockSchema;

/// A [`PostgresConfig`](crate::PostgresConfig) after validation and URL parsing.
#[derive(Clone)]
pub(crate) struct ValidatedConfig {
    pub(crate) dialer: Dialer,
    /// The dialer for `listen_url`, if that is set.
    pub(crate) listen_dialer: Option<Dialer>,
    pub(crate) schema: LockSchema,
    /// The statement for all operations, `CALL leasehold.run(…)`, rewritten for that schema.
    pub(crate) run_sql: String,
    pub(crate) response_timeout: Timeout,
    pub(crate) install: InstallPolicy,
    pub(crate) allow_fsync_off: bool,
}

/// Whether a new connection may install, upgrade or repair the schema.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum InstallPolicy {
    IfNeeded,
    Never,
}
