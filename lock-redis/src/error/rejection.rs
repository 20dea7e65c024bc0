//! Maps error replies to error kinds and remedies. Their texts differ between server versions, but
//! their codes rarely do. A *code* is the first word of a reply, such as `NOAUTH`.
//!
//! [`parse`] tries a [`MissingPermission`] first, then the texts, and then the codes.

use std::borrow::Cow;

use leasehold::{Effect, Error, ErrorKind};

use super::coded;

/// An error reply that is recognized by a part of its text, or by its code.
struct KnownError {
    pattern: &'static str,
    kind: ErrorKind,
    message: &'static str,
}

const fn known(pattern: &'static str, kind: ErrorKind, message: &'static str) -> KnownError {
    KnownError { pattern, kind, message }
}

impl KnownError {
    fn to_error(&self, code: &str) -> Error {
        coded(Error::new(self.kind, Effect::None, self.message), code)
    }
}

/// Error replies that share the code `ERR`, and are recognized by their text.
const BY_TEXT: [KnownError; 7] = [
    known(
        "No such master with that name",
        ErrorKind::Invalid,
        "unknown Sentinel master name: check the name after the hosts in the url",
    ),
    known(
        "max number of clients",
        ErrorKind::Unavailable,
        "the server has its max number of clients: raise its `maxclients`, or close connections that nobody uses",
    ),
    known(
        "without any password configured",
        ErrorKind::Denied,
        "the server has no password, but one was given: leave it out of the url",
    ),
    known(
        "DB index is out of range",
        ErrorKind::Invalid,
        "the server has no database with the number in the url: the number must be below its `databases` setting",
    ),
    known(
        "SELECT is not allowed in cluster mode",
        ErrorKind::Invalid,
        "the server is a node of a Cluster, which has one database: leave its number out of the url",
    ),
    known(
        "Script killed by user",
        ErrorKind::Unavailable,
        "somebody stopped the script (`SCRIPT KILL`) before it had written anything: try again",
    ),
    known(
        "Client sent AUTH, but no password is set",
        ErrorKind::Denied,
        "the server has no password, but one was given: leave it out of the url",
    ),
];

/// Error replies with their own code. Such a command has had no effect.
const BY_CODE: [KnownError; 19] = [
    known(
        "DENIED",
        ErrorKind::Denied,
        "the server is in protected mode and takes clients of its own machine only: set a password, which its other clients will then need too. Add it to the URLs of running lock holders first, or they lose their locks when they reconnect. `protected-mode no` gives full access to everyone who can reach it",
    ),
    known(
        "NOAUTH",
        ErrorKind::Denied,
        "the server asks for a password and got none: give it in the url, as `redis://:PASSWORD@host` or `redis://USER:PASSWORD@host` (without a colon it is a user without password)",
    ),
    known(
        "WRONGPASS",
        ErrorKind::Denied,
        "the server refused the user or the password: check both",
    ),
    known(
        "NOPROTO",
        ErrorKind::Unsupported,
        "the server does not speak RESP3: use Redis 6.2 or later, or Valkey",
    ),
    known(
        "READONLY",
        ErrorKind::Unavailable,
        "the server is a replica and takes no writes: connect to its primary",
    ),
    known(
        "OOM",
        ErrorKind::Unavailable,
        "the server has no memory left for a new lock: raise its `maxmemory` if the host has room, or delete application data that you no longer need",
    ),
    known(
        "LOADING",
        ErrorKind::Unavailable,
        "the server is still loading its data: retry when it has finished",
    ),
    known(
        "BUSY",
        ErrorKind::Unavailable,
        "somebody's script keeps the server busy: wait for it, or abort it with `SCRIPT KILL`, which works only if it has not written yet",
    ),
    known(
        "MASTERDOWN",
        ErrorKind::Unavailable,
        "the server is a replica that has lost its primary: connect to the primary",
    ),
    known(
        "NOREPLICAS",
        ErrorKind::Unavailable,
        "too few replicas follow the server, by its `min-replicas-to-write`: check `INFO replication` for disconnected or lagging replicas",
    ),
    known(
        "MISCONF",
        ErrorKind::Unavailable,
        "the server can't save its data, so it takes no writes: look at its disk and its log",
    ),
    known(
        "CLUSTERDOWN",
        ErrorKind::Unavailable,
        "the Cluster does not serve this key now: look at `CLUSTER INFO`",
    ),
    known("TRYAGAIN", ErrorKind::Unavailable, "the Cluster is moving this key: try again"),
    known("MOVED", ErrorKind::Unavailable, "another node of the Cluster has this key"),
    known("ASK", ErrorKind::Unavailable, "another node of the Cluster is taking over this key"),
    known("NOSUB", ErrorKind::Unsupported, "not subscribed (Valkey 8.0.0 and 8.0.1)"),
    known("REDIRECT", ErrorKind::Unavailable, "another server has become the primary"),
    known(
        "WRONGTYPE",
        ErrorKind::Foreign,
        "the value at the key's place is of another type; it was left as it is",
    ),
    known(
        "CROSSSLOT",
        ErrorKind::Unsupported,
        "the keys lie in different slots of a Cluster: ask for one at a time",
    ),
];

