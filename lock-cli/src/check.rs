//! The `check` subcommand, which reports whether the server is suitable for locks.

use std::fmt::Display;

use leasehold::Locker;
use leasehold_redis::{__internal::for_the_command, UnsafeSettings};
use serde::Serialize;

use crate::{
    args::Check,
    backend::{Backend, Settings},
    server::{EXIT_TIMEOUT, Server},
    show,
    status::Failure,
};

/// The JSON form of a finding. Fields may be added, but never removed.
#[derive(Serialize)]
struct Finding<'a> {
    check: String,
    severity: String,
    reason: &'a str,
    remedy: &'a str,
}

/// Prints the findings, most severe first.
pub(crate) async fn check(args: &Check, server: &Server) -> Result<u8, Failure> {
    let mut failed = false;
    let mut print = |line: &dyn Display,
                     check: &dyn Display,
                     severity: &dyn Display,
                     [reason, remedy]: [&str; 2]| {
        let check = check.to_string();
        let severity = severity.to_string();
        failed |= severity == "refuse" || args.strict && severity == "warn";

        if args.json {
            show::json(&Finding { check, severity, reason, remedy })
        } else {
            show::line(&line.to_string())
        }
    };

    match server.config(true)? {
        Settings::Redis(config) => {
            // Otherwise the connection to an unfit server would be refused before its findings are
            // shown.
            let backend =
                for_the_command(config.unsafe_settings(UnsafeSettings::Ignore)).connect().await?;
            let report = backend.preflight().await;
            Backend::Redis(backend.clone()).warn_of_quarantine().await;
            let _holds_nothing = Locker::new(backend).shutdown(EXIT_TIMEOUT).await;

            for finding in report?.findings() {
                print(
                    finding,
                    &finding.check,
                    &finding.severity,
                    [&finding.reason, &finding.remedy],
                )?;
            }
        }
        Settings::Postgres(config) => {
            for finding in &config.preflight().await? {
                print(
                    finding,
                    &finding.check,
                    &finding.severity,
                    [&finding.reason, &finding.remedy],
                )?;
            }
        }
    }

    Ok(u8::from(failed))
}
