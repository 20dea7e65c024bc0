//! Tries whether scripts may run the commands that locks need. Managed services forbid some of them.

use leasehold::{Error, ErrorKind, Result};
use redis::Value;

use super::link::Link;
use crate::{error, reply, scripts::Op};

/// Runs the commands that the scripts for locks use, once each. `mark` is that of the server's epoch, or empty if no script will check it.
/// Returns false if the server could not be tried now.
///
/// The error names what scripts may not do, and the setting that helps if there is one. A missing permission that only some operations need
/// is no error, since this user may only want to inspect locks.
pub(super) async fn trial(link: &Link, mark: &str) -> Result<bool> {
    let probe = link.keyspace().probe();
    let answer = match link.run(Op::TryCommands, &[probe], &[mark.as_bytes()]).await {
        Ok(answer) => answer,
        Err(error) => {
            return match error.kind() {
                ErrorKind::Unavailable => Ok(false),
                ErrorKind::Denied => Ok(true),
                _ => Err(error.with_context("it does not run the scripts that locks need")),
            };
        }
    };
    let Value::Array(words) = &answer else { return Err(error::unexpected_reply(&answer)) };
    let words: Vec<_> = words.iter().filter_map(reply::text).collect();
    for refused in words.chunks_exact(2) {
        let (command, why) = (refused[0], refused[1]);
        match error::caught(why).kind() {
            ErrorKind::Unavailable => return Ok(false),
            ErrorKind::Denied if !matches!(command, "TIME" | "INFO") => {}
            _ => return Err(refuses(command, why)),
        }
    }
    Ok(true)
}

/// The error for a command that scripts may not run on this server.
fn refuses(command: &str, why: &str) -> Error {
    let means = match command {
        _ if why.contains("undeclared key") => {
            "scripts need names that they don't declare: allow that on the server (`allow-undeclared-keys`)"
        }
        "TIME" => "without the server's clock there are no locks: allow it, or use another server",
        "INFO" => {
            "it shows whether the server has lost its data: allow it, or connect with `without_quarantine()` if that never happens"
        }
        _ => "locks need it: was it renamed?",
    };
    let why = error::sanitize(why);
    Error::unsupported(format!("its scripts can't run `{command}` ({why}); {means}"))
}
