//! Checks what this user may do. Each command is queued in a transaction (`MULTI`) that is never
//! executed.

use leasehold::{ErrorKind, Result};
use redis::Cmd;

use crate::{
    connection::Connection,
    error::{MissingPermission, is_no_response, is_unknown_rejection, missing_permission},
    fitness::{Check, Finding, Severity},
    key::Keyspace,
};

/// The commands that locks need, with arguments that do no harm: `k` stands for a key under the
/// prefix, `c` for a channel.
const NEEDED: &[&[&str]] = &[
    &["ping"],
    &["eval", "return 0", "1", "k"],
    &["evalsha", "0000000000000000000000000000000000000000", "1", "k"],
    &["time"],
    &["get", "k"],
    &["set", "k", ""],
    &["setrange", "k", "0", ""],
    &["del", "k"],
    &["hget", "k", "f"],
    &["hset", "k", "f", ""],
    &["hdel", "k", "f"],
    &["zadd", "k", "0", "m"],
    &["zrem", "k", "m"],
    &["zscore", "k", "m"],
    &["zrange", "k", "0", "0"],
    &["zrangebyscore", "k", "0", "0"],
    &["zremrangebyscore", "k", "0", "0"],
    &["pexpire", "k", "1"],
    &["info", "server"],
    &["publish", "c", ""],
    &["subscribe", "c"],
    &["unsubscribe", "c"],
];

/// The command with which scripts detect dead waiters, even while another client uses `PSUBSCRIBE`.
const COUNTING: &[&[&str]] = &[&["pubsub", "numsub", "c"]];

/// The commands that only administration needs.
const ADMINISTRATION: &[&[&str]] = &[&["scan", "0"]];

/// Replaces [`ADMINISTRATION`] on a server whose records in use have no Redis TTL.
const PINNED: &[&[&str]] = &[&["scan", "0"], &["persist", "k"]];

/// The server's replies to the queued commands.
#[derive(Default)]
struct Replies {
    /// The commands that are not allowed, and what each of them lacks.
    missing: Vec<(&'static str, MissingPermission)>,
    /// Other findings, such as errors that prevented the check.
    others: Vec<Finding>,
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
        return Ok(vec![inconclusive(reason, "grant this user `+multi` for the check")]);
    }

    let needed = queue_commands(connection, keyspace, NEEDED).await?;
    let counting = queue_commands(connection, keyspace, COUNTING).await?;
    let (listing, needs) = match connection.dialect().pinned {
        true => (PINNED, "listing and the cleanup after crashed holders need"),
        false => (ADMINISTRATION, "listing needs"),
    };
    let administration = queue_commands(connection, keyspace, listing).await?;

    let mut findings = Vec::new();
    for (replies, severity, what) in [
        (needed, Severity::Refuse, "locks need"),
        (counting, Severity::Warn, "queues need to skip dead waiters"),
        (administration, Severity::Warn, needs),
    ] {
        if !replies.missing.is_empty() {
            let denied: Vec<_> = replies.missing.iter().map(|(name, _)| *name).collect();
            let rules = rules(&replies.missing, keyspace.prefix());
            findings.push(Finding {
                check: Check::Permissions,
                severity,
                reason: format!("this user lacks permissions that {what}: {}", denied.join(", ")),
                remedy: format!("ACL SETUSER {user} {}", rules.join(" ")),
            });
        }
        findings.extend(replies.others);
    }
    Ok(findings)
}

fn inconclusive(reason: String, remedy: &str) -> Finding {
    let remedy = remedy.to_owned();
    Finding { check: Check::Permissions, severity: Severity::Warn, reason, remedy }
}

/// Queues these commands, and collects what the server rejects.
async fn queue_commands(
    connection: &Connection,
    keyspace: &Keyspace,
    commands: &[&[&'static str]],
) -> Result<Replies> {
    let probe = keyspace.probe();
    let mut replies = Replies::default();
    for words in commands {
        let mut command = Cmd::new();
        for word in *words {
            command.arg(if matches!(*word, "k" | "c") { &probe } else { *word });
        }
        let Err(error) = connection.command(&command).await else {
            continue;
        };

        let name = words.first().copied().unwrap_or_default();
        match missing_permission(&error) {
            Some(permission) => replies.missing.push((name, permission)),
            None if is_no_response(&error) => return Err(error),
            // The server can't run the command now, for example because it is a replica or has no
            // memory. It checks permissions first, so this user has them.
            None if error.kind() == ErrorKind::Unavailable && !is_unknown_rejection(&error) => {}
            None => {
                let reason = format!("could not check whether this user may run `{name}`: {error}");
                replies.others.push(inconclusive(reason, "check its rules with `ACL GETUSER`"));
            }
        }
    }
    Ok(replies)
}

/// The minimal ACL rules that grant the missing permissions. The server would reject the whole
/// command if it added a pattern to a user with `~*` or `&*`.
fn rules(missing: &[(&'static str, MissingPermission)], prefix: &str) -> Vec<String> {
    let mut rules = Vec::new();
    for (name, permission) in missing {
        let rule = match permission {
            // The other subcommands would reveal the channels of other applications.
            MissingPermission::Command(_) if *name == "pubsub" => "+pubsub|numsub".to_owned(),
            MissingPermission::Command(_) => format!("+{name}"),
            MissingPermission::Keys => format!("~{prefix}:*"),
            MissingPermission::Channels => format!("&{prefix}:*"),
        };
        if !rules.contains(&rule) {
            rules.push(rule);
        }
    }
    rules
}
