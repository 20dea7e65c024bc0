//! Requests and parses a server's `INFO`, which tells its role, its epoch id, and whether Leasehold
//! supports it.

use leasehold::{Error, Result};
use redis::{Cmd, RedisResult, Value};

use crate::{error, reply, scripts::constants::EPOCH_HALF_LEN};

/// The scripts need `ZADD … GT` and `SET … GET` from 6.2. Without them most locks still work, but
/// recovery does not, and a flush gives a key two holders.
const OLDEST_REDIS: Version = Version { major: 6, minor: 2 };
const OLDEST_VALKEY: Version = Version { major: 7, minor: 2 };
/// The first Redis with script flags. Every Valkey reports a later `redis_version`.
const FIRST_WITH_SCRIPT_FLAGS: Version = Version { major: 7, minor: 0 };

/// The `INFO` that every new connection reads first, in one round trip.
#[derive(Debug)]
pub(crate) struct ServerInfo {
    /// The sections `server`, `replication` and `memory` of `INFO`. The last one is missing if this
    /// user may not read it.
    pub(crate) text: String,
}

impl ServerInfo {
    /// The commands to send. If `name` is given, the last one sets the connection's name.
    pub(crate) fn commands(name: Option<&str>) -> Vec<Cmd> {
        let sections = ["server", "replication", "memory"]
            .map(|section| redis::cmd("INFO").arg(section).clone());
        let naming = name.map(|name| redis::cmd("CLIENT").arg("SETNAME").arg(name).clone());
        sections.into_iter().chain(naming).collect()
    }

    /// Reads the responses to the [`commands`](Self::commands).
    pub(crate) fn read(results: Vec<RedisResult<Value>>) -> Result<Self> {
        // An error without a code is not from the server, so the connection has failed.
        let mut errors = results.iter().filter_map(|result| result.as_ref().err());
        if let Some(error) = errors.find(|error| error.code().is_none()) {
            return Err(error::connecting(error.clone()));
        }

        let mut results = results.into_iter();
        let server = required_section(results.next())?;
        let replication = required_section(results.next())?;
        let mut text = String::new();
        for section in [server, replication] {
            text.push_str(reply::text(&section).ok_or_else(unexpected_info)?);
        }

        // The server may reject the remaining commands: `INFO memory` and `CLIENT SETNAME`.
        if let Some(Ok(memory)) = results.next() {
            text.push_str(reply::text(&memory).unwrap_or_default());
        }
        Ok(Self { text })
    }

    pub(crate) fn is_replica(&self) -> bool {
        field(&self.text, "role") == Some("slave")
    }

    pub(crate) fn is_cluster_node(&self) -> bool {
        mode(&self.text) == Some("cluster")
    }

    /// The `run_id` of the server's process. Empty if `INFO` does not have it.
    pub(crate) fn process(&self) -> &str {
        field(&self.text, "run_id").unwrap_or_default()
    }

    /// The server's current epoch id: the start of `run_id`, and then the start of `master_replid`.
    /// A restart or a failover changes it. The second half can also change within an epoch: see
    /// [`stem_of`](Self::stem_of).
    pub(crate) fn epoch_id(&self) -> Option<String> {
        let digits = |name| field(&self.text, name)?.get(..EPOCH_HALF_LEN);
        Some([digits("run_id")?, digits("master_replid")?].concat())
    }

    /// The *stem* of an epoch id: the part that stays the same throughout its epoch.
    ///
    /// `master_replid` changes in a promotion, which begins a new epoch. But it also changes when
    /// the first replica attaches, which does not. So the stem includes the second half of the id
    /// only on a server that was promoted.
    pub(crate) fn stem_of<'a>(&self, id: &'a str) -> &'a str {
        // This is the offset at which the server stopped being a replica, or -1 if there is none.
        let was_promoted = field(&self.text, "second_repl_offset") != Some("-1");
        if was_promoted { id } else { id.get(..EPOCH_HALF_LEN).unwrap_or(id) }
    }
}

fn required_section(result: Option<RedisResult<Value>>) -> Result<Value> {
    result.ok_or_else(unexpected_info)?.map_err(error::connecting)
}

fn unexpected_info() -> Error {
    Error::unsupported("the server does not answer INFO as Redis does")
}

/// One field of `INFO`.
pub(crate) fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::trim)
}

/// The kind of server: `standalone`, `cluster` or `sentinel`. From version 8 on, Valkey has another
/// name for this field.
pub(crate) fn mode(info: &str) -> Option<&str> {
    field(info, "redis_mode").or_else(|| field(info, "server_mode"))
}

/// Rejects a server that is too old, or is a 32-bit build.
pub(crate) fn check_supported(info: &str) -> Result<()> {
    let Some(redis) = field(info, "redis_version").and_then(Version::parse) else {
        return Err(Error::unsupported("the server's INFO names no redis_version"));
    };
    match field(info, "valkey_version").and_then(Version::parse) {
        Some(valkey) => valkey.require(OLDEST_VALKEY, "Valkey")?,
        None => redis.require(OLDEST_REDIS, "Redis")?,
    }

    if field(info, "arch_bits") == Some("32") {
        let message = "a 32-bit server can't count microseconds exactly in a script";
        return Err(Error::unsupported(message));
    }
    Ok(())
}

/// Whether a script may begin with `#!lua flags=…`.
pub(crate) fn supports_script_flags(info: &str) -> bool {
    let version = field(info, "redis_version").and_then(Version::parse);
    version.is_some_and(|version| version >= FIRST_WITH_SCRIPT_FLAGS)
}

#[derive(Clone, Copy, PartialEq, PartialOrd)]
struct Version {
    major: u32,
    minor: u32,
}

impl Version {
    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('.');
        Some(Self { major: parts.next()?.parse().ok()?, minor: parts.next()?.parse().ok()? })
    }

    fn require(self, oldest: Self, product: &str) -> Result<()> {
        if self >= oldest {
            return Ok(());
        }
        Err(Error::unsupported(format!(
            "{product} {}.{} is older than the oldest supported, {}.{}",
            self.major, self.minor, oldest.major, oldest.minor
        )))
    }
}

#[cfg(test)]
mod tests {
    use leasehold::ErrorKind;

    use super::*;

    #[test]
    fn redis_6_2_and_valkey_7_2_or_newer_are_supported() {
        for (info, has_script_flags) in [
            ("redis_version:6.2.14\r\narch_bits:64\r\n", false),
            ("redis_version:7.0.15\r\n", true),
            ("redis_version:7.2.4\r\nserver_name:valkey\r\nvalkey_version:9.1.2\r\n", true),
        ] {
            check_supported(info).unwrap();
            assert_eq!(supports_script_flags(info), has_script_flags, "{info}");
        }
    }

    #[test]
    fn cluster_mode_is_read_from_redis_and_valkey_fields() {
        assert_eq!(mode("redis_version:7.0.15\r\nredis_mode:cluster\r\n"), Some("cluster"));
        assert_eq!(mode("valkey_version:9.1.0\r\nserver_mode:cluster\r\n"), Some("cluster"));
    }

    #[test]
    fn old_or_32_bit_server_is_rejected_with_the_reason() {
        for (info, reason) in [
            ("redis_version:6.0.16\r\n", "Redis 6.0"),
            ("redis_version:7.2.4\r\nvalkey_version:7.1.0\r\n", "Valkey 7.1"),
            ("redis_version:7.0.1\r\narch_bits:32\r\n", "32-bit"),
        ] {
            let error = check_supported(info).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Unsupported);
            assert!(error.to_string().contains(reason), "{error}");
        }
    }
}
