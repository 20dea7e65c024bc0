//! Checks that the user has the ACL permissions for all commands that the backend sends.
//!
//! Each command is queued in a transaction (`MULTI`) that is never executed. The server checks the
//! permissions when it queues a command, so nothing has to run.

use leasehold::{ErrorKind, Result};
use redis::Cmd;

use crate::{
    connection::Connection,
    error::{MissingPermission, is_no_response, is_unknown_rejection, missing_permission},
    fitness::{Check, Finding, Severity},
    key::Keyspace,
};

/// In a command below, this stands for a Redis key under the prefix.
const KEY: &str = "<key>";
/// In a command below, this stands for a channel under the prefix.
const CHANNEL: &str = "<channel>";

/// The commands that locks need, with arguments that do no harm.
const FOR_LOCKS: &[&[&str]] = &[
    &["ping"],
    &["eval", "return 0", "1", KEY],
    &["evalsha", "0000000000000000000000000000000000000000", "1", KEY],
    &["time"],
    &["get", KEY],
    &["set", KEY, ""],
    &["setrange", KEY, "0", ""],
    &["del", KEY],
    &["hget", KEY, "f"],
    &["hset", KEY, "f", ""],
    &["hdel", KEY, "f"],
    &["zadd", KEY, "0", "m"],
    &["zrem", KEY, "m"],
    &["zscore", KEY, "m"],
    &["zrange", KEY, "0", "0"],
    &["zrangebyscore", KEY, "0", "0"],
    &["zremrangebyscore", KEY, "0", "0"],
    &["pexpire", KEY, "1"],
    &["info", "server"],
    &["publish", CHANNEL, ""],
    &["subscribe", CHANNEL],
    &["unsubscribe", CHANNEL],
];

/// The command with which scripts detect dead waiters, even while another client uses `PSUBSCRIBE`.
const FOR_QUEUES: &[&[&str]] = &[&["pubsub", "numsub", CHANNEL]];

/// The commands that only listing needs.
const FOR_LISTING: &[&[&str]] = &[&["scan", "0"]];

/// Replaces [`FOR_LISTING`] on a server that may evict keys with a Redis TTL. Records in use
/// have none there, so those of crashed holders need a cleanup.
const FOR_LISTING_AND_CLEANUP: &[&[&str]] = &[&["scan", "0"], &["persist", KEY]];

/// Commands that are checked together, and reported in one finding.
struct CommandGroup {
    commands: &'static [&'static [&'static str]],
    /// How serious it is if one of them is denied.
    severity: Severity,
    /// Completes the sentence "this user lacks permissions that …".
    purpose: &'static str,
}

/// A command that the user may not run.
struct Denied {
    command: &'static str,
    lacks: MissingPermission,
}

/// The queued commands that the server has rejected.
#[derive(Default)]
struct Rejections {
    denied: Vec<Denied>,
    /// Findings about errors that don't show whether the command is allowed.
    inconclusive: Vec<Finding>,
}

/// Checks all commands. The caller must have exclusive use of the connection, and close it
/// afterwards to discard the transaction.
pub(super) async fn check(
    connection: &Connection,
    keyspace: &Keyspace,
    user: &str,
) -> Result<Vec<Finding>> {
    if let Err(error) = connection.command(&redis::cmd("MULTI")).await {
        if is_no_response(&error) {
            return Err(error);
        }
        let reason = format!("could not check this user's permissions without `multi`: {error}");
        return Ok(vec![unchecked_warning(reason, "grant this user `+multi` for the check")]);
    }

    let mut findings = Vec::new();
    for CommandGroup { commands, severity, purpose } in command_groups(connection) {
        let Rejections { denied, inconclusive } =
            queue_commands(connection, keyspace, commands).await?;
        if !denied.is_empty() {
            let names: Vec<_> = denied.iter().map(|denied| denied.command).collect();
            let reason =
                format!("this user lacks permissions that {purpose}: {}", names.join(", "));
            let rules = granting_rules(&denied, keyspace.prefix());
            let remedy = format!("ACL SETUSER {user} {}", rules.join(" "));
            findings.push(Finding { check: Check::Permissions, severity, reason, remedy });
        }
        findings.extend(inconclusive);
    }
    Ok(findings)
}

fn command_groups(connection: &Connection) -> [CommandGroup; 3] {
    let group = |commands, severity, purpose| CommandGroup { commands, severity, purpose };
    let needs_cleanup = connection.dialect().pinned;
    let administration = if needs_cleanup {
        let purpose = "listing and the cleanup after crashed holders need";
        group(FOR_LISTING_AND_CLEANUP, Severity::Warn, purpose)
    } else {
        group(FOR_LISTING, Severity::Warn, "listing needs")
    };
    [
        group(FOR_LOCKS, Severity::Refuse, "locks need"),
        group(FOR_QUEUES, Severity::Warn, "queues need to skip dead waiters"),
        administration,
    ]
}

fn unchecked_warning(reason: String, remedy: &str) -> Finding {
    let remedy = remedy.to_owned();
    Finding { check: Check::Permissions, severity: Severity::Warn, reason, remedy }
}

/// Queues these commands, and collects what the server rejects.
async fn queue_commands(
    connection: &Connection,
    keyspace: &Keyspace,
    commands: &[&[&'static str]],
) -> Result<Rejections> {
    let name_under_prefix = keyspace.probe();
    let mut rejections = Rejections::default();
    for words in commands {
        let mut command = Cmd::new();
        for word in *words {
            command.arg(if matches!(*word, KEY | CHANNEL) { &name_under_prefix } else { *word });
        }
        let Err(error) = connection.command(&command).await else {
            continue;
        };

        let name = words.first().copied().unwrap_or_default();
        match missing_permission(&error) {
            Some(lacks) => rejections.denied.push(Denied { command: name, lacks }),
            None if is_no_response(&error) => return Err(error),
            // The server can't run the command now, for example because it is a replica or has no
            // memory. It checks permissions first, so this user has them.
            None if error.kind() == ErrorKind::Unavailable && !is_unknown_rejection(&error) => {}
            None => {
                let reason = format!("could not check whether this user may run `{name}`: {error}");
                let warning = unchecked_warning(reason, "check its rules with `ACL GETUSER`");
                rejections.inconclusive.push(warning);
            }
        }
    }
    Ok(rejections)
}

/// The ACL rules that grant the missing permissions. They must be minimal, because
/// `ACL SETUSER` fails as a whole if it adds a pattern to a user who already has `~*` or `&*`.
fn granting_rules(denied: &[Denied], prefix: &str) -> Vec<String> {
    let mut rules = Vec::new();
    for Denied { command, lacks } in denied {
        let rule = match lacks {
            // The other subcommands would reveal the channels of other applications.
            MissingPermission::Command(_) if *command == "pubsub" => "+pubsub|numsub".to_owned(),
            MissingPermission::Command(_) => format!("+{command}"),
            MissingPermission::Keys => format!("~{prefix}:*"),
            MissingPermission::Channels => format!("&{prefix}:*"),
        };
        if !rules.contains(&rule) {
            rules.push(rule);
        }
    }
    rules
}
