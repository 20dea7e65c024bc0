//! `check`: whether the server is fit for locks.

use leasehold::Locker;
use leasehold_redis::{Finding, Severity, UnsafeSettings};
use serde::Serialize;

use crate::{
    args::Check,
    server::{LAST_WORDS, Server},
    show,
    status::Failure,
};

/// A finding, for programs. Fields are only ever added.
#[derive(Serialize)]
struct Found<'a> {
    check: String,
    severity: String,
    reason: &'a str,
    remedy: &'a str,
}

impl<'a> From<&'a Finding> for Found<'a> {
    fn from(found: &'a Finding) -> Self {
        Self {
            check: found.check.to_string(),
            severity: found.severity.to_string(),
            reason: &found.reason,
            remedy: &found.remedy,
        }
    }
}

/// Prints what was found, the worst first.
pub(crate) async fn check(args: &Check, server: &Server) -> Result<u8, Failure> {
    // Otherwise the connection to an unfit server would be refused before its findings are shown.
    let config = server.config()?.unsafe_settings(UnsafeSettings::Ignore);
    let backend = config.connect().await?;
    let found = backend.preflight().await;
    let _holds_nothing = Locker::new(backend).shutdown(LAST_WORDS).await;
    let found = found?;
    for finding in found.findings() {
        if args.json {
            show::json(&Found::from(finding))?;
        } else {
            show::line(&finding.to_string())?;
        }
    }
    let worst = if args.strict { Severity::Warn } else { Severity::Refuse };
    Ok(u8::from(found.findings().iter().any(|finding| finding.severity >= worst)))
}
