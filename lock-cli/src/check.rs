//! `check`: whether the server is fit for locks.

use std::fmt::Display;

use leasehold::Locker;
use leasehold_redis::{__internal::for_the_command, UnsafeSettings};
use serde::Serialize;

use crate::{
    args::Check,
    backend::{Backend, Settings},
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

/// Prints what was found, the worst first.
pub(crate) async fn check(args: &Check, server: &Server) -> Result<u8, Failure> {
    let mut unfit = false;
    let mut print = |line: &dyn Display,
                     check: &dyn Display,
                     severity: &dyn Display,
                     [reason, remedy]: [&str; 2]| {
        let (check, severity) = (check.to_string(), severity.to_string());
        unfit |= severity == "refuse" || args.strict && severity == "warn";
        if args.json {
            show::json(&Found { check, severity, reason, remedy })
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
            let found = backend.preflight().await;
            Backend::Redis(backend.clone()).warn_of_quarantine().await;
            let _holds_nothing = Locker::new(backend).shutdown(LAST_WORDS).await;
            for it in found?.findings() {
                print(it, &it.check, &it.severity, [&it.reason, &it.remedy])?;
            }
        }
        Settings::Postgres(config) => {
            for it in &config.preflight().await? {
                print(it, &it.check, &it.severity, [&it.reason, &it.remedy])?;
            }
        }
    }
    Ok(u8::from(unfit))
}
