//! Converts the errors of the `redis` crate, and error replies, into Leasehold's errors.
//!
//! The entry points differ in the *effect* that they report: [`connecting`] knows that nothing was
//! sent, but the failed command in [`command`] may have run.
//!
//! A *refused relogin* is a rejection of credentials or certificates that have worked before. They
//! may be in the middle of a rotation, so jobs and elections keep retrying after such an error.
//!
//! A recognized reply gets our own message, which takes at most a name from the server's text. Any
//! other text may repeat a password or a lease id, so it is quoted only through [`sanitize`].

use leasehold::{__internal::with_refused_relogin, Effect, Error, ErrorKind};
use redis::RedisError;

use super::{coded, rejection, tls, unavailable};

/// How many characters of a server's text an error message quotes.
const MAX_QUOTED_CHARS: usize = 200;

/// If a server does not know a command, its error repeats the arguments after these words. They can
/// be a password or a lease id.
const ECHOED_ARGS_MARKER: &str = ", with args beginning with";

/// The error for a failure to connect: nothing of the operation was sent.
pub(crate) fn connecting(error: RedisError) -> Error {
    mark_refused_relogin(convert_connect_error(error))
}

/// Marks the error as a refused relogin if it rejects the login, and not just one permission.
pub(crate) fn mark_refused_relogin(error: Error) -> Error {
    let is_refused_relogin = error.kind() == ErrorKind::Denied && error.code() != Some("NOPERM");
    with_refused_relogin(error, is_refused_relogin)
}

/// Removes that mark, for a backend that has never connected. Its login is probably just wrong.
pub(crate) fn unmark_refused_relogin(error: Error) -> Error {
    let is_refused_relogin = false;
    with_refused_relogin(error, is_refused_relogin)
}

fn convert_connect_error(error: RedisError) -> Error {
    let text = text_of(&error);
    if let Some(permanent) = tls::parse(&text) {
        return permanent.with_source(error);
    }
    if let Some(rejection) = rejection::parse(&text) {
        return rejection.with_effect(Effect::None).with_source(redact(error));
    }

    let kind = match error.kind() {
        redis::ErrorKind::AuthenticationFailed => ErrorKind::Denied,
        redis::ErrorKind::InvalidClientConfig => ErrorKind::Invalid,
        _ => ErrorKind::Unavailable,
    };
    let failure = match explain_unreachable(&error) {
        Some(explanation) => unavailable(explanation),
        None => Error::new(kind, Effect::None, sanitize(&text)),
    };
    failure.with_source(redact(error))
}

/// Our message for the common ways in which a server can't be reached.
fn explain_unreachable(error: &RedisError) -> Option<&'static str> {
    if error.is_connection_refusal() {
        Some("connection refused: no server listens there")
    } else if error.is_timeout() {
        Some("the server did not answer in time to connect")
    } else if error.is_connection_dropped() {
        Some(
            "the connection was closed at once: the server has reached `maxclients`, is shutting down, or requires `rediss://`; see its log",
        )
    } else if error.kind() == redis::ErrorKind::Parse {
        Some("what answers there is no Redis server, or it wants `rediss://`")
    } else {
        None
    }
}

/// The error for a command that failed after it was handed to a connection.
pub(crate) fn command(error: RedisError) -> Error {
    let text = text_of(&error);
    if let Some(known) = known_reply(&text) {
        return known.with_source(redact(error));
    }

    let text = sanitize(&text);
    let failed = |kind, message: String| Error::new(kind, Effect::Unknown, message);
    let failure = if error.is_timeout() {
        failed(ErrorKind::Unavailable, "the server does not answer".into())
    } else if error.is_io_error() {
        failed(ErrorKind::Unavailable, "the connection broke before the answer".into())
    } else if let Some(code) = error.code()
        && !is_script_error(&text)
    {
        // An unrecognized error may be transient, such as a provider's exhausted quota.
        coded(failed(ErrorKind::Unavailable, format!("the server refuses: {text}")), code)
    } else {
        failed(ErrorKind::Internal, format!("unexpected reply from the server: {text}"))
    };
    failure.with_source(redact(error))
}

/// Whether this text reports a failed script. Servers differ in their words, but all say "script"
/// or "Lua".
fn is_script_error(text: &str) -> bool {
    let text = text.to_lowercase();
    text.contains("script")
        || text.split(|letter: char| !letter.is_alphabetic()).any(|word| word == "lua")
}

/// Converts an error that a script caught while it processed one of several keys.
pub(crate) fn caught(text: &str) -> Error {
    known_reply(text).unwrap_or_else(|| {
        let message = format!("the script failed: {}", sanitize(text));
        Error::new(ErrorKind::Internal, Effect::Unknown, message)
    })
}

