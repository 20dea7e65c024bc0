//! Builds the command to run, and its environment.

use std::ffi::OsString;

use leasehold::Guard;
use tokio::process::Command;

use super::nesting;
use crate::args::Program;

/// The variable with the key.
pub(super) const KEY: &str = "LEASEHOLD_KEY";
/// The variable with the name to fence: the key, with a prefix if the server's settings have one.
const FENCE_NAME: &str = "LEASEHOLD_FENCE_NAME";
/// The variable with the fencing token.
pub(super) const TOKEN: &str = "LEASEHOLD_TOKEN";
/// The variable with the leases of the runs around the one that has set [`KEY`] and [`TOKEN`]. Each
/// is `TOKEN KEY`, and tabs separate them, since no key contains one.
pub(super) const OUTER_LEASES: &str = "LEASEHOLD_OUTER_LEASES";
/// The variable with the lease id in hex. The id proves possession, so this is set only with
/// `--pass-lease-id`.
pub(super) const OWNER: &str = "LEASEHOLD_OWNER";

/// The command, with the key and the token of this guard in its environment.
pub(super) fn command(program: &Program, guard: &Guard) -> Command {
    let mut command = bare(program);
    command.env(KEY, guard.key().as_str()).env(TOKEN, guard.token().to_string());
    command.env(FENCE_NAME, guard.fence_name());

    let outer_leases = nesting::enclosing_leases();
    if !outer_leases.is_empty() {
        command.env(OUTER_LEASES, outer_leases);
    }

    // This program may run under another lease itself, and have the id of that one.
    command.env_remove(OWNER);
    if program.pass_lease_id {
        command.env(OWNER, guard.id().expose_hex());
    }
    command
}

/// The command without those variables.
pub(super) fn bare(program: &Program) -> Command {
    if let Some(text) = &program.shell {
        let shell = std::env::var_os("SHELL").filter(|shell| !shell.is_empty());
        let mut command = Command::new(shell.unwrap_or_else(|| "/bin/sh".into()));
        command.arg("-c").arg(text);
        return command;
    }

    let mut words = program.command.iter();
    let mut command = Command::new(words.next().map_or_else(OsString::new, OsString::clone));
    command.args(words);
    command
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use leasehold::Config;
    use leasehold_redis::RedisConfig;

    use super::*;

    #[test]
    fn command_variables_do_not_collide_with_settings() {
        let looked_up = RefCell::new(Vec::new());
        let record_lookups = |prefix: &'static str| {
            let looked_up = &looked_up;
            move |name: &str| {
                looked_up.borrow_mut().push(format!("{prefix}{name}"));
                None
            }
        };

        Config::builder().variables(record_lookups("LEASEHOLD_")).map(drop).unwrap();
        RedisConfig::new("").variables(record_lookups("LEASEHOLD_REDIS_")).map(drop).unwrap();

        let looked_up = looked_up.into_inner();
        assert!(looked_up.iter().any(|name| name == "LEASEHOLD_TTL"), "{looked_up:?}");
        for name in [KEY, FENCE_NAME, TOKEN, OUTER_LEASES, OWNER] {
            assert!(!looked_up.iter().any(|setting| setting == name), "{name} is a setting");
        }
    }
}
