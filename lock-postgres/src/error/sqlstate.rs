//! The SQLSTATE codes that the backend tells apart, under their names in PostgreSQL's manual.

pub(crate) const INSUFFICIENT_PRIVILEGE: &str = "42501";
pub(super) const INVALID_PASSWORD: &str = "28P01";
/// The database does not exist.
pub(crate) const INVALID_CATALOG_NAME: &str = "3D000";
/// PgBouncer uses this code for all of its own errors.
pub(super) const PROTOCOL_VIOLATION: &str = "08P01";

pub(super) const SERIALIZATION_FAILURE: &str = "40001";
pub(super) const DEADLOCK_DETECTED: &str = "40P01";
pub(super) const LOCK_NOT_AVAILABLE: &str = "55P03";
/// Also the code of a statement that has run into its `statement_timeout`.
pub(crate) const QUERY_CANCELED: &str = "57014";

pub(super) const UNDEFINED_FUNCTION: &str = "42883";
pub(super) const UNDEFINED_TABLE: &str = "42P01";
pub(super) const UNDEFINED_COLUMN: &str = "42703";
pub(super) const UNDEFINED_OBJECT: &str = "42704";
pub(super) const NO_DATA_FOUND: &str = "P0002";