/// Converts an error reply, if it is a known one.
fn known_reply(text: &str) -> Option<Error> {
    if let Some(name) = foreign_record(text) {
        let message = format!("the value at `{name}` is not Leasehold's; it was left as it is");
        return Some(Error::new(ErrorKind::Foreign, Effect::None, message));
    }
    rejection::parse(text)
}

/// The Redis key in a script's error `FOREIGN <name>`, which reports another program's value.
fn foreign_record(text: &str) -> Option<&str> {
    text.split_whitespace().skip_while(|word| *word != "FOREIGN").nth(1)
}

/// Code and text of a server's error, or the text of any other error.
pub(super) fn text_of(error: &RedisError) -> String {
    if error.kind() == redis::ErrorKind::RESP3NotSupported {
        // The `redis` crate replaces the server's text for this error.
        return "ERR unknown command 'HELLO'".to_owned();
    }
    match (error.code(), error.detail()) {
        (Some(code), Some(detail)) => format!("{code} {detail}"),
        (Some(code), None) => format!("{code} {error}"),
        // The `redis` crate appends the name of the error's kind, which tells a user nothing.
        (None, _) => error.to_string().replace(&format!(" - {:?}", error.kind()), ""),
    }
}

/// Shortens a server's error text, and removes any echoed arguments, which may be secret.
pub(crate) fn sanitize(text: &str) -> String {
    let text = text.split(ECHOED_ARGS_MARKER).next().unwrap_or_default();
    let one_line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    one_line.chars().take(MAX_QUOTED_CHARS).collect()
}

/// Like [`sanitize`], but for the original error, which is kept as the source of ours.
fn redact(error: RedisError) -> RedisError {
    match error.detail() {
        Some(detail) if detail.contains(ECHOED_ARGS_MARKER) => {
            (error.kind(), "refused by the server", sanitize(detail)).into()
        }
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::is_no_response;

    /// The error for a command that the server rejects with this reply.
    fn error_for(reply: &str) -> Error {
        let parsed = redis::parse_redis_value(format!("-{reply}\r\n").as_bytes()).unwrap();
        command(parsed.extract_error().unwrap_err())
    }

    #[test]
    fn known_error_replies_have_their_kind_and_no_effect() {
        use ErrorKind::{Denied, Foreign, Unavailable, Unsupported};

        for (reply, kind) in [
            ("READONLY You can't write against a read only replica.", Unavailable),
            ("OOM command not allowed when used memory > 'maxmemory'.", Unavailable),
            ("LOADING Redis is loading the dataset in memory", Unavailable),
            ("BUSY Redis is busy running a script.", Unavailable),
            ("MASTERDOWN Link with MASTER is down", Unavailable),
            ("NOREPLICAS Not enough good replicas to write.", Unavailable),
            ("CLUSTERDOWN The cluster is down", Unavailable),
            ("MISCONF Redis is configured to save RDB snapshots, but can't", Unavailable),
            ("TRYAGAIN Multiple keys request during rehashing of slot", Unavailable),
            ("MOVED 3999 127.0.0.1:6381", Unavailable),
            ("ASK 3999 127.0.0.1:6381", Unavailable),
            ("NOAUTH Authentication required.", Denied),
            ("WRONGPASS invalid username-password pair", Denied),
            ("NOPERM this user has no permissions to run the command", Denied),
            ("WRONGTYPE Operation against a key of another type", Foreign),
            ("CROSSSLOT Keys in request don't hash to the same slot", Unsupported),
        ] {
            let error = error_for(reply);

            let code = reply.split(' ').next();
            assert_eq!((error.kind(), error.effect(), error.code()), (kind, Effect::None, code));
        }
    }

    #[test]
    fn unknown_error_reply_is_unavailable_unless_from_a_script() {
        for (reply, kind) in [
            ("ERR max requests limit exceeded", ErrorKind::Unavailable),
            ("THROTTLED evaluation is paused", ErrorKind::Unavailable),
            ("ERR user_script:7: attempt to index a nil value script: 1f", ErrorKind::Internal),
            ("ERR Lua redis() command arguments must be strings", ErrorKind::Internal),
        ] {
            let error = error_for(reply);

            assert_eq!((error.kind(), error.effect()), (kind, Effect::Unknown), "{reply}");
            assert!(error.to_string().contains(reply) && !is_no_response(&error), "{error}");
        }
    }

    #[test]
    fn readonly_is_recognized_in_old_and_new_script_errors() {
        let script_error = |text: &'static str| {
            RedisError::from((redis::ErrorKind::Client, "An error was signalled", text.to_owned()))
        };

        let old =
            "ERR Error running script (call to f_1): @user_script:1: -READONLY You can't write";
        assert_eq!(command(script_error(old)).code(), Some("READONLY"));

        let new = "READONLY You can't write against a read only replica.";
        assert_eq!(command(script_error(new)).code(), Some("READONLY"));
    }
}