/// An ACL permission that the user lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MissingPermission {
    /// This command, as in `+command` of `ACL SETUSER`. `None` if a script needed it on Redis
    /// before 7.2, which does not name it.
    Command(Option<String>),
    /// Access to the keys.
    Keys,
    /// Access to the channels.
    Channels,
}

impl MissingPermission {
    /// Finds the missing permission in a server's text.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        const DENIALS: [&str; 4] = [
            "NOPERM",
            // Matches both "no permissions" and "No permissions".
            "o permissions to ",
            // From a script on Redis 6.2 and 7.0.
            "The user executing the script can't ",
            // From a script on newer servers.
            "ACL failure in script",
        ];
        if !DENIALS.iter().any(|phrase| text.contains(phrase)) {
            return None;
        }

        Some(match denied_command(text) {
            Some(name) => Self::Command(Some(name.to_owned())),
            None if text.contains("channel") => Self::Channels,
            None if text.contains("key") => Self::Keys,
            None => Self::Command(None),
        })
    }

    fn message(self) -> Cow<'static, str> {
        match self {
            Self::Command(Some(name)) => {
                format!("this user may not run `{name}`: grant it with `ACL SETUSER … +{name}`").into()
            }
            Self::Command(None) => {
                "this user may not run a command that locks need: `leasehold check` or `RedisBackend::preflight` names it".into()
            }
            Self::Keys => {
                "this user may not use the keys under this prefix: run `ACL SETUSER … ~lh:*`, with your prefix in place of `lh`. `PlainRedis` also needs access to its lock keys"
                    .into()
            }
            Self::Channels => {
                "this user may not use the channels under this prefix: run `ACL SETUSER … &lh:*`, with your prefix in place of `lh`"
                    .into()
            }
        }
    }
}

/// The name in "… no permissions to run the 'NAME' command".
fn denied_command(text: &str) -> Option<&str> {
    let (_, rest) = text.split_once("permissions to run the '")?;
    let (name, _) = rest.split_once('\'')?;
    Some(name)
}

/// Converts an error reply into an error with its code, if the reply is a known one.
pub(super) fn parse(text: &str) -> Option<Error> {
    if let Some(missing) = MissingPermission::parse(text) {
        let error = Error::new(ErrorKind::Denied, Effect::None, missing.message());
        return Some(coded(error, "NOPERM"));
    }
    if let Some(known) = BY_TEXT.iter().find(|known| text.contains(known.pattern)) {
        return Some(known.to_error("ERR"));
    }
    if text.contains("non local key") {
        // A script has touched a key that was migrated. Its earlier commands have taken effect.
        let message = "the Cluster is moving this key: try again";
        let error = Error::new(ErrorKind::Unavailable, Effect::Unknown, message);
        return Some(coded(error, "TRYAGAIN"));
    }
    if text.contains("while the cluster is down") {
        // A script that declares no keys gets this text in place of the code.
        return from_code("CLUSTERDOWN");
    }
    if let Some(error) = unknown_command(text) {
        return Some(coded(error, "ERR"));
    }

    // The error of a script has the code somewhere within its text.
    text.split_whitespace().find_map(|word| from_code(word.trim_start_matches('-')))
}

fn from_code(code: &str) -> Option<Error> {
    let known = BY_CODE.iter().find(|known| known.pattern == code)?;
    Some(known.to_error(code))
}

/// The error for a command that the server does not know. It was renamed or disabled
/// (`rename-command`), or the server is a proxy or a Sentinel. The server's text repeats the
/// arguments, which may be secret, so only the command's name is taken from it.
fn unknown_command(text: &str) -> Option<Error> {
    if text.contains("command called from") {
        // A script has called the command. Its earlier commands have taken effect.
        let message = "the server does not know a command that the scripts need: was it renamed?";
        return Some(Error::new(ErrorKind::Unsupported, Effect::Unknown, message));
    }

    let (_, rest) = text.split_once("unknown command ")?;
    // Servers differ in how they quote the name.
    let name = rest.split(['\'', '`', '"', ',']).find(|part| !part.trim().is_empty())?;
    let message = format!(
        "the server does not know the command `{name}`: was it renamed, or is this a proxy or a Sentinel?"
    );
    Some(Error::unsupported(message))
}
